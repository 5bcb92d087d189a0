package goredisfencelock

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"reflect"
	"runtime"
	"strconv"
	"strings"

	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/redis/go-redis/v9"
)

// readSettings builds a fencelock URL from a go-redis client or its options. The tls.Config is nil without TLS.
func readSettings(from any) (string, *tls.Config, error) {
	if value := reflect.ValueOf(from); from == nil || value.Kind() == reflect.Pointer && value.IsNil() {
		return "", nil, dropin.Invalid("the go-redis client is nil; pass a client or its options")
	}
	switch from := from.(type) {
	case *redis.Client:
		return readServer(from.Options())
	case *redis.ClusterClient:
		return readCluster(from.Options())
	case *redis.Options:
		return readServer(from)
	case *redis.FailoverOptions:
		return readSentinels(from)
	case *redis.ClusterOptions:
		return readCluster(from)
	case *redis.UniversalOptions:
		return readUniversal(*from)
	case *redis.Ring, *redis.RingOptions:
		return "", nil, dropin.Invalid("a Ring moves keys when a shard fails, so two clients could hold a lock; " +
			"pass the redis.Options of one server")
	}
	return "", nil, dropin.Invalid(fmt.Sprintf("the settings of a %T can't be read; pass a *redis.Client or "+
		"*redis.ClusterClient of go-redis v9, or a pointer to its options", from))
}

// readUniversal picks the topology as redis.NewUniversalClient does. It takes the options by value, as go-redis writes
// defaults into them.
func readUniversal(options redis.UniversalOptions) (string, *tls.Config, error) {
	switch {
	case options.MasterName != "":
		return readSentinels(options.Failover())
	case len(options.Addrs) > 1 || options.IsClusterMode:
		return readCluster(options.Cluster())
	}
	return readServer(options.Simple())
}

func readServer(options *redis.Options) (string, *tls.Config, error) {
	if options.Addr == "FailoverClient" {
		return "", nil, hiddenSentinelsError()
	}
	to := target{
		options: options, username: options.Username, password: options.Password, protocol: options.Protocol,
		config: options.TLSConfig, query: url.Values{"db": {strconv.Itoa(options.DB)}},
	}
	switch network := options.Network; {
	case network == "unix", network == "" && strings.HasPrefix(options.Addr, "/"):
		path, err := filepath.Abs(options.Addr)
		if err != nil || options.Addr == "" || options.Addr[0] == '@' || options.TLSConfig != nil {
			return "", nil, dropin.Invalid("go-redis' Unix socket has no path, or has TLS; give a path, and no TLSConfig")
		}
		to.schemeSuffix, to.path = "+unix", path
	case network == "", network == "tcp", network == "tcp4", network == "tcp6":
		to.addresses = []string{cmp.Or(options.Addr, "localhost:6379")}
	default:
		return "", nil, dropin.Invalid("go-redis' Network is neither tcp nor unix; set one of them")
	}
	return to.url()
}

func readSentinels(options *redis.FailoverOptions) (string, *tls.Config, error) {
	if options.ReplicaOnly {
		return "", nil, dropin.Invalid("the go-redis client uses only replicas, which grant no locks; " +
			"pass options without ReplicaOnly and ReadOnly")
	}
	if options.MasterName == "" {
		return "", nil, dropin.Invalid("the FailoverOptions have no MasterName; set the Sentinels' name for the primary")
	}
	to := target{
		options: options, username: options.Username, password: options.Password, protocol: options.Protocol,
		config: options.TLSConfig, schemeSuffix: "+sentinel", addresses: options.SentinelAddrs,
		query: url.Values{"db": {strconv.Itoa(options.DB)}, "master": {options.MasterName}},
	}
	if sendsLogin(options, "SentinelAuthEmptyPassword", options.SentinelUsername, options.SentinelPassword) {
		to.query.Set("sentinel_password", options.SentinelPassword)
		if options.SentinelUsername != "" {
			to.query.Set("sentinel_username", options.SentinelUsername)
		}
	}
	return to.url()
}

func readCluster(options *redis.ClusterOptions) (string, *tls.Config, error) {
	if options.ClusterSlots != nil && len(options.Addrs) == 0 {
		return "", nil, hiddenSentinelsError()
	}
	to := target{
		options: options, username: options.Username, password: options.Password, protocol: options.Protocol,
		config: options.TLSConfig, schemeSuffix: "+cluster", addresses: options.Addrs, query: url.Values{},
	}
	return to.url()
}

