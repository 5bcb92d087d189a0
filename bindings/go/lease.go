package fencelock

import (
	"context"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// Lease is one grant of a lock, from [Client.Lock] or a related call until it is unlocked or lost. By default it is
// renewed in the background. It is safe for concurrent use, and must not be copied.
//
// A lease can be lost while it is in use, for example if the server is unreachable for longer than the [TTL]. Do the work
// under [Lease.Context], which is cancelled then, and pass [Lease.Fence] to the resource to reject late writes.
//
// End every lease with [Lease.Unlock] or [Lease.Close]. If a forgotten lease is garbage-collected, a warning names the
// lock, and the lease is renewed until its client closes. But the lease of a waiting [Client.Lock] is left to expire once
// its own client waits for that lock.
type Lease struct {
	_ noCopy
	holding
	engine engine.Lease
	// acquiredSet is the state of the [Leases] that LockAll or a related call has returned. Only the first lease of that
	// slice has it.
	acquiredSet *leaseSet
	// lastSet caches the state of the latest [Leases] that the program has built itself, with this lease as its first.
	lastSet atomic.Pointer[leaseSet]
}

func newLease(ctx context.Context, client *Client, lock *engine.Lock, granted engine.Lease) *Lease {
	renew := lock.Option("renew")
	state := &holdingState{handle: granted, client: client, isRenewed: renew.Name == "" || renew.Number != 0}
	lease := &Lease{holdingState: state, name: lock.Name, values: context.WithoutCancel(ctx), engine: granted}
	lease.forgetWhenCollected()
	return lease
}

// String returns the lock's name and the fencing token, for logs.
func (l *Lease) String() string {
	return fmt.Sprintf("lease of %q with fence %d", withoutPassword(l.name), l.Fence())
}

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
func (l *Lease) Held() bool { return l.isHeld() }

// Err returns nil while the lease is held, [ErrLost] after a loss, and [ErrNotHeld] after Unlock. [Error.Loss] has the
// reason for a loss. Err sends no request, so it is cheap to call before each step of the protected work.
func (l *Lease) Err() error { return l.check() }

// Remaining returns how long the lease would last without another renewal; 0 if it is not held.
func (l *Lease) Remaining() time.Duration { return l.remaining() }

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
func (l *Lease) Unlock(ctx context.Context) error { return l.unlock(ctx) }

// Close releases the lock at the end of a scope, as in "defer lease.Close()". Unlike [Lease.Unlock], it does nothing for
// a lease that is already unlocked, and does not wait for the server's response if [ConfirmRelease] is off.
//
// Close fails with [ErrLost] if the lease was lost, and with [ErrUnavailable] if the server did not confirm in time.
func (l *Lease) Close() error { return l.leaveScope(context.Background()) }
