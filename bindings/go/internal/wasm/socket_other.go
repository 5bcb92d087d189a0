//go:build !unix

package wasm

import (
	"errors"
	"os"
)

// Go's sockets on these systems have no calls that return without waiting.

// awaitInput waits until Read has bytes or an error. It fails at the read deadline.
func (s *socket) awaitInput() error {
	var room [4096]byte
	count, err := s.Conn.Read(room[:])
	s.inputMutex.Lock()
	defer s.inputMutex.Unlock()
	s.input.Write(room[:count])
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	s.inputErr = err
	return nil
}

// pollInput finds nothing, so only the connection's reader receives.
func (s *socket) pollInput() bool { return false }

// tryWrite leaves all bytes to the backlog.
func (s *socket) tryWrite([]byte) int { return 0 }
