//go:build unix

package wasm

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

func TestWritesReturnWhileTheServerReadsNothingAndKeepTheirOrder(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	testredis.Must(t, err)
	defer listener.Close()
	client, _, err := open(t.Context(), &endpoint{Host: "127.0.0.1", Port: listener.Addr().(*net.TCPAddr).Port}, nil)
	testredis.Must(t, err)
	defer client.Close()
	server, err := listener.Accept()
	testredis.Must(t, err)
	defer server.Close()
	testredis.Must(t, client.Conn.(*net.TCPConn).SetWriteBuffer(64<<10))

	sent, written := make([]byte, 8<<20), make(chan struct{})
	_, _ = rand.NewChaCha8([32]byte{}).Read(sent)
	go func() {
		defer close(written)
		for at := 0; at < len(sent); at += 1 << 16 {
			_, _ = client.Write(sent[at:][:1<<16])
		}
	}()
	testredis.Receive(t, "the writes return", written)
	received := make([]byte, len(sent))
	testredis.Must(t, server.SetReadDeadline(time.Now().Add(testredis.HangLimit)))
	_, err = io.ReadFull(server, received)
	testredis.Must(t, err)
	if !bytes.Equal(received, sent) {
		t.Fatal("the server received other bytes than were written")
	}
}

// In a busy program, the goroutine that reads a connection may not run for seconds.
func TestARenewalNeedsOnlyTheTimer(t *testing.T) {
	s, err := newSession(&engine.ClientOptions{URL: testredis.Start(t).URL()})
	testredis.Must(t, err)
	defer s.stop()
	ttl := time.Hour
	leases, err := s.acquire(t.Context(), engine.Forever, []engine.Lock{{Name: "a", Options: []engine.Option{engine.TimeOption("ttl", ttl)}}})
	testredis.Must(t, err)
	connections := func() (all []*connection) {
		s.run(func(float64) {
			for _, connection := range s.connections {
				all = append(all, connection)
			}
		})
		return all
	}
	first := connections()[0]
	// Become the connection's reader, and never read.
	testredis.Eventually(t, "the connection has no other reader", func() bool { return first.tryBecomeReader() || first.tryBecomeReader() })
	defer first.releaseReader()

	renewal := s.begin(func(call uint32, now float64) { s.module.Xrenew(leases[0].(*lease).number, int32(call), now) })
	testredis.Eventually(t, "the renewal has ended", func() bool {
		s.wake()
		return len(renewal.done) > 0
	})
	testredis.Must(t, (<-renewal.done).err)
	if all := connections(); len(all) != 1 || all[0] != first {
		t.Fatal("the renewal needed a new connection")
	}
}
