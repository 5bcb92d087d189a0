package goredisfencelock

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/redis/go-redis/v9"
)

const password = "p@ss:/?#%&=+ wörd"

var must = testredis.Must

// expectLockVisible acquires a lock through a client built from from, and checks that rdb sees the lock's key.
func expectLockVisible(t *testing.T, rdb redis.UniversalClient, from any, options ...fencelock.ClientOption) {
	t.Helper()
	client, err := Connect(t.Context(), from, options...)
	must(t, err)
	defer client.Close()
	_, err = client.Lock(t.Context(), "a")
	must(t, err)
	must(t, rdb.Get(t.Context(), "a").Err())
}

func expectRefused(t *testing.T, kind error, wantText string, from any, options ...fencelock.ClientOption) {
	t.Helper()
	_, err := Connect(t.Context(), from, options...)
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), wantText) || strings.Contains(err.Error(), "wörd") {
		t.Errorf("%v is not %q with %q", err, kind, wantText)
	}
}

func open(t *testing.T, options *redis.Options) *redis.Client {
	rdb := redis.NewClient(options)
	t.Cleanup(func() { rdb.Close() })
	return rdb
}

func TestAddressDatabaseAndLoginAreReadFromGoRedis(t *testing.T) {
	server := testredis.Start(t, "requirepass other", "user a@b on "+strconv.Quote(">"+password)+" ~* &* +@all")
	for _, options := range []*redis.Options{
		{Addr: server.Address, Password: "other"},
		{Addr: strings.TrimPrefix(server.Address, "127.0.0.1"), Password: "other", Protocol: 2},
		{Addr: server.Address, Username: "a@b", Password: password, DB: 3},
		{Addr: server.Socket, Username: "a@b", Password: password, DB: 4},
	} {
		rdb := open(t, options)
		expectLockVisible(t, rdb, options)
		expectLockVisible(t, rdb, rdb)
		expectLockVisible(t, rdb, rdb.WithTimeout(time.Minute))
		expectLockVisible(t, rdb, &redis.UniversalOptions{
			Addrs: []string{options.Addr}, Username: options.Username, Password: options.Password, DB: options.DB,
		})
	}
	expectRefused(t, fencelock.ErrDenied, "", &redis.Options{Addr: server.Address, Password: password})
}

type tracedClient struct{ *redis.Client }

type tracedUniversalClient struct {
	redis.UniversalClient
	tags []string
}

// tracingHook passes every call on.
type tracingHook struct{}

