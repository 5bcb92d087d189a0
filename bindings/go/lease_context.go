package fencelock

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// Context is cancelled when the lease is lost, before another client can get the lock, and when it is unlocked.
// context.Cause says which. It has the values of the context that the lock was acquired with, but not its time limit,
// which is only for the wait.
//
// Its Err and Done methods look at the clock, so they are right even if the program is too busy to run a timer.
//
// The context keeps the lease from being collected. After a call of its Done method, which deriving a context also
// makes, the lease is renewed until it is unlocked or lost: a goroutine may be waiting only for that channel.
func (l *Lease) Context() context.Context {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.ctx == nil {
		l.ctx, _ = l.derive(l.values)
	}
	return leaseContext{l.ctx, l}
}

// contextWithin returns a context that ends with parent and with the lease.
func (l *Lease) contextWithin(parent context.Context) (context.Context, context.CancelCauseFunc) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	ctx, cancel := l.derive(parent)
	return leaseContext{ctx, l}, cancel
}

// derive makes a context that the end of the lease cancels. The lease's mutex must be locked.
func (l *Lease) derive(parent context.Context) (context.Context, context.CancelCauseFunc) {
	defer runtime.KeepAlive(l)
	if l.contexts == nil {
		contexts := newLeaseContexts(l)
		l.contexts = contexts
		l.engine.Watch(func(loss error) { contexts.end(shown(loss)) })
	}
	ctx, cancel := context.WithCancelCause(parent)
	l.contexts.add(cancel)
	// The engine doesn't report a loss that came before the watch.
	l.refreshExpiry()
	return ctx, cancel
}

// refreshExpiry asks the engine how long the lease lasts, and cancels its contexts if it has ended.
func (l *Lease) refreshExpiry() {
	asked := time.Now()
	remaining := l.Remaining()
	if remaining == 0 {
		if err := l.Err(); err != nil {
			l.contexts.end(err)
			return
		}
	}
	l.contexts.setExpiry(asked.Add(remaining))
}

// leaseContext is a context that ends with a lease, and keeps the lease from being collected.
type leaseContext struct {
	context.Context
	lease *Lease
}

func (c leaseContext) Err() error {
	if c.Context.Err() == nil && c.lease.contexts.mayHaveExpired() {
		c.lease.refreshExpiry()
	}
	return c.Context.Err()
}

func (c leaseContext) Done() <-chan struct{} {
	if c.Err() == nil {
		c.lease.contexts.pin(c.lease)
	}
	return c.Context.Done()
}

// leaseContexts cancels the contexts of one lease. The engine's notice of a loss is not enough for that: in a busy
// program, the goroutine that brings it may not run for seconds.
type leaseContexts struct {
	// The lease lasts until then at least. Reading it takes no lock, which a preempted goroutine might hold.
	expiry atomic.Pointer[time.Time]
	// The lease, once a Done channel is in use. The lease's clean-up refers to this, so the lease is not collected.
	pinned atomic.Pointer[Lease]
	// Guards the fields below. It is never held during a call of the engine or of a context.
	mutex   sync.Mutex
	timer   *engine.Alarm
	cancels []context.CancelCauseFunc
	// Why the lease has ended; nil before.
	cause error
}

func newLeaseContexts(lease *Lease) *leaseContexts {
	unpinned := weak.Make(lease)
	return &leaseContexts{timer: engine.NewAlarm(func() {
		if lease := unpinned.Value(); lease != nil {
			lease.refreshExpiry()
		}
	})}
}

func (c *leaseContexts) add(cancel context.CancelCauseFunc) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.cancels = append(c.cancels, cancel)
}

func (c *leaseContexts) setExpiry(expiry time.Time) {
	c.expiry.Store(&expiry)
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.cause == nil {
		c.timer.Reset(max(time.Until(expiry), time.Millisecond))
	}
}

func (c *leaseContexts) mayHaveExpired() bool {
	expiry := c.expiry.Load()
	return expiry == nil || engine.IsPast(*expiry)
}

func (c *leaseContexts) pin(lease *Lease) {
	if c.pinned.Load() != nil {
		return
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.cause == nil {
		c.pinned.Store(lease)
	}
}

// end cancels all contexts with the first cause. Every caller does that itself, as an earlier one may be preempted.
func (c *leaseContexts) end(cause error) {
	c.mutex.Lock()
	if c.cause == nil {
		c.cause = cause
	}
	cause, cancels := c.cause, c.cancels
	c.timer.Stop()
	c.pinned.Store(nil)
	c.mutex.Unlock()
	for _, cancel := range cancels {
		cancel(cause)
	}
}
