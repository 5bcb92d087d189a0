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
	keepAlive        = 30 * time.Second
	// dialTimeout is shared by all addresses of a host name. The module's own timeout normally fires first.
	dialTimeout = 10 * time.Second
	// maxSilentAddresses is how many silent addresses are remembered.
	maxSilentAddresses = 64
)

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
	return dialFirst(ctx, addresses)
}

// dialFirst connects to one of the addresses. Each attempt starts shortly after the previous one, or when that has failed,
// and the first to succeed wins. net.Dialer would spend seconds on an address that drops packets, which is longer than the
// module waits. The caller cancels ctx to end the other attempts.
func dialFirst(ctx context.Context, addresses []string) (net.Conn, error) {
	type attempt struct {
		conn net.Conn
		err  error
	}
	moveSilentToEnd(addresses)
	ended, returned := make(chan attempt), make(chan struct{})
	defer close(returned)
	try := func(address string) {
		conn, err := (&net.Dialer{KeepAlive: keepAlive}).DialContext(ctx, "tcp", address)
		select {
		case ended <- attempt{conn, err}:
		case <-returned:
			if err == nil {
				_ = conn.Close()
			}
		}
	}
	var err error = &net.AddrError{Err: "the host name has no address"}
	for running := 0; running > 0 || len(addresses) > 0; {
		var next <-chan time.Time
		if len(addresses) > 0 {
			go try(addresses[0])
			addresses, running, next = addresses[1:], running+1, time.After(nextAddressDelay)
		}
		select {
		case result := <-ended:
			if result.err == nil {
				return result.conn, nil
			}
			running, err = running-1, result.err
		case <-next:
		}
	}
	return nil, err
}