func (tracingHook) DialHook(next redis.DialHook) redis.DialHook          { return next }
func (tracingHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }
func (tracingHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func TestAClientWithAHookOrInAWrapperIsAccepted(t *testing.T) {
	rdb := open(t, &redis.Options{Addr: testredis.Start(t).Address, DB: 3})
	rdb.AddHook(tracingHook{})
	for _, from := range []any{
		rdb, tracedClient{rdb}, &tracedUniversalClient{tracedClient{rdb}, []string{"shop"}}, struct{ tracedClient }{tracedClient{rdb}},
	} {
		expectLockVisible(t, rdb, from)
	}
}

func TestAUserWithoutAPasswordIsTheDefaultUser(t *testing.T) {
	rdb := open(t, &redis.Options{Addr: testredis.Start(t).Address, Username: "unknown"})
	expectLockVisible(t, rdb, rdb)
}

// NewDialer is a custom dialer with the same name as go-redis' default one, so names can't tell them apart.
func NewDialer() func(context.Context, string, string) (net.Conn, error) {
	return func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
}

func TestWhatCannotBeReadIsRefused(t *testing.T) {
	at := testredis.Start(t).Address
	all := []string{at}
	failover := &redis.FailoverOptions{MasterName: "locks", SentinelAddrs: all}
	for _, one := range []struct {
		wantText string
		from     any
	}{
		{"nil", nil},
		{"nil", (*redis.Client)(nil)},
		{"a string", at},
		{"a redis.Options", redis.Options{Addr: at}},
		{"Ring", &redis.RingOptions{}},
		{"Dialer", open(t, &redis.Options{Addr: at, Dialer: NewDialer()})},
		{"Dialer", &redis.UniversalOptions{Addrs: all, MasterName: "locks", Dialer: NewDialer()}},
		{"OnConnect", &redis.Options{Addr: at, OnConnect: func(context.Context, *redis.Conn) error { return nil }}},
		{"nil", tracedClient{}},
		{"Ring", tracedUniversalClient{UniversalClient: &redis.Ring{}}},
		{"Dialer", tracedClient{open(t, &redis.Options{Addr: at, Dialer: NewDialer()})}},
		{"can't be read", struct{ Primary *redis.Client }{open(t, &redis.Options{Addr: at})}},
		{"NewClient", &redis.ClusterOptions{Addrs: all, NewClient: func(*redis.Options) *redis.Client { return nil }}},
		{"FailoverOptions", redis.NewFailoverClient(failover)},
		{"FailoverOptions", redis.NewFailoverClusterClient(failover)},
		{"replicas", &redis.FailoverOptions{MasterName: "locks", SentinelAddrs: all, ReplicaOnly: true}},
		{"MasterName", &redis.FailoverOptions{SentinelAddrs: all}},
		{"no address", &redis.ClusterOptions{}},
		{"HOST:PORT", &redis.Options{Addr: "redis://:wörd@" + at}},
		{"HOST:PORT", &redis.Options{Addr: "wörd@" + at}},
		{"Network", &redis.Options{Addr: at, Network: "udp"}},
		{"InsecureSkipVerify", &redis.Options{Addr: at, TLSConfig: &tls.Config{InsecureSkipVerify: true}}},
	} {
		expectRefused(t, fencelock.ErrInvalidArgument, one.wantText, one.from)
	}
	expectRefused(t, fencelock.ErrInvalidArgument, "does not use TLS", &redis.Options{Addr: at}, fencelock.TLSConfig(&tls.Config{}))
}

// certificate returns a self-signed certificate for redis.test, and the path of a file with the certificate and its key.
func certificate(t *testing.T) (tls.Certificate, string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	form := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), DNSNames: []string{"redis.test"},
		IsCA: true, BasicConstraintsValid: true,
	}
	form.Subject.CommonName = "redis.test"
	signed, err := x509.CreateCertificate(rand.Reader, form, form, key.Public(), key)
	must(t, err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})...)
	file := filepath.Join(t.TempDir(), "both.pem")
	must(t, os.WriteFile(file, text, 0o600))
	pair, err := tls.X509KeyPair(text, text)
	must(t, err)
	return pair, file
}

func TestATLSConfigIsUsedWithItsCallbacks(t *testing.T) {
	pair, file := certificate(t)
	port := testredis.FreePort(t)
	testredis.Start(t, "tls-port "+port, "tls-cert-file "+file, "tls-key-file "+file, "tls-ca-cert-file "+file)
	roots := x509.NewCertPool()
	roots.AddCert(pair.Leaf)
	with := func(change func(*tls.Config)) *redis.Options {
		config := &tls.Config{RootCAs: roots, ServerName: "redis.test", Certificates: []tls.Certificate{pair}}
		change(config)
		return &redis.Options{Addr: "127.0.0.1:" + port, DB: 2, TLSConfig: config}
	}
	rdb := open(t, with(func(*tls.Config) {}))
	expectLockVisible(t, rdb, rdb)
	var asked atomic.Bool
	expectLockVisible(t, rdb, with(func(c *tls.Config) {
		c.Certificates = nil
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { asked.Store(true); return &pair, nil }
	}))
	if !asked.Load() {
		t.Error("GetClientCertificate was not called")
	}
	otherName := with(func(c *tls.Config) { c.ServerName = "other.test" })
	expectRefused(t, fencelock.ErrUnavailable, "certificate", otherName)
	expectLockVisible(t, rdb, otherName, fencelock.TLSServerName("redis.test"))
	expectRefused(t, fencelock.ErrUnavailable, "certificate", with(func(c *tls.Config) { c.RootCAs = x509.NewCertPool() }))
	expectRefused(t, fencelock.ErrUnavailable, "not pinned", with(func(c *tls.Config) {
		c.VerifyConnection = func(tls.ConnectionState) error { return errors.New("not pinned") }
	}))
	expectLockVisible(t, rdb, with(func(c *tls.Config) { c.RootCAs, c.InsecureSkipVerify = nil, true }), fencelock.DangerAcceptInvalidCerts())
}

