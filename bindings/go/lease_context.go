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

// Context returns a context that is cancelled when the lease is unlocked or lost. After a loss, it is cancelled before
// another client can get the lock. [context.Cause] returns [ErrNotHeld] or [ErrLost]. The context has the values of the
// acquire's context, but not its deadline, which only limits the wait for the lock.
//
// Its Err and Done methods read the clock, so they are correct even if the program is too busy to run a timer.
//
// The context keeps the lease from being garbage-collected. Once Done has been called, which deriving a context also
// does, the lease is not collected before it is unlocked or lost, because a goroutine may hold nothing except that channel.
func (l *Lease) Context() context.Context { return l.context() }

func (h *holding) context() context.Context {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if h.ctx == nil {
		h.ctx, _ = h.derive(h.values)
	}
	return leaseContext{h.ctx, h}
}

// contextWithin returns a context that ends with parent and with the lease.
func (h *holding) contextWithin(parent context.Context) (context.Context, context.CancelCauseFunc) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	ctx, cancel := h.derive(parent)
	return leaseContext{ctx, h}, cancel
}

// derive makes a context that the end of the lease cancels. The lease's mutex must be locked.
func (h *holding) derive(parent context.Context) (context.Context, context.CancelCauseFunc) {
	defer runtime.KeepAlive(h)
	if h.contexts == nil {
		contexts := newLeaseContexts(h)
		h.contexts = contexts
		h.handle.Watch(func(loss error) { contexts.end(publicError(loss)) })
	}
	ctx, cancel := context.WithCancelCause(parent)
	h.contexts.add(cancel)
	// The engine doesn't report a loss that came before the watch.
	h.refreshExpiry()
	return ctx, cancel
}

// refreshExpiry reads the lease's remaining time from the engine, and cancels the lease's contexts if it has ended.
func (h *holding) refreshExpiry() {
	queriedAt := time.Now()
	remaining := h.remaining()
	if remaining == 0 {
		if err := h.check(); err != nil {
			h.contexts.end(err)
			return
		}
	}
	h.contexts.setExpiry(queriedAt.Add(remaining))
}

// leaseContext is a context that ends with a lease or a set, and keeps it from being collected.
type leaseContext struct {
	context.Context
	lease *holding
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

// leaseContexts cancels the contexts of one lease or set when that expires. The engine's loss notification is not enough:
// in a busy program, the goroutine that delivers it may not run for seconds.
type leaseContexts struct {
	// expiry is the earliest time at which the lease can expire. It is atomic, as a preempted goroutine might hold a mutex.
	expiry atomic.Pointer[time.Time]
	// pinned keeps the lease alive once a Done channel is in use: the lease's cleanup, a GC root, refers to this struct.
	pinned atomic.Pointer[holding]
	// mutex guards the fields below. It is never held during a call of the engine or of a context.
	mutex   sync.Mutex
	timer   *engine.Alarm
	cancels []context.CancelCauseFunc
	// cause is why the lease has ended; nil while it is held.
	cause error
}

func newLeaseContexts(lease *holding) *leaseContexts {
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

func (c *leaseContexts) pin(lease *holding) {
	if c.pinned.Load() != nil {
		return
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.cause == nil {
		c.pinned.Store(lease)
	}
}

// end cancels all contexts, with the cause of the first call. Later calls cancel them too, as the first caller may be
// preempted before it is done.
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
