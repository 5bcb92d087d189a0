package wasm

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	readSize = 64 * 1024
	// maxCatchUpReads bounds catchUp, as a server may never stop sending.
	maxCatchUpReads = 16
	// closeWriteTimeout is how long a closed connection may still write its backlog.
	closeWriteTimeout = time.Second
)

// endpoint is the address to connect to, decoded from the module's connect record.
type endpoint struct {
	Host string       `json:"host"`
	Port int          `json:"port"`
	Path string       `json:"path"`
	TLS  *tlsSettings `json:"tls"`
	// ProbesOften asks for a keepalive probe, or a further TCP handshake, about each second.
	ProbesOften bool `json:"probes_often"`
}

// connection is a network connection that the module has requested. A background goroutine opens it, and reads it unless
// a caller does (see reading.go).
type connection struct {
	session *session
	number  uint32
	to      *endpoint
	// ctx is done once the connection is closed.
	ctx    context.Context
	cancel context.CancelFunc
	reader readerState
	// hasAnswered is true once the server has sent something, apart from a TLS handshake.
	hasAnswered atomic.Bool
	// isOpen is guarded by the session's mutex.
	isOpen bool
	// mutex guards the fields below. socket and stream don't change once the connection is open.
	mutex  sync.Mutex
	socket *socket
	// stream is the socket, or the TLS stream on top of it.
	stream net.Conn
	// pending holds the bytes that are not written yet. spare is the buffer that replaces it during a write.
	pending, spare []byte
	// isWriting is true while a goroutine is in flush. That goroutine also writes what others enqueue.
	isWriting, isClosed bool
	// writeEnded is signalled when isWriting becomes false.
	writeEnded sync.Cond
	// isHandedOver is true once startTLS has passed the socket to a new connection.
	isHandedOver bool
}

func (s *session) newConnection(number uint32, to *endpoint) *connection {
	ctx, cancel := context.WithCancel(context.Background())
	c := &connection{session: s, number: number, to: to, ctx: ctx, cancel: cancel, reader: newReaderState()}
	c.writeEnded.L = &c.mutex
	return c
}

// dial opens a connection in the background. The result reaches the module only after the session is unlocked.
func (s *session) dial(number uint32, endpointJSON []byte) *connection {
	c := s.newConnection(number, &endpoint{})
	if err := json.Unmarshal(endpointJSON, c.to); err != nil {
		panic(err)
	}
	go func() {
		socket, stream, err := open(c.ctx, c.to, s.tls)
		c.serve(socket, stream, err, func(now float64) { s.module.Xconnected(int32(number), now) })
	}()
	return c
}

// startTLS hands the socket to a new connection of the same number, which begins with a handshake. The session must be
// locked. A reader of the old connection may still wait for input, but leaves that in the socket.
func (c *connection) startTLS(settings []byte) *connection {
	s := c.session
	next := s.newConnection(c.number, &endpoint{})
	if err := json.Unmarshal(settings, &next.to.TLS); err != nil {
		panic(err)
	}
	c.mutex.Lock()
	c.isHandedOver = true
	c.mutex.Unlock()
	c.cancel()
	go func() {
		stream, err := handshake(next.ctx, c.socket, next.to.TLS, s.tls)
		next.serve(c.socket, stream, err, func(now float64) {
			state := stream.ConnectionState()
			certificate := state.PeerCertificates[0].Raw
			s.writeInput(slices.Concat(certificate, []byte(state.NegotiatedProtocol)))
			lengths := [2]int32{int32(len(certificate)), int32(len(state.NegotiatedProtocol))}
			s.module.Xtls_started(int32(c.number), lengths[0], lengths[1], stream.sentCertificate, now)
		})
	}()
	return next
}

// serve reports the result of opening the connection to the module, and then reads until the connection ends.
func (c *connection) serve(socket *socket, stream net.Conn, err error, reportOpen func(now float64)) {
	defer c.close()
	if err != nil {
		c.notify(func(now float64) { c.reportBroken(causeOf(c.to, err), err, now) })
		return
	}
	if !c.attach(socket, stream) {
		return
	}
	c.notify(func(now float64) {
		c.isOpen = true
		reportOpen(now)
	})
	for c.yieldToCallers() && c.read() {
	}
}

// read waits for input once, and passes it to the module. It returns false once the connection has ended.
func (c *connection) read() bool {
	err := c.socket.awaitInput()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		// The deadline only interrupts this reader: another goroutine takes over, or the caller should stop waiting.
		err = c.socket.SetReadDeadline(time.Time{})
	}
	c.notifyFromReader(c, func(now float64) {
		if c.deliver(now) && err != nil {
			c.reportBroken(causeNetwork, err, now)
		}
	})
	return c.ctx.Err() == nil
}

