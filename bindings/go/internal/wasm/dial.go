package wasm

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"
)

const (
	// nextAddressDelay is how long one address is tried before the next one is tried in parallel.
	nextAddressDelay = 250 * time.Millisecond
	// nextHandshakeDelay is how long an address that is probed often may be silent before it gets a further TCP handshake.
	// Most kernels repeat their own only after 1, 3 and 7 s.
	nextHandshakeDelay = 900 * time.Millisecond
	keepAlive          = 30 * time.Second
	// dialTimeout is shared by all addresses of a host name. The module's own timeout normally fires first.
	dialTimeout = 10 * time.Second
	// maxSilentAddresses is how many silent addresses are remembered.
	maxSilentAddresses = 64
)

// frequentProbes make a host that has taken over the server's address reset an idle connection within a second. The count is
// the most that Linux allows, so that the connection outlasts nearly as long a network split as with Go's defaults.
var frequentProbes = net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 127}

// silent lists the addresses that have accepted a connection and never answered, the latest first. A name's other
// addresses are tried before them, as in the native driver.
var silent struct {
	sync.Mutex
	addresses []string
}

func noteSilence(address net.Addr) {
	if _, isTCP := address.(*net.TCPAddr); !isTCP {
		return
	}
	silent.Lock()
	defer silent.Unlock()
	older := silent.addresses[:min(len(silent.addresses), maxSilentAddresses-1)]
	silent.addresses = slices.Concat([]string{address.String()}, older)
}

// moveSilentToEnd moves the silent addresses to the end, and the one that was silent most recently to the very end.
func moveSilentToEnd(addresses []string) {
	silent.Lock()
	defer silent.Unlock()
	age := func(address string) int {
		if index := slices.Index(silent.addresses, address); index >= 0 {
			return index
		}
		return maxSilentAddresses
	}
	slices.SortStableFunc(addresses, func(a, b string) int { return cmp.Compare(age(b), age(a)) })
}

func dialEndpoint(ctx context.Context, to *endpoint) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	if to.Path != "" {
		return new(net.Dialer).DialContext(ctx, "unix", to.Path)
	}
	ips, err := net.DefaultResolver.LookupIPAddr(ctx, to.Host)
	if err != nil {
		return nil, err
	}
	addresses := make([]string, len(ips))
	for index, ip := range ips {
		addresses[index] = net.JoinHostPort(ip.String(), strconv.Itoa(to.Port))
	}
	return dialFirst(ctx, addresses, to.ProbesOften)
}

// attempt is the outcome of an attempt to connect.
type attempt struct {
	conn net.Conn
	err  error
}

// race collects the outcomes of attempts that run at the same time. Its owner closes over when it takes no further outcome.
type race struct {
	ended chan attempt
	over  chan struct{}
}

func newRace() race { return race{make(chan attempt), make(chan struct{})} }

// report hands an outcome to the race's owner, or closes the connection if the race is over.
func (r race) report(conn net.Conn, err error) {
	select {
	case r.ended <- attempt{conn, err}:
	case <-r.over:
		if err == nil {
			_ = conn.Close()
		}
	}
}

// dialFirst connects to one of the addresses. Each attempt starts shortly after the previous one, or when that has failed,
// and the first to succeed wins. net.Dialer would spend seconds on an address that drops packets, which is longer than the
// module waits. The caller cancels ctx to end the other attempts.
func dialFirst(ctx context.Context, addresses []string, probesOften bool) (net.Conn, error) {
	moveSilentToEnd(addresses)
	attempts := newRace()
	defer close(attempts.over)
	try := func(address string) { attempts.report(dialAddress(ctx, address, probesOften)) }
	var err error = &net.AddrError{Err: "the host name has no address"}
	for running := 0; running > 0 || len(addresses) > 0; {
		var next <-chan time.Time
		if len(addresses) > 0 {
			go try(addresses[0])
			addresses, running, next = addresses[1:], running+1, time.After(nextAddressDelay)
		}
		select {
		case result := <-attempts.ended:
			if result.err == nil {
				return result.conn, nil
			}
			running, err = running-1, result.err
		case <-next:
		}
	}
	return nil, err
}

// dialAddress returns the outcome of the first handshake with an address that ends. The earlier handshakes go on beside a
// further one, as a slow link may still answer them.
func dialAddress(ctx context.Context, address string, probesOften bool) (net.Conn, error) {
	if !probesOften {
		return (&net.Dialer{KeepAlive: keepAlive}).DialContext(ctx, "tcp", address)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	dialer := net.Dialer{KeepAliveConfig: frequentProbes}
	handshakes := newRace()
	defer close(handshakes.over)
	for {
		go func() { handshakes.report(dialer.DialContext(ctx, "tcp", address)) }()
		select {
		case result := <-handshakes.ended:
			return result.conn, result.err
		case <-time.After(nextHandshakeDelay):
		}
	}
}
