package goredisfencelock

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"
)

// stream is a streaming provider that, like the one for Entra ID, stops when it loses its last listener.
type stream struct {
	login     func() (string, string)
	mutex     sync.Mutex
	listeners map[auth.CredentialsListener]bool
	isStopped bool
}

func newStream(login func() (string, string)) *stream {
	return &stream{login: login, listeners: map[auth.CredentialsListener]bool{}}
}

func (s *stream) Subscribe(listener auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.isStopped {
		return nil, nil, errors.New("the stream has stopped")
	}
	s.listeners[listener] = true
	return auth.NewBasicCredentials(s.login()), func() error {
		s.mutex.Lock()
		defer s.mutex.Unlock()
		delete(s.listeners, listener)
		s.isStopped = len(s.listeners) == 0
		return nil
	}, nil
}

func (s *stream) hasStopped() bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.isStopped
}

func TestALeaseSurvivesTheRotationOfAProvidersPassword(t *testing.T) {
	var current atomic.Value
	plain := func() (string, string) { return "app", current.Load().(string) }
	withContext := func(context.Context) (string, string, error) { return "app", current.Load().(string), nil }
	wrong := func() (string, string) { return "app", "wrong" }
	for _, options := range []*redis.Options{
		{CredentialsProvider: plain, Username: "ignored", Password: "ignored"},
		{CredentialsProviderContext: withContext, CredentialsProvider: wrong},
		{StreamingCredentialsProvider: newStream(plain), CredentialsProvider: wrong},
	} {
		options.Addr = testredis.Start(t, "requirepass admin", "user app on >first ~* &* +@all").Address
		admin := open(t, &redis.Options{Addr: options.Addr, Password: "admin"})
		current.Store("first")
		client, err := Connect(t.Context(), open(t, options))
		must(t, err)
		defer client.Close()
		lease, err := client.Lock(t.Context(), "a", fencelock.TTL(time.Hour))
		must(t, err)

		current.Store("second")
		must(t, admin.Do(t.Context(), "ACL", "SETUSER", "app", "resetpass", ">second").Err())
		if killed, err := admin.ClientKillByFilter(t.Context(), "USER", "app").Result(); killed == 0 {
			t.Fatal("no connection has logged in as the provider's user:", err)
		}
		testredis.Eventually(t, "a renewal succeeds", func() bool { return lease.Renew(t.Context()) == nil })
		must(t, lease.Unlock(t.Context()))
	}
}

func TestAStreamingProviderRunsUntilTheClientIsClosed(t *testing.T) {
	provider := newStream(func() (string, string) { return "", "servers" })
	at := testredis.Start(t, "requirepass servers").Address
	client, err := Connect(t.Context(), &redis.UniversalOptions{Addrs: []string{at}, StreamingCredentialsProvider: provider})
	must(t, err)
	rdb := open(t, &redis.Options{Addr: at, StreamingCredentialsProvider: provider})
	must(t, errors.Join(rdb.Ping(t.Context()).Err(), rdb.Close(), client.Close()))
	testredis.Eventually(t, "the last subscription ends", provider.hasStopped)
	expectRefused(t, fencelock.ErrUnavailable, "has stopped", rdb)
}

func TestAPushedLoginNeedsNoNewSubscription(t *testing.T) {
	provider := newStream(func() (string, string) { return "app", "subscribed" })
	credentials := readProvider(&redis.Options{StreamingCredentialsProvider: provider}).credentials
	for _, step := range []struct{ push, want string }{{"", "subscribed"}, {"pushed", "pushed"}, {"", "subscribed"}} {
		if step.push != "" {
			for listener := range provider.listeners {
				listener.OnNext(auth.NewBasicCredentials("app", step.push))
			}
		}
		_, password, err := credentials(t.Context())
		must(t, err)
		if password != step.want {
			t.Fatalf("got the %s login, want the %s one", password, step.want)
		}
	}
}

func TestAProviderIsUsedBehindSentinels(t *testing.T) {
	primary := testredis.Start(t, "requirepass servers")
	sentinel := startSentinel(t, primary, "sentinel auth-pass locks servers")
	expectLockVisible(t, open(t, &redis.Options{Addr: primary.Address, Password: "servers"}), &redis.UniversalOptions{
		Addrs: []string{sentinel.Address}, MasterName: "locks", CredentialsProvider: func() (string, string) { return "", "servers" },
	})
}

func TestAProviderWithoutAPasswordIsTheDefaultUser(t *testing.T) {
	rdb := open(t, &redis.Options{Addr: testredis.Start(t).Address, CredentialsProvider: func() (string, string) { return "unknown", "" }})
	expectLockVisible(t, rdb, rdb)
}

func TestTheErrorOfAProviderIsReported(t *testing.T) {
	expectRefused(t, fencelock.ErrUnavailable, "no vault", &redis.Options{
		Addr:                       testredis.Start(t).Address,
		CredentialsProviderContext: func(context.Context) (string, string, error) { return "", password, errors.New("no vault") },
	})
}

func TestClientsAreSharedOnlyForOneProvider(t *testing.T) {
	at := testredis.Start(t).Address
	providers := []redis.Options{{Addr: at}}
	for _, secret := range []string{"one", "two"} {
		login := func() (string, string) { return "app", secret }
		providers = append(providers,
			redis.Options{Addr: at, CredentialsProvider: login}, redis.Options{Addr: at, StreamingCredentialsProvider: newStream(login)})
	}
	clients := map[*fencelock.Client]bool{}
	for _, provider := range append(providers, providers...) {
		client, err := Shared(open(t, &provider))
		must(t, err)
		clients[client] = true
	}
	if len(clients) != len(providers) {
		t.Fatalf("%d clients for %d logins", len(clients), len(providers))
	}
}
