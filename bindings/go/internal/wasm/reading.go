package wasm

import (
	"context"
	"sync"
	"time"
)

// idleTime is how long nobody reads a connection after a caller has: the next call mostly follows at once.
const idleTime = time.Millisecond

// past is a time limit that is over.
var past = time.Unix(1, 0)

// Which goroutine reads a connection.
const (
	readByOwn = iota
	readByCaller
	readByNobody
)

// reading says who reads a connection. A caller that waits alone reads it itself: to be woken by another goroutine would
// take it longer than the module does.
type reading struct {
	// The goroutine that has locked the session owns it.
	buffer []byte
	// Guards the fields below.
	mutex sync.Mutex
	by    int
	// When a caller has read last.
	usedAt time.Time
	// Has the connection's own goroutine read again, and says that it does not.
	resume, yielded chan struct{}
	isWanted        bool
	idle            *time.Timer
}

func newReading() reading {
	return reading{
		buffer:  make([]byte, readAtOnce),
		resume:  make(chan struct{}, 1),
		yielded: make(chan struct{}, 1),
	}
}

// mayRead has the connection's own goroutine wait for as long as callers read; false when the connection is closed.
func (c *connection) mayRead() bool {
	r := &c.reading
	r.mutex.Lock()
	isWanted := r.isWanted
	r.isWanted = false
	r.mutex.Unlock()
	if !isWanted {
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

// take has the caller read; false if another goroutine goes on with that.
func (c *connection) take() bool {
	r := &c.reading
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.by == readByOwn {
		// It is only worth it if the last call was not long ago.
		isBusy := time.Since(r.usedAt) < idleTime
		r.usedAt = time.Now()
		if !isBusy {
			return false
		}
		r.by, r.isWanted = readByCaller, true
		_ = c.socket.SetReadDeadline(past)
		r.mutex.Unlock()
		defer r.mutex.Lock()
		select {
		case <-r.yielded:
			return c.socket.SetReadDeadline(time.Time{}) == nil
		case <-c.ctx.Done():
			return false
		}
	}
	if r.by == readByCaller {
		return false
	}
	r.by = readByCaller
	return true
}

// giveBack ends that. Nobody reads until the next call, unless others wait, or that takes too long.
func (c *connection) giveBack() {
	r := &c.reading
	r.mutex.Lock()
	r.by = readByNobody
	r.usedAt = time.Now()
	if r.idle == nil {
		r.idle = time.AfterFunc(idleTime, c.isIdle)
	}
	r.mutex.Unlock()
	c.session.mutex.Lock()
	isAwaited := len(c.session.calls) > 0
	c.session.mutex.Unlock()
	if isAwaited {
		c.haveRead()
	}
}

func (c *connection) isIdle() {
	r := &c.reading
	r.mutex.Lock()
	left := idleTime - time.Since(r.usedAt)
	if r.by == readByNobody && left > 0 {
		r.idle.Reset(left)
		r.mutex.Unlock()
		return
	}
	r.idle = nil
	r.mutex.Unlock()
	c.haveRead()
}

// interrupt has a caller that reads look whether its call has ended.
func (c *connection) interrupt() {
	r := &c.reading
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.by == readByCaller {
		_ = c.socket.SetReadDeadline(past)
	}
}

// haveRead has the connection's own goroutine read, if nobody does.
func (c *connection) haveRead() {
	r := &c.reading
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.by == readByNobody {
		r.by = readByOwn
		r.resume <- struct{}{}
	}
}

// wait waits for the end of a call, or until the context is done. If nobody else waits for anything, it reads what comes on
// the connection.
func (p pending) wait(ctx context.Context) {
	c := p.alone
	if c == nil || !c.take() {
		return
	}
	if ctx.Done() != nil {
		defer context.AfterFunc(ctx, func() { _ = c.socket.SetReadDeadline(past) })()
	}
	for isOpen := true; isOpen && ctx.Err() == nil && len(p.done) == 0; {
		isOpen = c.read()
	}
	c.giveBack()
}
