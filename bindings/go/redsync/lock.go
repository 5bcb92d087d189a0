package redsync

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
)

const (
	// engineDrift is the share of the TTL by which a lease ends early for its holder.
	engineDrift = 0.01
	// mostDelays is how often a DelayFunc is called for one Lock.
	mostDelays = 1000
	// queuedTTL is the longest TTL of a grant to a waiter. A waiter that is stopped or cut off is granted the lock too,
	// and must not keep it for a long expiry.
	queuedTTL = 10 * time.Second
	// shortestWait is the least time for which it is worth joining the queue.
	shortestWait = 10 * time.Millisecond
	// longestWait stands for the limit of a mutex that has endless tries.
	longestWait = 365 * 24 * time.Hour
)

// Lock is [Mutex.LockContext] without a context.
func (m *Mutex) Lock() error { return m.LockContext(context.Background()) }

// LockContext acquires the lock, and waits in the queue for the time of [WithTries] if it is taken. It fails with
// *ErrTaken after that time, with ErrFailed if ctx is done first, and with *RedisError without a server.
func (m *Mutex) LockContext(ctx context.Context) error { return m.lock(orBackground(ctx), m.tries) }

// TryLock is [Mutex.TryLockContext] without a context.
func (m *Mutex) TryLock() error { return m.TryLockContext(context.Background()) }

// TryLockContext acquires the lock if it is free. It fails with *ErrTaken if not, and with *RedisError without an
// answer in time.
func (m *Mutex) TryLockContext(ctx context.Context) error { return m.lock(orBackground(ctx), 1) }

func (m *Mutex) lock(ctx context.Context, tries int) error {
	switch {
	case m.pool.Err != nil:
		return m.pool.Err
	case m.choosesValue:
		return dropin.Invalid("fencelock chooses the value of a lock itself; leave WithGenValueFunc out")
	case tries < 1:
		return ErrFailed
	}
	begun := time.Now()
	err := m.attempt(ctx, tries)
	if tries == 1 {
		return err
	}
	if mayPass(err) && ctx.Err() == nil {
		// A DelayFunc may log or count, so it is only called after a try that failed.
		if left := m.waitOf(tries) - time.Since(begun); left >= shortestWait {
			err = m.queue(ctx, left, isTaken(err))
		}
	}
	if err != nil && ctx.Err() != nil {
		return ErrFailed
	}
	return err
}

// attempt acquires a free lock, and returns redsync's errors. The delays don't limit it, as they are for a lock that is
// taken. The server has as long for its answer as it would have for so many tries of redsync.
func (m *Mutex) attempt(ctx context.Context, tries int) error {
	// A short expiry must not end the context before the call.
	patience := float64(max(m.share(m.timeoutFactor), 50*time.Millisecond)) * float64(tries)
	limited, cancel := context.WithTimeout(ctx, time.Duration(math.Min(patience, float64(longestWait))))
	defer cancel()
	lease, acquired, err := m.pool.Client.TryLock(limited, m.name, fencelock.TTL(m.expiry), fencelock.Renew(false))
	switch {
	case errors.Is(err, fencelock.ErrTimeout) && ctx.Err() == nil:
		return failed(fmt.Errorf("%w (the deadline is that of WithTimeoutFactor)", err))
	case err != nil:
		return failed(err)
	case !acquired:
		return taken()
	}
	return m.keep(ctx, m.hold(lease))
}

// queue waits for the lock so long at most, and returns redsync's errors.
func (m *Mutex) queue(ctx context.Context, wait time.Duration, hasAnswered bool) error {
	ttl := min(m.expiry, queuedTTL)
	lease, err := m.pool.Client.Lock(ctx, m.name, fencelock.TTL(ttl), fencelock.Renew(false), fencelock.WaitAtMost(wait))
	switch {
	case errors.Is(err, fencelock.ErrTimeout):
		return taken()
	case errors.Is(err, fencelock.ErrUnavailable) && hasAnswered && ctx.Err() == nil:
		// The wait may have been shorter than a round trip. A last try tells that from an outage.
		return m.attempt(ctx, 1)
	case err != nil:
		return failed(err)
	}
	held := m.hold(lease)
	if ttl < m.expiry {
		begun := time.Now()
		if err := m.renew(ctx, held); err != nil {
			m.giveBack(ctx, held)
			return err
		}
		held.until = m.untilFrom(begun)
	}
	return m.keep(ctx, held)
}

// keep makes a lock that of the mutex, unless its answer came too late to be of use.
func (m *Mutex) keep(ctx context.Context, held *holding) error {
	if time.Until(held.until) <= 0 {
		m.giveBack(ctx, held)
		return ErrFailed
	}
	m.latest.Store(held)
	return nil
}

// giveBack releases a lock that the caller doesn't get. The caller need not wait for a server that may be down.
func (m *Mutex) giveBack(ctx context.Context, held *holding) {
	go func() { _, _ = m.release(context.WithoutCancel(ctx), held) }()
}

// waitOf is the sum of the delays between so many tries.
func (m *Mutex) waitOf(tries int) time.Duration {
	sum, delay, counted := 0.0, max(m.delay, 0), 1
	for ; m.delayFunc != nil && counted < min(tries, mostDelays+1); counted++ {
		delay = max(m.delayFunc(counted), 0)
		sum += float64(delay)
	}
	sum += float64(delay) * float64(tries-counted)
	return time.Duration(math.Min(sum, float64(longestWait)))
}
