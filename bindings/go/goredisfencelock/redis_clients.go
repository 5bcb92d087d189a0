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

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/redis/go-redis/v9"
)

// settings is what fencelock needs to reach the server of a go-redis client.
type settings struct {
	url string
	// config is nil without TLS.
	config   *tls.Config
	provider provider
}

// options returns the client options for everything but the URL.
func (s settings) options() []fencelock.ClientOption {
	return []fencelock.ClientOption{fencelock.TLSConfig(s.config), fencelock.Credentials(s.provider.credentials)}
}

// readSettings reads the settings of a go-redis client, or of its options.
func readSettings(from any) (settings, error) {
	if value := reflect.ValueOf(from); from == nil || value.Kind() == reflect.Pointer && value.IsNil() {
		return settings{}, dropin.Invalid("the go-redis client is nil; pass a client or its options")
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
		return settings{}, dropin.Invalid("a Ring moves keys when a shard fails, so two clients could hold a lock; " +
			"pass the redis.Options of one server")
	}
	if embedded := embeddedClient(from); embedded != nil {
		return readSettings(embedded)
	}
	return settings{}, dropin.Invalid(fmt.Sprintf("the settings of a %T can't be read; pass a *redis.Client or "+
		"*redis.ClusterClient of go-redis v9, or a pointer to its options", from))
}

// embeddedClient returns the go-redis client that a wrapper embeds, such as one for tracing; nil if it has none.
func embeddedClient(wrapper any) redis.UniversalClient {
	value := reflect.Indirect(reflect.ValueOf(wrapper))
	if value.Kind() != reflect.Struct {
		return nil
	}
	for _, member := range reflect.VisibleFields(value.Type()) {
		if !member.Anonymous || !member.IsExported() {
			continue
		}
		if inner, err := value.FieldByIndexErr(member.Index); err == nil {
			if client, isClient := inner.Interface().(redis.UniversalClient); isClient {
				return client
			}
		}
	}
	return nil
}

// readUniversal picks the topology as redis.NewUniversalClient does. It takes the options by value, as go-redis writes
// defaults into them.
func readUniversal(options redis.UniversalOptions) (settings, error) {
	switch {
	case options.MasterName != "":
		return readSentinels(options.Failover())
	case len(options.Addrs) > 1 || options.IsClusterMode:
		return readCluster(options.Cluster())
	}
	return readServer(options.Simple())
}

func readServer(options *redis.Options) (settings, error) {
	if options.Addr == "FailoverClient" {
		return settings{}, hiddenSentinelsError()
	}
	to := target{
		options: options, username: options.Username, password: options.Password, protocol: options.Protocol,
		config: options.TLSConfig, query: url.Values{"db": {strconv.Itoa(options.DB)}},
	}
	switch network := options.Network; {
	case network == "unix", network == "" && strings.HasPrefix(options.Addr, "/"):
		path, err := filepath.Abs(options.Addr)
		if err != nil || options.Addr == "" || options.Addr[0] == '@' || options.TLSConfig != nil {
			return settings{}, dropin.Invalid("go-redis' Unix socket has no path, or has TLS; give a path, and no TLSConfig")
		}
		to.schemeSuffix, to.path = "+unix", path
	case network == "", network == "tcp", network == "tcp4", network == "tcp6":
		to.addresses = []string{cmp.Or(options.Addr, "localhost:6379")}
	default:
		return settings{}, dropin.Invalid("go-redis' Network is neither tcp nor unix; set one of them")
	}
	return to.settings()
}

func readSentinels(options *redis.FailoverOptions) (settings, error) {
	if options.ReplicaOnly {
		return settings{}, dropin.Invalid("the go-redis client uses only replicas, which grant no locks; " +
			"pass options without ReplicaOnly and ReadOnly")
	}
	if options.MasterName == "" {
		return settings{}, dropin.Invalid("the FailoverOptions have no MasterName; set the Sentinels' name for the primary")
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
	return to.settings()
}

func readCluster(options *redis.ClusterOptions) (settings, error) {
	if options.ClusterSlots != nil && len(options.Addrs) == 0 {
		return settings{}, hiddenSentinelsError()
	}
	to := target{
		options: options, username: options.Username, password: options.Password, protocol: options.Protocol,
		config: options.TLSConfig, schemeSuffix: "+cluster", addresses: options.Addrs, query: url.Values{},
	}
	return to.settings()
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

func (t *target) settings() (settings, error) {
	if err := refuseCallbacks(t.options); err != nil {
		return settings{}, err
	}
	hosts, err := joinHosts(t.addresses)
	if t.path == "" && err != nil {
		return settings{}, err
	}
	scheme, login := "redis", ""
	if t.config != nil {
		scheme = "rediss"
	}
	// With a provider, go-redis ignores Username and Password.
	provider := readProvider(t.options)
	if provider.credentials == nil && sendsLogin(t.options, "AuthEmptyPassword", t.username, t.password) {
		login = encodeSpaces(url.QueryEscape(t.username)) + ":" + encodeSpaces(url.QueryEscape(t.password)) + "@"
	}
	if t.protocol == 2 {
		t.query.Set("protocol", "2")
	}
	path := strings.ReplaceAll(encodeSpaces(url.QueryEscape(t.path)), "%2F", "/")
	address := scheme + t.schemeSuffix + "://" + login + hosts + path + "?" + encodeSpaces(t.query.Encode())
	if login != "" || provider.credentials != nil || t.query.Has("sentinel_password") {
		// go-redis logs in by HELLO, which a server without a password accepts.
		address += "&_optional_password"
	}
	return settings{url: address, config: t.config, provider: provider}, nil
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
// named by flag is set.
func sendsLogin(options any, flag, username, password string) bool {
	return password != "" || username != "" && isSet(field(options, flag))
}

// refuseCallbacks fails if the options have a custom callback that could choose the server, database or user.
func refuseCallbacks(options any) error {
	// go-redis sets these two callbacks by default, so only other values count as custom.
	defaults := map[string]any{"Dialer": redis.NewDialer(&redis.Options{}), "NewClient": redis.NewClient}
	for _, name := range []string{"Dialer", "NewClient", "ClusterSlots", "OnConnect"} {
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