func hiddenSentinelsError() error {
	return dropin.Invalid("a failover client of go-redis, or one with ClusterSlots, hides its servers; " +
		"pass the *redis.FailoverOptions to goredisfencelock.Connect, or use a URL")
}

// target holds the connection settings that all of go-redis' option types have in common.
type target struct {
	// options points to the original go-redis options, for fields that are read by reflection.
	options any
	// schemeSuffix is "+unix", "+sentinel", "+cluster" or empty.
	schemeSuffix       string
	addresses          []string
	path               string
	username, password string
	protocol           int
	config             *tls.Config
	query              url.Values
}

func (t *target) url() (string, *tls.Config, error) {
	if err := refuseCallbacks(t.options); err != nil {
		return "", nil, err
	}
	hosts, err := joinHosts(t.addresses)
	if t.path == "" && err != nil {
		return "", nil, err
	}
	scheme, login := "redis", ""
	if t.config != nil {
		scheme = "rediss"
	}
	if sendsLogin(t.options, "AuthEmptyPassword", t.username, t.password) {
		login = encodeSpaces(url.QueryEscape(t.username)) + ":" + encodeSpaces(url.QueryEscape(t.password)) + "@"
	}
	if t.protocol == 2 {
		t.query.Set("protocol", "2")
	}
	path := strings.ReplaceAll(encodeSpaces(url.QueryEscape(t.path)), "%2F", "/")
	return scheme + t.schemeSuffix + "://" + login + hosts + path + "?" + encodeSpaces(t.query.Encode()), t.config, nil
}

// encodeSpaces turns the pluses of a query-escaped string into %20, as fencelock's URLs don't decode a plus as a space.
func encodeSpaces(escaped string) string { return strings.ReplaceAll(escaped, "+", "%20") }

// joinHosts builds the host list of a URL. Its errors omit the address, which may be a URL with a password.
func joinHosts(addresses []string) (string, error) {
	if len(addresses) == 0 {
		return "", dropin.Invalid("go-redis' options have no address; give at least one")
	}
	hosts := make([]string, len(addresses))
	for i, address := range addresses {
		host, port, err := net.SplitHostPort(address)
		if _, badPort := strconv.ParseUint(port, 10, 16); err != nil || badPort != nil || strings.ContainsAny(host, "/?#@,%") {
			return "", dropin.Invalid("an address in go-redis' options is not HOST:PORT; write it so, or use redis.ParseURL")
		}
		hosts[i] = net.JoinHostPort(cmp.Or(host, "localhost"), port)
	}
	return strings.Join(hosts, ","), nil
}

// sendsLogin reports whether go-redis authenticates. Without a password it stays the default user, unless the option
// named by flag is set, which only newer versions of go-redis have.
func sendsLogin(options any, flag, username, password string) bool {
	return password != "" || username != "" && isSet(field(options, flag))
}

// refuseCallbacks fails if the options have a custom callback that could choose the server, database or user.
func refuseCallbacks(options any) error {
	// go-redis sets these two callbacks by default, so only other values count as custom.
	defaults := map[string]any{"Dialer": redis.NewDialer(&redis.Options{}), "NewClient": redis.NewClient}
	for _, name := range []string{
		"Dialer", "NewClient", "ClusterSlots", "OnConnect",
		"CredentialsProvider", "CredentialsProviderContext", "StreamingCredentialsProvider",
	} {
		callback := field(options, name)
		if !isSet(callback) || defaults[name] != nil && sourcePosition(callback) == sourcePosition(reflect.ValueOf(defaults[name])) {
			continue
		}
		return dropin.Invalid("go-redis' " + name + " may choose server, database or user, and can't be read; " +
			"pass options without it to goredisfencelock.Connect, or use a URL")
	}
	return nil
}

func field(options any, name string) reflect.Value {
	return reflect.ValueOf(options).Elem().FieldByName(name)
}

func isSet(field reflect.Value) bool { return field.IsValid() && !field.IsZero() }

// sourcePosition returns the file and line of a function. Addresses can't be compared, as inlining copies closures.
func sourcePosition(function reflect.Value) string {
	file, line := runtime.FuncForPC(function.Pointer()).FileLine(function.Pointer())
	return file + ":" + strconv.Itoa(line)
}
