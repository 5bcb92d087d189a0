// Package testredis starts private Redis servers for the tests of all of fencelock's Go modules.
package testredis

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"
)

// HangLimit is how long a test waits for an event. Tests have no other upper bound on time.
const HangLimit = time.Minute

// Server is a Redis server that is stopped when its test ends.
type Server struct {
	// Address is its host and port, and Socket the path of its Unix socket.
	Address, Socket string
	t               testing.TB
	arguments       []string
	process         *exec.Cmd
}

// FreePort returns a port of 127.0.0.1 that nothing listens on. A closed connection keeps the port in TIME_WAIT,
// so the system gives it to no other test for a minute, but a server that asks for it can have it.
func FreePort(t testing.TB) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	dialed, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer dialed.Close()
	accepted, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	return strconv.Itoa(listener.Addr().(*net.TCPAddr).Port)
}

// Start starts a server with these lines of configuration. A line that begins with "sentinel" makes it a Sentinel.
// The server skips its first recovery pause.
func Start(t testing.TB, lines ...string) *Server {
	t.Helper()
	// The folder of a test may be too long for a socket's path.
	folder, err := os.MkdirTemp("", "fencelock")
	if err != nil {
		t.Fatal(err)
	}
	port, file := FreePort(t), filepath.Join(folder, "redis.conf")
	s := &Server{Address: "127.0.0.1:" + port, Socket: filepath.Join(folder, "a b+c.sock"), t: t, arguments: []string{file}}
	t.Cleanup(func() {
		s.Stop()
		os.RemoveAll(folder)
	})
	usual := []string{"bind 127.0.0.1", "port " + port, "unixsocket " + strconv.Quote(s.Socket), "dir " + folder, `save ""`}
	text := strings.Join(append(usual, lines...), "\n")
	isSentinel := strings.Contains(text, "\nsentinel ")
	if isSentinel {
		s.arguments = append(s.arguments, "--sentinel")
	}
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Resume()
	if !isSentinel {
		Must(t, SkipFirstPause(s.Socket, login(lines)...))
	}
	return s
}

// login returns the commands that log in to a server with these lines of configuration, if it has a password.
func login(lines []string) (commands []string) {
	for _, line := range lines {
		if password, found := strings.CutPrefix(line, "requirepass "); found {
			commands = append(commands, "AUTH "+password)
		}
	}
	return commands
}

// SkipFirstPause makes clients take the server at a Unix socket for one whose first recovery pause is over. It
// first sends the given inline commands.
func SkipFirstPause(socket string, commands ...string) error {
	script, err := readPauseScript()
	if err != nil {
		return err
	}
	connection, err := net.Dial("unix", socket)
	if err != nil {
		return err
	}
	defer connection.Close()
	load := fmt.Sprintf("*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n$%d\r\n%s", len(script), script)
	replies := bufio.NewReader(connection)
	for _, command := range append(commands, load) {
		fmt.Fprintf(connection, "%s\r\n", command)
		if reply, err := replies.ReadString('\n'); err != nil {
			return err
		} else if reply[0] == '-' {
			return errors.New(reply)
		}
	}
	return nil
}

// readPauseScript returns pause.lua. A client that finds this script on a server makes no recovery pause.
func readPauseScript() ([]byte, error) {
	_, here, _, _ := runtime.Caller(0)
	return os.ReadFile(filepath.Join(filepath.Dir(here), "../../../../core/src/protocol/redis/lua/pause.lua"))
}

// URL returns the URL of the server's database 0.
func (s *Server) URL() string { return "redis://" + s.Address }

// Stop kills the server. Data that it has not persisted is lost.
func (s *Server) Stop() {
	if s.process != nil {
		_ = s.process.Process.Kill()
		_ = s.process.Wait()
		s.process = nil
	}
}

// Resume starts a stopped server again, at the same address.
func (s *Server) Resume() {
	s.t.Helper()
	process := exec.Command("redis-server", s.arguments...)
	if err := process.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.process = process
	Eventually(s.t, "redis-server listens", func() bool {
		socket, err := net.Dial("unix", s.Socket)
		return err == nil && socket.Close() == nil
	})
}

// Eventually polls a condition until it is true, and fails the test at the [HangLimit].
func Eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for begun := time.Now(); !condition(); time.Sleep(2 * time.Millisecond) {
		if time.Since(begun) > HangLimit {
			t.Fatalf("not after %v: %s", HangLimit, what)
		}
	}
}

// Receive returns the next value of a channel, and fails the test at the [HangLimit].
func Receive[T any](t testing.TB, what string, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(HangLimit):
		t.Fatalf("not after %v: %s", HangLimit, what)
	}
	return value
}

// Must fails the test at once if err is not nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