func TestOneClientIsSharedForEachAddressLoginAndTLSConfig(t *testing.T) {
	at := testredis.Start(t).Address
	clients := map[*fencelock.Client]bool{}
	urls := []string{"redis://" + at, "redis://" + at + "/1", "redis://:a@" + at, "rediss://" + at, "rediss://:a@" + at}
	for _, url := range append(urls, urls...) {
		options, err := redis.ParseURL(url)
		must(t, err)
		client, err := Shared(open(t, options))
		must(t, err)
		clients[client] = true
	}
	client, err := Shared(&redis.Options{Addr: at, TLSConfig: &tls.Config{ServerName: "other.test"}})
	must(t, err)
	if len(clients) != len(urls) || clients[client] {
		t.Fatal(len(clients), clients[client])
	}
}

func TestSentinelSettingsAreReadFromGoRedis(t *testing.T) {
	primary := testredis.Start(t, "requirepass servers")
	watch := []string{
		"sentinel monitor locks " + strings.Replace(primary.Address, ":", " ", 1) + " 1", "sentinel auth-pass locks servers",
		"sentinel monitor other " + strings.Replace(testredis.Start(t).Address, ":", " ", 1) + " 1",
	}
	for _, own := range []string{"", password} {
		sentinel := testredis.Start(t, append(watch, "requirepass "+strconv.Quote(own))...)
		universal := &redis.UniversalOptions{
			Addrs: []string{sentinel.Address}, MasterName: "locks", Password: "servers", SentinelPassword: own, DB: 5,
		}
		rdb := open(t, &redis.Options{Addr: primary.Address, Password: "servers", DB: 5})
		expectLockVisible(t, rdb, universal)
		expectLockVisible(t, rdb, universal.Failover())
	}
}

func TestClusterSettingsAreReadFromGoRedis(t *testing.T) {
	if os.Getenv("FENCELOCK_LONG") != "1" {
		t.Skip("a cluster takes seconds to start; make test-all sets FENCELOCK_LONG=1")
	}
	node := testredis.Start(t, "cluster-enabled yes", "cluster-port "+testredis.FreePort(t), "cluster-announce-ip 127.0.0.1",
		"requirepass servers")
	direct := open(t, &redis.Options{Addr: node.Address, Password: "servers"})
	must(t, direct.ClusterAddSlotsRange(t.Context(), 0, 16383).Err())
	testredis.Eventually(t, "the cluster is ready", func() bool {
		return strings.Contains(direct.ClusterInfo(t.Context()).Val(), "cluster_state:ok")
	})
	universal := &redis.UniversalOptions{Addrs: []string{node.Address}, Password: "servers", IsClusterMode: true}
	rdb := redis.NewUniversalClient(universal)
	defer rdb.Close()
	for _, from := range []any{universal, universal.Cluster(), rdb} {
		expectLockVisible(t, rdb, from)
	}
}

func TestAClientThatHasSelectedADatabaseIsRefused(t *testing.T) {
	t.Parallel()
	rdb := open(t, &redis.Options{Addr: testredis.Start(t).Address, PoolSize: 1})
	must(t, rdb.Do(t.Context(), "SELECT", 3).Err())
	expectRefused(t, fencelock.ErrInvalidArgument, "redis.Options{DB: 3}", rdb)
	must(t, rdb.Do(t.Context(), "SELECT", 0).Err())
	expectLockVisible(t, rdb, rdb)
}