// catchUp passes input to the module that the connection's reader has not taken yet. The session must be locked.
func (c *connection) catchUp(now float64) {
	for range maxCatchUpReads {
		if !c.isOpen || !c.socket.pollInput() || !c.deliver(now) {
			return
		}
	}
}

// deliver passes the socket's input to the module, and returns false once the connection has ended. The session must be
// locked.
func (c *connection) deliver(now float64) bool {
	for {
		count, err := c.stream.Read(c.reader.buffer)
		if count > 0 {
			c.hasAnswered.Store(true)
			c.session.module.Xreceived(int32(c.number), c.session.writeInput(c.reader.buffer[:count]), now)
		}
		if errors.Is(err, errNoInput) {
			return true
		}
		if err != nil {
			c.reportBroken(causeAfterHandshake(c.to, err), err, now)
			return false
		}
	}
}

// reportBroken resets the connection, and reports the cause to the module. The session must be locked.
func (c *connection) reportBroken(cause int32, err error, now float64) {
	delete(c.session.connections, c.number)
	c.reset()
	c.session.module.Xbroken(int32(c.number), cause, c.session.writeInput([]byte(errorText(err))), now)
}

// notify calls the module about this connection, unless the connection has been closed or replaced.
func (c *connection) notify(call func(now float64)) { c.notifyFromReader(nil, call) }

// notifyFromReader is notify for a goroutine that is itself reading the connection given as reader. That goroutine is
// not interrupted.
func (c *connection) notifyFromReader(reader *connection, call func(now float64)) {
	c.session.runFromReader(reader, func(now float64) {
		if c.session.connections[c.number] == c {
			call(now)
		}
	})
}

// attach stores the opened socket. It returns false if the connection was closed in the meantime.
func (c *connection) attach(socket *socket, stream net.Conn) bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.socket, c.stream = socket, stream
	return !c.isClosed
}

func (c *connection) close() {
	c.cancel()
	c.mutex.Lock()
	defer c.mutex.Unlock()
	wasClosed := c.isClosed
	c.isClosed = true
	if c.socket == nil || c.isHandedOver {
		return
	}
	if !wasClosed && !c.hasAnswered.Load() {
		noteSilence(c.socket.RemoteAddr())
	}
	// Interrupt the reader now, as the socket may stay open for its last writes.
	_ = c.socket.SetReadDeadline(expiredDeadline)
	// If writes are outstanding, flush closes the stream after them.
	if !c.isWriting && len(c.pending) == 0 {
		_ = c.stream.Close()
	}
}

// reset closes the connection, and discards the bytes that the server has not received. After a normal close, the kernel
// keeps sending them, and an acquire that was given up could take its lock for nobody.
func (c *connection) reset() {
	c.mutex.Lock()
	c.pending = nil
	if c.socket != nil {
		c.socket.reset()
	}
	c.mutex.Unlock()
	c.close()
}

// enqueue appends bytes to the output that the next flush writes.
func (c *connection) enqueue(bytes []byte) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.pending = append(c.pending, bytes...)
}

// flush writes the enqueued bytes, unless another goroutine is already doing so. It never waits for the server.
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
		// A write error is ignored, as the reader sees the broken connection too.
		_, _ = c.stream.Write(bytes)
		c.mutex.Lock()
		c.spare = bytes[:0]
	}
	c.isWriting = false
	c.writeEnded.Broadcast()
	if c.isClosed {
		_ = c.stream.Close()
	}
}

// awaitWriter returns once no other goroutine is in flush, and so none still has to write this goroutine's bytes.
func (c *connection) awaitWriter() {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	for c.isWriting {
		c.writeEnded.Wait()
	}
}

// open connects to an endpoint, with a TLS handshake if it has TLS settings. stream is the socket, or TLS on top of it.
func open(ctx context.Context, to *endpoint, userConfig *tls.Config) (opened *socket, stream net.Conn, err error) {
	conn, err := dialEndpoint(ctx, to)
	if err != nil {
		return nil, nil, err
	}
	if opened, err = newSocket(conn); err != nil {
		return nil, nil, err
	}
	if to.Path != "" || to.TLS == nil {
		return opened, opened, nil
	}
	if stream, err = handshake(ctx, opened, to.TLS, userConfig); err != nil {
		noteSilence(conn.RemoteAddr())
	}
	return opened, stream, err
}
