//go:build unix

package wasm

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http/httptest"
	"syscall"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

func TestAResetDiscardsUnsentBytes(t *testing.T) {
	withCertificate := httptest.NewTLSServer(nil)
	defer withCertificate.Close()
	for name, settings := range map[string]*tlsSettings{"plain": nil, "TLS": {Verify: "none"}} {
		t.Run(name, func(t *testing.T) {
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			testredis.Must(t, err)
			defer listener.Close()
			accepted := make(chan net.Conn, 1)
			go func() {
				server, err := listener.Accept()
				if err == nil && settings != nil {
					// The kernel resets any socket that is closed with unread input, such as a session ticket.
					config := &tls.Config{Certificates: withCertificate.TLS.Certificates, SessionTicketsDisabled: true}
					_ = tls.Server(server, config).Handshake()
				}
				accepted <- server
			}()
			to := &endpoint{Host: "127.0.0.1", Port: listener.Addr().(*net.TCPAddr).Port, TLS: settings}
			socket, stream, err := open(t.Context(), to, nil)
			testredis.Must(t, err)
			server := testredis.Receive(t, "the server accepts", accepted)
			defer server.Close()
			testredis.Must(t, socket.Conn.(*net.TCPConn).SetWriteBuffer(64<<10))
			c := new(session).newConnection(1, to)
			c.attach(socket, stream)

			// The server reads nothing yet, so bytes wait in the kernel, in the backlog, and for the next flush.
			const size = 8 << 20
			c.enqueue(make([]byte, size))
			c.flush()
			c.enqueue([]byte("late"))
			c.reset()
			c.flush()

			testredis.Must(t, server.SetReadDeadline(time.Now().Add(testredis.HangLimit)))
			if count, err := io.Copy(io.Discard, server); !errors.Is(err, syscall.ECONNRESET) || count >= size {
				t.Fatalf("the server received %d bytes, and then %v", count, err)
			}
		})
	}
}
