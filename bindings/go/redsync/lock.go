package redsync

import (
	"context"
	"errors"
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
	// longestWait stands for the limit of a mutex that has endless tries.
	longestWait = 365 * 24 * time.Hour
)

// Lock is [Mutex.LockContext] without a context.
func (m *Mutex) Lock() error { return m.LockContext(context.Background()) }

// LockContext acquires the lock, and waits in the queue for the time of [WithTries]. It fails with *ErrTaken after that
// time, with ErrFailed if ctx is done first, and with *RedisError without a server.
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
	// A DelayFunc may log or count, so it is only called after a try that failed.
	if tries == 1 || m.delayFunc != nil {
		err := m.acquire(ctx, 0)
		if tries == 1 || err == nil || errors.Is(err, fencelock.ErrInvalidArgument) {
			return err
		}
	}
	err := m.acquire(ctx, m.waitOf(tries))
	// The engine's limit may end a moment before the context that it is made of.
	if deadline, has := ctx.Deadline(); err != nil && has && time.Until(deadline) < 2*time.Millisecond {
		<-ctx.Done()
	}
	if err != nil && ctx.Err() != nil {
		return ErrFailed
	}
	return err
}

// acquire waits so long at most, and returns redsync's errors.
func (m *Mutex) acquire(ctx context.Context, wait time.Duration) error {
	lease, err := m.ask(ctx, wait)
	if err != nil {
		return failed(err)
	}
	if lease == nil {
		return taken()
	}
	now, remaining := time.Now(), lease.Remaining()
	valid := remaining - m.share(m.driftFactor-engineDrift)
	if valid <= 0 {
		_ = lease.Unlock(ctx)
		return ErrFailed
	}
	m.latest.Store(hold(lease, remaining, now.Add(valid)))
	return nil
}

// ask returns no lease and no error if another client holds the lock.
func (m *Mutex) ask(ctx context.Context, wait time.Duration) (*fencelock.Lease, error) {
	ttl, noRenewal := fencelock.TTL(m.expiry), fencelock.Renew(false)
	if wait == 0 {
		// A short expiry must not end the context before the call.
		ctx, cancel := context.WithTimeout(ctx, max(m.share(m.timeoutFactor), 50*time.Millisecond))
		defer cancel()
		lease, _, err := m.pool.Client.TryLock(ctx, m.name, ttl, noRenewal)
		return lease, err
	}
	lease, err := m.pool.Client.Lock(ctx, m.name, ttl, noRenewal, fencelock.WaitAtMost(wait))
	if errors.Is(err, fencelock.ErrTimeout) {
		return nil, nil
	}
	return lease, err
}

// waitOf is the sum of the delays between so many tries. A wait of a few ms would end before the server can answer, so
// it is a single try.
func (m *Mutex) waitOf(tries int) time.Duration {
	sum, delay, counted := 0.0, max(m.delay, 0), 1
	for ; m.delayFunc != nil && counted < min(tries, mostDelays+1); counted++ {
		delay = max(m.delayFunc(counted), 0)
		sum += float64(delay)
	}
	sum += float64(delay) * float64(tries-counted)
	if sum < float64(10*time.Millisecond) {
		return 0
	}
	return time.Duration(math.Min(sum, float64(longestWait)))
}
