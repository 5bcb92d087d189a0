//go:build unix

package wasm

import (
	"io"
	"os"
	"syscall"
)

// awaitInput waits until Read has bytes or an error. It fails at the read deadline, and if the socket is closed.
func (s *socket) awaitInput() error { return s.raw.Read(s.receive) }

// pollInput reports whether Read has bytes or an error. It doesn't wait, even if another goroutine is in awaitInput.
func (s *socket) pollInput() (hasInput bool) {
	_ = s.raw.Control(func(fd uintptr) { hasInput = s.receive(fd) })
	return hasInput
}

// receive moves bytes from the kernel to the input, and reports whether Read has bytes or an error.
func (s *socket) receive(fd uintptr) bool {
	s.inputMutex.Lock()
	defer s.inputMutex.Unlock()
	if s.inputErr != nil || s.input.Len() > 0 {
		return true
	}
	s.input.Grow(readSize)
	buffer := s.input.AvailableBuffer()[:readSize]
	count, err := syscall.Read(int(fd), buffer)
	for err == syscall.EINTR {
		count, err = syscall.Read(int(fd), buffer)
	}
	switch {
	case err == syscall.EAGAIN:
		return false
	case err != nil:
		s.inputErr = os.NewSyscallError("read", err)
	case count == 0:
		s.inputErr = io.EOF
	default:
		s.input.Write(buffer[:count])
	}
	return true
}

// tryWrite returns how many bytes the kernel took without waiting.
func (s *socket) tryWrite(output []byte) (count int) {
	_ = s.raw.Control(func(fd uintptr) { count, _ = syscall.Write(int(fd), output) })
	return max(count, 0)
}
