package fencelock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// lockerPause is the time between a failed acquire of a Locker and the next one.
const lockerPause = 250 * time.Millisecond

// Locker is a lock as a [sync.Locker], for code that takes one, such as [sync.Cond]. [Client.Locker] makes it. Any
// number of goroutines may use it.
//
// Its methods can't return an error, so prefer [Client.Lock] in new code. If the lease is lost, the goroutines of one
// Locker still exclude each other, but another client may get the lock. [Locker.Lease] shows a loss.
type Locker struct {
	client  *Client
	name    string
	options []LockOption
	// Whether several goroutines may hold the lock at a time.
	isShared bool
	// It keeps goroutines apart after a loss, and orders their memory as a sync.Mutex does.
	local *sync.RWMutex
	// Guards the leases, of which the oldest is first.
	mutex  sync.Mutex
	leases []*Lease
}

// Locker describes a lock as a [sync.Locker]. Name and options are those of [Client.Lock].
func (c *Client) Locker(name string, options ...LockOption) *Locker {
	var lock engine.Lock
	describe(&lock, options)
	isShared := lock.Shared != nil && *lock.Shared || lock.Slots != nil && *lock.Slots > 1
	return &Locker{client: c, name: name, options: slices.Clone(options), isShared: isShared, local: &sync.RWMutex{}}
}

// RLocker returns a Locker for the readers of this lock, as [sync.RWMutex.RLocker] does. Lock and unlock the same one.
func (l *Locker) RLocker() *Locker {
	readers := l.client.Locker(l.name, append(slices.Clone(l.options), Shared(true))...)
	readers.local = l.local
	return readers
}

// Lock waits for the lock without limit, and never returns without it. During an outage it logs warnings, and goes on
// trying. After the time of [WaitAtMost], it only joins the queue again.
//
// Lock panics with an [*Error] if trying again can't help, such as for ErrClosed, ErrDenied or ErrInvalidArgument.
func (l *Locker) Lock() {
	local := l.inProcess()
	local.Lock()
	lease, err := l.acquire()
	if err != nil {
		local.Unlock()
		panic(err)
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.leases = append(l.leases, lease)
}

func (l *Locker) acquire() (*Lease, error) {
	for ; ; time.Sleep(lockerPause) {
		lease, err := l.client.Lock(context.Background(), l.name, l.options...)
		var ours *Error
		if !errors.As(err, &ours) || !ours.Retryable {
			return lease, err
		}
		if ours.Kind != ErrTimeout {
			logger().Warn("fencelock: a Locker could not acquire its lock, and tries again", "lock", l.name, "error", err)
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
	defer l.inProcess().Unlock()
	// The engine has logged a loss.
	if err := lease.Close(); err != nil && !errors.Is(err, ErrLost) {
		logger().Warn("fencelock: the release of a Locker was not confirmed", "lock", l.name, "error", err)
	}
}

// takeLease removes a lease; nil if there is none. Unlock can't tell readers apart, so a lost lease goes first: the
// remaining readers then keep one that is held.
func (l *Locker) takeLease() *Lease {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if len(l.leases) == 0 {
		return nil
	}
	index := 0
	if len(l.leases) > 1 {
		index = max(0, slices.IndexFunc(l.leases, func(lease *Lease) bool { return !lease.Held() }))
	}
	lease := l.leases[index]
	l.leases = slices.Delete(l.leases, index, index+1)
	return lease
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

func (l *Locker) inProcess() sync.Locker {
	if l.isShared {
		return l.local.RLocker()
	}
	return l.local
}
