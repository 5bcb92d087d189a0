package wasm

import (
	"context"
	"sync"
	"time"
)

// readerIdleDelay is the pause after which calls no longer count as coming in quick succession.
const readerIdleDelay = time.Millisecond

// idleCheckInterval is how often a timer checks whether callers have stopped reading a connection. Go passes its next timer
// to each wait for the network as a timeout. A timeout before the kernel's next tick makes the kernel reprogram the
// hardware timer twice for each response, which on a virtual machine can take longer than all of the client's work.
const idleCheckInterval = 10 * time.Millisecond

// expiredDeadline is a read deadline in the past. Setting it interrupts a blocked reader.
var expiredDeadline = time.Unix(1, 0)

// The values of readerState.owner: which goroutine reads a connection.
const (
	readByBackground = iota
	readByCaller
	readByNobody
)

// readerState tracks which goroutine reads a connection. A caller that is the only one waiting reads the response itself,
// because a wake-up by another goroutine would take longer than the module's own work.
type readerState struct {
	// buffer is guarded by the session's mutex.
	buffer []byte
	// mutex guards the fields below.
	mutex sync.Mutex
	owner int
	// usedAt is when a caller last read the connection, or tried to.
	usedAt time.Time
	// resume wakes the background reader. yielded confirms to a caller that the background reader has stopped.
	resume, yielded  chan struct{}
	isYieldRequested bool
	idle             *time.Timer
}

func newReaderState() readerState {
	return readerState{
		buffer:  make([]byte, readSize),
		resume:  make(chan struct{}, 1),
		yielded: make(chan struct{}, 1),
	}
}

// yieldToCallers parks the background reader while callers read. It returns false once the connection is closed.
func (c *connection) yieldToCallers() bool {
	r := &c.reader
	r.mutex.Lock()
	isYieldRequested := r.isYieldRequested
	r.isYieldRequested = false
	r.mutex.Unlock()
	if !isYieldRequested {
		return c.ctx.Err() == nil
	}
	r.yielded <- struct{}{}
	select {
	case <-r.resume:
		return true
	case <-c.ctx.Done():
		return false
	}
}

// tryBecomeReader makes the calling goroutine the connection's reader. It returns false if another one keeps reading.
func (c *connection) tryBecomeReader() bool {
	r := &c.reader
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.owner == readByBackground {
		// Taking over from the background reader only pays off if calls come in quick succession.
		isBusy := time.Since(r.usedAt) < readerIdleDelay
		r.usedAt = time.Now()
		if !isBusy {
			return false
		}
		r.owner, r.isYieldRequested = readByCaller, true
		_ = c.socket.SetReadDeadline(expiredDeadline)
		r.mutex.Unlock()
		defer r.mutex.Lock()
		select {
		case <-r.yielded:
			return c.socket.SetReadDeadline(time.Time{}) == nil
		case <-c.ctx.Done():
			return false
		}
	}
	if r.owner == readByCaller {
		return false
	}
	r.owner = readByCaller
	return true
}

// releaseReader ends a caller's reading. The background reader resumes at once if other calls are pending, and otherwise
// at the next idle check or timer of the module.
func (c *connection) releaseReader() {
	r := &c.reader
	r.mutex.Lock()
	r.owner = readByNobody
	r.usedAt = time.Now()
	if r.idle == nil {
		r.idle = time.AfterFunc(idleCheckInterval, c.onIdleTimer)
	}
	r.mutex.Unlock()
	c.session.mutex.Lock()
	isAwaited := len(c.session.calls) > 0
	c.session.mutex.Unlock()
	if isAwaited {
		c.resumeBackgroundReader()
	}
}

func (c *connection) onIdleTimer() {
	r := &c.reader
	r.mutex.Lock()
	if r.owner == readByNobody && time.Since(r.usedAt) < readerIdleDelay {
		r.idle.Reset(idleCheckInterval)
		r.mutex.Unlock()
		return
	}
	r.idle = nil
	r.mutex.Unlock()
	c.resumeBackgroundReader()
}

// interrupt wakes a caller that is reading the connection, so that it checks whether its call has completed.
func (c *connection) interrupt() {
	r := &c.reader
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.owner == readByCaller {
		_ = c.socket.SetReadDeadline(expiredDeadline)
	}
}

// resumeBackgroundReader wakes the background reader if the connection has no reader.
func (c *connection) resumeBackgroundReader() {
	r := &c.reader
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.owner == readByNobody {
		r.owner = readByBackground
		r.resume <- struct{}{}
	}
}

// wait reads the connection on the caller's goroutine until the call completes or ctx is done. It returns at once if
// the caller can't become the reader, so the caller must still wait for p.done.
func (p pendingCall) wait(ctx context.Context) {
	c := p.soleConnection
	if c == nil || !c.tryBecomeReader() {
		return
	}
	if ctx.Done() != nil {
		defer context.AfterFunc(ctx, func() { _ = c.socket.SetReadDeadline(expiredDeadline) })()
	}
	for isOpen := true; isOpen && ctx.Err() == nil && len(p.done) == 0; {
		isOpen = c.read()
	}
	c.releaseReader()
}
