package fencelock

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// Lease is a lock that is held, from its grant until it is unlocked or lost. It is renewed in the background. Any
// number of goroutines may use it.
//
// Unlock every lease. If the garbage collector finds a forgotten one, its renewal stops, a warning names the lock, and
// the lease expires. [Lease.Context] says when a lease is not collected.
type Lease struct {
	_ noCopy
	*holding
	name string
	// The context whose values the lease's context has.
	values context.Context
}

// holding is the part of a lease that its clean-up needs after the collection.
type holding struct {
	engine engine.Lease
	// A client that was collected first would release the lock, on which the program may still rely.
	client *Client
	// Guards the fields below.
	mutex sync.Mutex
	// The context of [Lease.Context], without its reference to the lease; nil until it is needed.
	ctx context.Context
	// Set with the first context, and never changed.
	contexts *leaseContexts
}

func newLease(ctx context.Context, client *Client, name string, granted engine.Lease) *Lease {
	held := &holding{engine: granted, client: client}
	lease := &Lease{holding: held, name: name, values: context.WithoutCancel(ctx)}
	runtime.AddCleanup(lease, func(held *holding) {
		held.engine.Forget()
		held.mutex.Lock()
		defer held.mutex.Unlock()
		if held.contexts != nil {
			held.contexts.end(fmt.Errorf("fencelock: the lease of lock %q was discarded without Unlock", name))
		}
	}, held)
	return lease
}

// String names the lock and the fencing token.
func (l *Lease) String() string { return fmt.Sprintf("lease of %q with fence %d", l.name, l.Fence()) }

// Name is the lock's name, without the client's prefix.
func (l *Lease) Name() string { return l.name }

// Fence is the fencing token: larger than that of every earlier lease of this lock, and below 2^53. Pass it to the
// resource, and have the resource reject smaller ones.
func (l *Lease) Fence() uint64 { return l.engine.Fence() }

// Slot is this holder's slot, from 0 on. No other holder has the same slot.
func (l *Lease) Slot() int {
	defer runtime.KeepAlive(l)
	return l.engine.Slot()
}

// Replicas is how many replicas had the lock when it was granted; 0 without MinReplicas.
func (l *Lease) Replicas() int {
	defer runtime.KeepAlive(l)
	return l.engine.Replicas()
}

// Waited is the time that the acquire spent in the queue; 0 if its first attempt got the lock.
func (l *Lease) Waited() time.Duration {
	defer runtime.KeepAlive(l)
	return l.engine.Waited()
}

// Held says whether the lock is held at this moment. It needs no round trip.
func (l *Lease) Held() bool {
	defer runtime.KeepAlive(l)
	return l.engine.IsHeld()
}

// Err is nil while the lock is held. Otherwise it is ErrLost with the reason, or ErrNotHeld after Unlock. Call it
// before each step of the protected work.
func (l *Lease) Err() error {
	defer runtime.KeepAlive(l)
	return shown(l.engine.Check())
}

// Remaining is how long the lease lasts without renewal; 0 if it is not held.
func (l *Lease) Remaining() time.Duration {
	defer runtime.KeepAlive(l)
	return l.engine.Remaining()
}

// Renew renews the lease now, for its full TTL. Background renewal goes on as before. Renew fails with ErrLost,
// ErrNotHeld or ErrUnavailable. After ErrUnavailable, the lease is still held until its deadline.
func (l *Lease) Renew(ctx context.Context) error {
	defer runtime.KeepAlive(l)
	return because(ctx, shown(l.engine.Renew(ctx)))
}

// Unlock releases the lock. The first waiter gets it at once. Unlock also releases if ctx is done, as ctx only limits
// the wait for the server's answer.
//
// Unlock fails with ErrLost if the lease was lost before, with ErrNotHeld if it was unlocked before, and with
// ErrUnavailable if the server did not confirm. After ErrUnavailable, the release is repeated in the background.
func (l *Lease) Unlock(ctx context.Context) error {
	defer runtime.KeepAlive(l)
	return l.released(ctx, l.engine.Release(ctx))
}

// Close ends the lease's scope, as in `defer lease.Close()`. It is Unlock without a context, and does not wait for the
// server's answer if [ConfirmRelease] is off. After Unlock or Close it does nothing.
//
// Close fails with ErrLost if the lease was lost, and with ErrUnavailable if it has waited for the server in vain.
func (l *Lease) Close() error { return l.leave(context.Background()) }

// leave is Close with a context that limits the wait for the server's answer.
func (l *Lease) leave(ctx context.Context) error {
	defer runtime.KeepAlive(l)
	err := l.released(ctx, l.engine.Leave(ctx))
	if err != nil && errors.Is(err, ErrNotHeld) {
		return nil
	}
	return err
}

// released ends a lease whose release has begun, and waits for the answer.
func (l *Lease) released(ctx context.Context, answer func() error) error {
	l.end()
	err := answer()
	if err == nil {
		return nil
	}
	if failure, isOurs := err.(*engine.Failure); isOurs && failure.ByContext {
		if lost := l.Err(); errors.Is(lost, ErrLost) {
			return because(ctx, lost)
		}
		return gaveUp(ctx, fmt.Sprintf("lock %q: %s", l.name, failure.Message))
	}
	return because(ctx, shown(err))
}

// end cancels the lease's contexts, if it has any.
func (l *Lease) end() {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.contexts != nil {
		l.engine.Unwatch()
		l.contexts.end(l.Err())
	}
}
