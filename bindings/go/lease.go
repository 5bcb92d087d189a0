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

// Lease is one grant of a lock, from [Client.Lock] or a related call until it is unlocked or lost. By default it is
// renewed in the background. It is safe for concurrent use, and must not be copied.
//
// A lease can be lost while it is in use, for example if the server is unreachable for longer than the [TTL]. Do the work
// under [Lease.Context], which is cancelled then, and pass [Lease.Fence] to the resource to reject late writes.
//
// End every lease with [Lease.Unlock] or [Lease.Close]. If a forgotten lease is garbage-collected, its renewal stops, a
// warning names the lock, and the lock expires. See [Lease.Context] for what keeps a lease from being collected.
type Lease struct {
	_ noCopy
	*leaseState
	name string
	// values supplies the values of [Lease.Context]. It is the acquire's context without its cancellation.
	values context.Context
}

// leaseState is the part of a lease that its cleanup needs after the Lease was garbage-collected.
type leaseState struct {
	engine engine.Lease
	// client keeps the client alive. Collecting the client would release a lock on which the program may still rely.
	client *Client
	// mutex guards the fields below.
	mutex sync.Mutex
	// ctx backs [Lease.Context], but has no reference to the Lease. It is nil until the first call.
	ctx context.Context
	// contexts is set when the first context is derived, and never changes afterwards.
	contexts *leaseContexts
}

func newLease(ctx context.Context, client *Client, name string, granted engine.Lease) *Lease {
	held := &leaseState{engine: granted, client: client}
	lease := &Lease{leaseState: held, name: name, values: context.WithoutCancel(ctx)}
	runtime.AddCleanup(lease, func(held *leaseState) {
		held.engine.Forget()
		held.mutex.Lock()
		defer held.mutex.Unlock()
		if held.contexts != nil {
			held.contexts.end(fmt.Errorf("fencelock: the lease of lock %q was discarded without Unlock", name))
		}
	}, held)
	return lease
}

// String returns the lock's name and the fencing token, for logs.
func (l *Lease) String() string { return fmt.Sprintf("lease of %q with fence %d", l.name, l.Fence()) }

// Name returns the lock's name, without the client's [Prefix].
func (l *Lease) Name() string { return l.name }

// Fence returns the fencing token, which is larger than that of every earlier lease of this lock, and below 2^53. Pass
// it to the resource with each write, and have the resource reject a token that is smaller than one it has seen.
func (l *Lease) Fence() uint64 { return l.engine.Fence() }

// Slot returns this holder's slot of a lock with [Slots], counted from 0. No other holder has the same slot.
func (l *Lease) Slot() int {
	defer runtime.KeepAlive(l)
	return l.engine.Slot()
}

// Replicas returns how many replicas had the lock when it was granted; 0 without [MinReplicas].
func (l *Lease) Replicas() int {
	defer runtime.KeepAlive(l)
	return l.engine.Replicas()
}

// Waited returns the time that the acquire spent in the queue; 0 if its first attempt got the lock.
func (l *Lease) Waited() time.Duration {
	defer runtime.KeepAlive(l)
	return l.engine.Waited()
}

// Held reports whether the lease is held at this moment. It sends no request to the server.
func (l *Lease) Held() bool {
	defer runtime.KeepAlive(l)
	return l.engine.IsHeld()
}

// Err returns nil while the lease is held, [ErrLost] after a loss, and [ErrNotHeld] after Unlock. [Error.Loss] has the
// reason for a loss. Err sends no request, so it is cheap to call before each step of the protected work.
func (l *Lease) Err() error {
	defer runtime.KeepAlive(l)
	return publicError(l.engine.Check())
}

// Remaining returns how long the lease would last without another renewal; 0 if it is not held.
func (l *Lease) Remaining() time.Duration {
	defer runtime.KeepAlive(l)
	return l.engine.Remaining()
}

// Renew renews the lease now, for its full TTL. Background renewal is not affected. Renew fails with [ErrLost],
// [ErrNotHeld] or [ErrUnavailable]. After ErrUnavailable, the lease is still held until its deadline.
func (l *Lease) Renew(ctx context.Context) error {
	defer runtime.KeepAlive(l)
	return withContextCause(ctx, publicError(l.engine.Renew(ctx)))
}

// Unlock releases the lock, which the first waiter gets at once. ctx only limits the wait for the server's response, so
// the lock is released even if ctx is done.
//
// Unlock fails with [ErrLost] if the lease was lost, with [ErrNotHeld] if it was already unlocked, and with
// [ErrUnavailable] if the server did not confirm. After ErrUnavailable, the release is retried in the background.
func (l *Lease) Unlock(ctx context.Context) error {
	defer runtime.KeepAlive(l)
	return l.awaitRelease(ctx, l.engine.Release(ctx))
}

// Close releases the lock at the end of a scope, as in "defer lease.Close()". Unlike [Lease.Unlock], it does nothing for
// a lease that is already unlocked, and does not wait for the server's response if [ConfirmRelease] is off.
//
// Close fails with [ErrLost] if the lease was lost, and with [ErrUnavailable] if the server did not confirm in time.
func (l *Lease) Close() error { return l.leaveScope(context.Background()) }

// leaveScope is Close with a context that limits the wait for the server's response.
func (l *Lease) leaveScope(ctx context.Context) error {
	defer runtime.KeepAlive(l)
	err := l.awaitRelease(ctx, l.engine.Leave(ctx))
	if err != nil && errors.Is(err, ErrNotHeld) {
		return nil
	}
	return err
}

// awaitRelease cancels the contexts of a lease whose release has started, and waits for the server's response.
func (l *Lease) awaitRelease(ctx context.Context, awaitResponse func() error) error {
	l.cancelContexts()
	err := awaitResponse()
	if err == nil {
		return nil
	}
	if failure, isFailure := err.(*engine.Failure); isFailure && failure.ByContext {
		if lost := l.Err(); errors.Is(lost, ErrLost) {
			return withContextCause(ctx, lost)
		}
		return contextDoneError(ctx, fmt.Sprintf("lock %q: %s", l.name, failure.Message))
	}
	return withContextCause(ctx, publicError(err))
}

// cancelContexts cancels the lease's contexts, if any were created.
func (l *Lease) cancelContexts() {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.contexts != nil {
		l.engine.Unwatch()
		l.contexts.end(l.Err())
	}
}
