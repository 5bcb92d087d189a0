package wasm

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

// withDescriptor calls use with the descriptor of a connection or a listener.
func withDescriptor(t *testing.T, socket any, use func(descriptor int)) {
	t.Helper()
	raw, err := socket.(syscall.Conn).SyscallConn()
	testredis.Must(t, err)
	testredis.Must(t, raw.Control(func(descriptor uintptr) { use(int(descriptor)) }))
}

func TestOnlyAConnectionThatAsksForItIsProbedEachSecond(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	testredis.Must(t, err)
	defer listener.Close()
	for record, want := range map[string][3]int{`{"probes_often":true}`: {1, 1, 127}, `{}`: {30, 15, 9}} {
		to := endpoint{Host: "127.0.0.1", Port: listener.Addr().(*net.TCPAddr).Port}
		testredis.Must(t, json.Unmarshal([]byte(record), &to))
		conn, err := dialEndpoint(t.Context(), &to)
		testredis.Must(t, err)
		defer conn.Close()
		var got [3]int
		withDescriptor(t, conn, func(descriptor int) {
			for index, option := range []int{syscall.TCP_KEEPIDLE, syscall.TCP_KEEPINTVL, syscall.TCP_KEEPCNT} {
				got[index], err = syscall.GetsockoptInt(descriptor, syscall.IPPROTO_TCP, option)
				testredis.Must(t, err)
			}
		})
		if got != want {
			t.Errorf("%s: the idle time, interval and count are %v, want %v", record, got, want)
		}
	}
}

func TestASilentAddressGetsFurtherHandshakesBesideTheFirst(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	testredis.Must(t, err)
	defer listener.Close()
	// Fill the listener's backlog, so that the kernel drops further connection requests.
	withDescriptor(t, listener, func(descriptor int) { testredis.Must(t, syscall.Listen(descriptor, 0)) })
	for {
		conn, err := net.DialTimeout("tcp", listener.Addr().String(), 300*time.Millisecond)
		if err != nil {
			break
		}
		defer conn.Close()
	}
	// In the kernel's table, a socket's state follows its remote port.
	const established, synSent = "01", "02"
	count := func(state string) int {
		table, err := os.ReadFile("/proc/net/tcp")
		testredis.Must(t, err)
		return strings.Count(string(table), fmt.Sprintf(":%04X %s ", listener.Addr().(*net.TCPAddr).Port, state))
	}
	filling := count(established)

	outcome := make(chan attempt, 1)
	go func() {
		conn, err := dialFirst(t.Context(), []string{listener.Addr().String()}, true)
		outcome <- attempt{conn, err}
	}()
	testredis.Eventually(t, "three handshakes run", func() bool { return count(synSent) >= 3 })
	withDescriptor(t, listener, func(descriptor int) { testredis.Must(t, syscall.Listen(descriptor, 64)) })
	result := testredis.Receive(t, "a handshake succeeds", outcome)
	testredis.Must(t, result.err)
	defer result.conn.Close()
	testredis.Eventually(t, "the other handshakes end", func() bool { return count(synSent) == 0 && count(established) == filling+1 })
}
