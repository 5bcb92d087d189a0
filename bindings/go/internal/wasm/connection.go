package wasm

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"net"
	"os"
	"strconv"
	"sync"
	"time"
)

const (
	// An address that has not answered for so long is not waited for alone any more.
	nextAddress = 250 * time.Millisecond
	keepAlive   = 30 * time.Second
	readAtOnce  = 64 * 1024
	// A connection that is closed may still write for so long.
	lastWrite = time.Second
	// All addresses of a name share this time. The module gives up before.
	dialTime = 10 * time.Second
)

// place is where a connection leads, as the module says.
type place struct {
	Host string       `json:"host"`
	Port int          `json:"port"`
	Path string       `json:"path"`
	TLS  *tlsSettings `json:"tls"`
}

// connection is one of the module's connections. A goroutine of its own opens and reads it, unless a caller does (reading.go).
type connection struct {
	session *session
	number  uint32
	to      *place
	// Done when it is closed.
	ctx     context.Context
	cancel  context.CancelFunc
	reading reading
	// The goroutine that has locked the session owns it.
	isOpen bool
	// Guards the fields below.
	mutex  sync.Mutex
	socket net.Conn
	// What is not written yet, and room for what comes next.
	pending, spare []byte
	// Whether a goroutine writes: it also writes what others add.
	isWriting, isClosed bool
}

// dial begins to open a connection. The module hears of it only after it is unlocked.
func (s *session) dial(number uint32, where []byte) *connection {
	ctx, cancel := context.WithCancel(context.Background())
	opened := &connection{session: s, number: number, to: &place{}, ctx: ctx, cancel: cancel, reading: newReading()}
	if err := json.Unmarshal(where, opened.to); err != nil {
		panic(err)
	}
	go opened.serve()
	return opened
}

func (c *connection) serve() {
	defer c.cancel()
	socket, err := open(c.ctx, c.to, c.session.tls)
	if err != nil {
		c.broken(causeOf(c.to, err), err)
		return
	}
	defer socket.Close()
	if !c.begin(socket) {
		return
	}
	c.told(func(now float64) {
		c.isOpen = true
		c.session.module.Xconnected(int32(c.number), now)
	})
	for c.mayRead() && c.read() {
	}
}

// read reads once, and tells the module what has come; false at the end of the connection.
func (c *connection) read() bool {
	count, err := c.socket.Read(c.reading.buffer)
	if count > 0 {
		received := c.reading.buffer[:count]
		c.toldBy(c, func(now float64) {
			c.session.module.Xreceived(int32(c.number), c.session.put(received), now)
		})
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		// Somebody else is to read, or the caller's context is done.
		err = c.socket.SetReadDeadline(time.Time{})
	}
	if err == nil {
		return true
	}
	c.broken(afterHandshake(c.to, err), err)
	return false
}

func (c *connection) broken(cause int32, err error) {
	c.told(func(now float64) {
		delete(c.session.connections, c.number)
		c.session.module.Xbroken(int32(c.number), cause, c.session.put([]byte(reason(err))), now)
	})
}

// told tells the module something, if the connection is still one of its own.
func (c *connection) told(tell func(now float64)) { c.toldBy(nil, tell) }

// toldBy is the same for the goroutine that reads this connection.
func (c *connection) toldBy(reader *connection, tell func(now float64)) {
	c.session.runBy(reader, func(now float64) {
		if c.session.connections[c.number] == c {
			tell(now)
		}
	})
}

// begin keeps the socket; false if it is not wanted any more.
func (c *connection) begin(socket net.Conn) bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.socket = socket
	return !c.isClosed
}

func (c *connection) close() {
	c.cancel()
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.isClosed = true
	if c.socket != nil {
		// What was added before is still to go out.
		if c.isWriting || len(c.pending) > 0 {
			_ = c.socket.SetWriteDeadline(time.Now().Add(lastWrite))
			return
		}
		_ = c.socket.Close()
	}
}

// add has bytes written behind all that was added before.
func (c *connection) add(bytes []byte) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.pending = append(c.pending, bytes...)
}

// flush writes what was added, unless another goroutine does.
func (c *connection) flush() {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.isWriting || c.socket == nil {
		return
	}
	c.isWriting = true
	for len(c.pending) > 0 {
		bytes := c.pending
		c.pending = c.spare[:0]
		c.mutex.Unlock()
		// A failure is what the reader hears of, too.
		_, _ = c.socket.Write(bytes)
		c.mutex.Lock()
		c.spare = bytes[:0]
	}
	c.isWriting = false
	if c.isClosed {
		_ = c.socket.Close()
	}
}

func open(ctx context.Context, to *place, given *tls.Config) (net.Conn, error) {
	dialer := net.Dialer{Timeout: dialTime, FallbackDelay: nextAddress, KeepAlive: keepAlive}
	if to.Path != "" {
		return dialer.DialContext(ctx, "unix", to.Path)
	}
	socket, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(to.Host, strconv.Itoa(to.Port)))
	if err != nil || to.TLS == nil {
		return socket, err
	}
	private, err := secured(ctx, socket, to.TLS, given)
	if err != nil {
		_ = socket.Close()
	}
	return private, err
}
