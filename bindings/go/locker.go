package fencelock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// lockerRetryDelay is how long a Locker pauses after a failed acquire before it retries.
const lockerRetryDelay = 250 * time.Millisecond

// checkedLeases is how many of a Locker's oldest leases each Unlock checks for a loss. Further ones report their loss
// themselves, so that an Unlock costs the same among any number of readers.
const checkedLeases = 64

// Locker adapts a lock to [sync.Locker], for code such as [sync.Cond]. [Client.Locker] creates it. It is safe for
// concurrent use.
//
// Its methods can't return an error, so prefer [Client.Lock] in new code. If the lease is lost, the goroutines of one
// Locker still exclude each other, but another client may get the lock. [Locker.Lease] shows a loss.
//
// A sync.Cond releases the lock while it waits, but Signal and Broadcast wake only goroutines in the same process.
type Locker struct {
	client  *Client
	name    string
	options []LockOption
	// isShared is true if several goroutines may hold the lock at a time: readers, or a lock with slots.
	isShared bool
	// local excludes this process's goroutines even after a loss, and gives them the memory ordering of a sync.Mutex.
	local *sync.RWMutex
	// mutex guards leases, which are ordered from oldest to newest.
	mutex  sync.Mutex
	leases []*Lease
	// mayHaveLost is true if a lease beyond the first checkedLeases may be lost.
	mayHaveLost *atomic.Bool
}

// Locker returns a [sync.Locker] for a lock, without acquiring it. Name and options are those of [Client.Lock].
func (c *Client) Locker(name string, options ...LockOption) *Locker {
	var lock engine.Lock
	applyLockOptions(&lock, options)
	isShared := lock.Option("shared").Number != 0 || lock.Option("slots").Number > 1
	return &Locker{
		client: c, name: name, options: slices.Clone(options), isShared: isShared,
		local: &sync.RWMutex{}, mayHaveLost: &atomic.Bool{},
	}
}

// RLocker returns a Locker for the readers of this lock, as [sync.RWMutex.RLocker] does. Each call returns a new Locker,
// so call Unlock on the one that was locked.
func (l *Locker) RLocker() *Locker {
	readers := l.client.Locker(l.name, append(slices.Clone(l.options), Shared(true))...)
	readers.local = l.local
	return readers
}

// Lock waits for the lock without limit, and never returns without it. During an outage it logs warnings, and keeps
// retrying. When the time of [WaitAtMost] is over, it joins the queue again.
//
// Lock panics with an [*Error] if trying again can't help, such as for ErrClosed, ErrDenied or ErrInvalidArgument.
func (l *Locker) Lock() {
	local := l.localLocker()
	local.Lock()
	lease, err := l.acquire()
	if err != nil {
		local.Unlock()
		panic(err)
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.leases = append(l.leases, lease)
	if len(l.leases) > checkedLeases {
		l.watch(lease)
	}
}

// watch makes the loss of a lease set mayHaveLost.
func (l *Locker) watch(lease *Lease) {
	// The engine keeps this function, which must not keep a discarded Locker's leases from being collected.
	mayHaveLost := l.mayHaveLost
	noteEnd := func(cause error) {
		if errors.Is(cause, ErrLost) {
			mayHaveLost.Store(true)
		}
	}
	lease.Context() // This starts the engine's watch.
	lease.contexts.add(noteEnd)
	noteEnd(lease.Err())
}

func (l *Locker) acquire() (*Lease, error) {
	for ; ; time.Sleep(lockerRetryDelay) {
		lease, err := l.client.Lock(context.Background(), l.name, l.options...)
		lockErr, ok := errors.AsType[*Error](err)
		if !ok || !lockErr.Retryable {
			return lease, err
		}
		if lockErr.Kind != ErrTimeout {
			logger().Warn("fencelock: a Locker could not acquire its lock, and tries again", "lock", withoutPassword(l.name), "error", err)
		}
	}
}

// Unlock releases the lock, on any goroutine. It also returns after a loss, which is logged as a warning. During an
// outage it returns after the [ResponseTimeout] at most, and the release goes on in the background.
//
// Unlock panics with ErrNotHeld if the Locker is not locked.
func (l *Locker) Unlock() {
	lease := l.takeLease()
	if lease == nil {
		message := fmt.Sprintf("lock %q: Unlock of a Locker that is not locked; call Lock first", l.name)
		panic(&Error{Kind: ErrNotHeld, Code: engine.NotHeld, Message: message, Lock: l.name})
	}
	defer l.localLocker().Unlock()
	// The error is ignored, as the engine logs a loss and an unconfirmed release.
	_ = lease.Close()
}

// takeLease removes and returns a lease; nil if there is none. Unlock can't identify its reader, so a lost lease is
// removed first, which leaves the held ones to the remaining readers.
func (l *Locker) takeLease() *Lease {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if len(l.leases) == 0 {
		return nil
	}
	index := 0
	if len(l.leases) > 1 {
		index = max(0, l.findLost())
	}
	lease := l.leases[index]
	// Move the older leases, of which there are usually none, rather than all newer ones.
	copy(l.leases[1:], l.leases[:index])
	l.leases[0] = nil
	l.leases = l.leases[1:]
	return lease
}

// findLost returns the index of a lease that is not held; -1 if there is none. The mutex must be locked.
func (l *Locker) findLost() int {
	isLost := func(lease *Lease) bool { return !lease.Held() }
	if !l.mayHaveLost.Swap(false) {
		return slices.IndexFunc(l.leases[:min(len(l.leases), checkedLeases)], isLost)
	}
	index := slices.IndexFunc(l.leases, isLost)
	if index >= 0 {
		l.mayHaveLost.Store(true)
	}
	return index
}

// Lease returns the lease between Lock and Unlock, for its [Lease.Fence], [Lease.Context] and [Lease.Err]; otherwise
// nil. With several holders, it is the oldest lease, which may be another goroutine's. Don't unlock it.
func (l *Locker) Lease() *Lease {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if len(l.leases) == 0 {
		return nil
	}
	return l.leases[0]
}

func (l *Locker) localLocker() sync.Locker {
	if l.isShared {
		return l.local.RLocker()
	}
	return l.local
}
