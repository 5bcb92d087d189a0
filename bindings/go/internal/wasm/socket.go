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
	// True during the TLS handshake, which needs a Read that waits.
	isShakingHands bool

	inputMutex sync.Mutex
	input      bytes.Buffer
	// Why no more input comes.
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
	if s.isShakingHands {
		return s.Conn.Read(into)
	}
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

// Write never fails: the reader learns of a broken connection, too.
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

// drain writes the backlog. The module closes a connection whose server takes nothing, which ends the wait.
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

// SetWriteDeadline does nothing. TLS calls it when it closes, which would cut the backlog off.
func (s *socket) SetWriteDeadline(time.Time) error { return nil }

// Close returns at once. A backlog, which may hold releases, is still written for the time of lastWrite.
func (s *socket) Close() error {
	s.outputMutex.Lock()
	defer s.outputMutex.Unlock()
	if s.isClosed {
		return nil
	}
	s.isClosed = true
	if s.isDraining {
		return s.Conn.SetWriteDeadline(time.Now().Add(lastWrite))
	}
	return s.Conn.Close()
}
