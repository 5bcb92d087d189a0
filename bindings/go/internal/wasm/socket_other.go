//go:build !unix

package wasm

import (
	"errors"
	"os"
)

// On these systems, Go offers no non-blocking reads or writes on a socket.

// awaitInput waits until Read has bytes or an error. It fails at the read deadline.
func (s *socket) awaitInput() error {
	var buffer [4096]byte
	count, err := s.Conn.Read(buffer[:])
	s.inputMutex.Lock()
	defer s.inputMutex.Unlock()
	s.input.Write(buffer[:count])
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	s.inputErr = err
	return nil
}

// pollInput never reports input, so only the connection's reader receives.
func (s *socket) pollInput() bool { return false }

// tryWrite leaves all bytes to the backlog.
func (s *socket) tryWrite([]byte) int { return 0 }
