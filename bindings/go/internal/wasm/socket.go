package wasm

import (
	"bytes"
	"errors"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// errNoInput is a socket's Read error while nothing has arrived. It is a timeout, after which TLS can read again.
var errNoInput = os.ErrDeadlineExceeded

// socket is a network connection whose Read and Write never wait, so that any goroutine may call them, also through TLS.
// Read returns what awaitInput or pollInput has received. Write queues what the kernel doesn't take at once.
type socket struct {
	net.Conn
	raw syscall.RawConn
	// isHandshaking is true during the TLS handshake, which needs a blocking Read.
	isHandshaking bool

	inputMutex sync.Mutex
	input      bytes.Buffer
	// inputErr is the error, or io.EOF, that has ended the input.
	inputErr error

	outputMutex sync.Mutex
	backlog     []byte
	// isDraining is true while a goroutine writes the backlog.
	isDraining, isClosed bool
}

func newSocket(conn net.Conn) (*socket, error) {
	raw, err := conn.(syscall.Conn).SyscallConn()
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return &socket{Conn: conn, raw: raw}, nil
}

func (s *socket) Read(into []byte) (int, error) {
	for {
		count, err := s.takeInput(into)
		if !s.isHandshaking || !errors.Is(err, errNoInput) {
			return count, err
		}
		// Clear a deadline and keep waiting: it was set to interrupt the socket's reader from before the handshake.
		if err = s.awaitInput(); errors.Is(err, os.ErrDeadlineExceeded) {
			err = s.SetReadDeadline(time.Time{})
		}
		if err != nil {
			return 0, err
		}
	}
}

func (s *socket) takeInput(into []byte) (int, error) {
	s.inputMutex.Lock()
	defer s.inputMutex.Unlock()
	switch {
	case s.input.Len() > 0:
		return s.input.Read(into)
	case s.inputErr != nil:
		return 0, s.inputErr
	}
	return 0, errNoInput
}

// Write never returns an error, as Read reports a broken connection.
func (s *socket) Write(output []byte) (int, error) {
	s.outputMutex.Lock()
	defer s.outputMutex.Unlock()
	if s.isDraining {
		s.backlog = append(s.backlog, output...)
	} else if rest := output[s.tryWrite(output):]; len(rest) > 0 {
		s.backlog, s.isDraining = bytes.Clone(rest), true
		go s.drain()
	}
	return len(output), nil
}

// drain writes the backlog. If the server stops reading, the module closes the connection, which ends the blocked write.
func (s *socket) drain() {
	s.outputMutex.Lock()
	defer s.outputMutex.Unlock()
	for err := error(nil); err == nil && len(s.backlog) > 0; {
		output := s.backlog
		s.backlog = nil
		s.outputMutex.Unlock()
		_, err = s.Conn.Write(output)
		s.outputMutex.Lock()
	}
	s.backlog, s.isDraining = nil, false
	if s.isClosed {
		_ = s.Conn.Close()
	}
}

// SetWriteDeadline does nothing. crypto/tls sets a deadline when it closes, which would truncate the backlog.
func (s *socket) SetWriteDeadline(time.Time) error { return nil }

// Close returns at once. A backlog, which may hold releases, is still written for up to closeWriteTimeout.
func (s *socket) Close() error {
	s.outputMutex.Lock()
	defer s.outputMutex.Unlock()
	if s.isClosed {
		return nil
	}
	s.isClosed = true
	if s.isDraining {
		return s.Conn.SetWriteDeadline(time.Now().Add(closeWriteTimeout))
	}
	return s.Conn.Close()
}

// reset closes the socket at once, and discards the backlog and the bytes that the kernel has not delivered.
func (s *socket) reset() {
	s.outputMutex.Lock()
	defer s.outputMutex.Unlock()
	s.backlog, s.isClosed = nil, true
	if tcp, isTCP := s.Conn.(*net.TCPConn); isTCP {
		// Some systems refuse the option once a connection has broken, when nothing is left to send.
		_ = tcp.SetLinger(0)
	}
	_ = s.Conn.Close()
}
