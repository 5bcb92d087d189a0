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
	// Limits catchUp, as a server may send without end.
	mostCatchUpReads = 16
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
	// Guards the fields below. The first two don't change once the connection is open.
	mutex  sync.Mutex
	socket *socket
	// The socket, or TLS on it.
	stream net.Conn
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
	defer c.close()
	socket, stream, err := open(c.ctx, c.to, c.session.tls)
	if err != nil {
		c.told(func(now float64) { c.reportBroken(causeOf(c.to, err), err, now) })
		return
	}
	if !c.begin(socket, stream) {
		return
	}
	c.told(func(now float64) {
		c.isOpen = true
		c.session.module.Xconnected(int32(c.number), now)
	})
	for c.mayRead() && c.read() {
	}
}

// read waits for input once, and passes it to the module; false at the end of the connection.
func (c *connection) read() bool {
	err := c.socket.awaitInput()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		// Somebody else is to read, or the caller's context is done.
		err = c.socket.SetReadDeadline(time.Time{})
	}
	c.toldBy(c, func(now float64) {
		if c.deliver(now) && err != nil {
			c.reportBroken(causeNetwork, err, now)
		}
	})
	return c.ctx.Err() == nil
}

// catchUp passes input to the module that the connection's reader has not taken yet. The session must be locked.
func (c *connection) catchUp(now float64) {
	for range mostCatchUpReads {
		if !c.isOpen || !c.socket.pollInput() || !c.deliver(now) {
			return
		}
	}
}

// deliver passes the socket's input to the module; false at the end of the connection. The session must be locked.
func (c *connection) deliver(now float64) bool {
	for {
		count, err := c.stream.Read(c.reading.buffer)
		if count > 0 {
			c.session.module.Xreceived(int32(c.number), c.session.put(c.reading.buffer[:count]), now)
		}
		if errors.Is(err, errNoInput) {
			return true
		}
		if err != nil {
			c.reportBroken(afterHandshake(c.to, err), err, now)
			return false
		}
	}
}

// reportBroken closes the connection, and tells the module why. The session must be locked.
func (c *connection) reportBroken(cause int32, err error, now float64) {
	delete(c.session.connections, c.number)
	c.close()
	c.session.module.Xbroken(int32(c.number), cause, c.session.put([]byte(reason(err))), now)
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
func (c *connection) begin(socket *socket, stream net.Conn) bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.socket, c.stream = socket, stream
	return !c.isClosed
}

func (c *connection) close() {
	c.cancel()
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.isClosed = true
	if c.socket == nil {
		return
	}
	// The socket may stay open for its last writes, which its reader must not wait for.
	_ = c.socket.SetReadDeadline(past)
	// Otherwise flush closes it, after what was added before.
	if !c.isWriting && len(c.pending) == 0 {
		_ = c.stream.Close()
	}
}

// add has bytes written behind all that was added before.
func (c *connection) add(bytes []byte) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.pending = append(c.pending, bytes...)
}

// flush writes what was added, unless another goroutine does. It never waits for the server.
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
		_, _ = c.stream.Write(bytes)
		c.mutex.Lock()
		c.spare = bytes[:0]
	}
	c.isWriting = false
	if c.isClosed {
		_ = c.stream.Close()
	}
}

// open connects. The stream is the socket, or TLS on it.
func open(ctx context.Context, to *place, given *tls.Config) (opened *socket, stream net.Conn, err error) {
	network, address := "tcp", net.JoinHostPort(to.Host, strconv.Itoa(to.Port))
	if to.Path != "" {
		network, address = "unix", to.Path
	}
	dialer := net.Dialer{Timeout: dialTime, FallbackDelay: nextAddress, KeepAlive: keepAlive}
	conn, err := dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, nil, err
	}
	if opened, err = newSocket(conn); err != nil {
		return nil, nil, err
	}
	if to.Path != "" || to.TLS == nil {
		return opened, opened, nil
	}
	opened.isShakingHands = true
	if stream, err = secured(ctx, opened, to.TLS, given); err != nil {
		_ = opened.Close()
		return nil, nil, err
	}
	opened.isShakingHands = false
	return opened, stream, nil
}
