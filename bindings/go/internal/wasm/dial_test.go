package wasm

import (
	"net"
	"testing"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

func TestEachAddressIsTriedUntilOneAnswers(t *testing.T) {
	var all []string
	for range 3 {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		testredis.Must(t, err)
		defer listener.Close()
		all = append(all, listener.Addr().String())
	}
	for attempt, want := range []int{0, 1, 2, 0, 1, 1} {
		conn, err := dialFirst(t.Context(), append([]string(nil), all...), false)
		testredis.Must(t, err)
		if got := conn.RemoteAddr().String(); got != all[want] {
			t.Fatalf("attempt %d reached %s, want %s", attempt, got, all[want])
		}
		socket, err := newSocket(conn)
		testredis.Must(t, err)
		c := new(session).newConnection(1, &endpoint{})
		c.attach(socket, socket)
		c.hasAnswered.Store(attempt >= 4)
		c.close()
	}
}
