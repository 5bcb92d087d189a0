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
	// maxDelayCalls limits how often one Lock calls a DelayFunc.
	maxDelayCalls = 1000
	// maxWait caps the wait of a mutex with practically unlimited tries, so that the duration doesn't overflow.
	maxWait = 365 * 24 * time.Hour
	// minTimeout is the least time that the server gets to respond to a try, however short the expiry is.
	minTimeout = 50 * time.Millisecond
	// minCheckTimeout is the shortest timeout of [Mutex.checkKeys], which may have to open two connections.
	minCheckTimeout = 2 * time.Second
)

// Lock is [Mutex.LockContext] without a context.
func (m *Mutex) Lock() error { return m.LockContext(context.Background()) }

// LockContext acquires the lock, and waits in the queue for the time of [WithTries] if it is taken. It fails with
// *ErrTaken after that time, with ErrFailed if ctx is done first, and with *RedisError without a server.
func (m *Mutex) LockContext(ctx context.Context) error { return m.lock(orBackground(ctx), m.tries) }

// TryLock is [Mutex.TryLockContext] without a context.
func (m *Mutex) TryLock() error { return m.TryLockContext(context.Background()) }

// TryLockContext acquires the lock if it is free. It fails with *ErrTaken if not, and with *RedisError without an
// response in time.
func (m *Mutex) TryLockContext(ctx context.Context) error { return m.lock(orBackground(ctx), 1) }

func (m *Mutex) lock(ctx context.Context, tries int) error {
	var value *string
	if m.genValue != nil {
		chosen, err := m.genValue()
		if err != nil {
			return err
		}
		value = &chosen
	}
	switch {
	case tries < 1:
		return ErrFailed
	case tries == 1:
		return m.acquire(ctx, value, 1, 0)
	}
	var err error
	if m.delayFunc != nil {
		// A DelayFunc may log or count, so it is only called after a try that failed, as in redsync.
		err = m.acquire(ctx, value, 1, 0)
	}
	if m.delayFunc == nil || isRetryable(err) && ctx.Err() == nil {
		err = m.acquire(ctx, value, tries, m.totalDelay(tries))
	}
	if err != nil && ctx.Err() != nil {
		return ErrFailed
	}
	return err
}

// acquire acquires the lock with this value, or a random one for nil, and returns redsync's errors. It waits up to wait
// for a taken lock. An unresponsive server fails the call after the time that redsync would spend on that many tries.
func (m *Mutex) acquire(ctx context.Context, value *string, tries int, wait time.Duration) error {
	client, done, err := m.pool.Borrow()
	if err != nil {
		return err
	}
	defer done()
	timeouts := cappedDuration(float64(max(m.expiryFraction(m.timeoutFactor), minTimeout)) * float64(tries))
	limit := wait + timeouts
	unchecked := m.checkKeys(ctx, limit)
	// If the check of the keys has refused the go-redis client or timed out, the call fails. Any other failure is an
	// outage, which the acquire below waits out or reports. The check is then repeated after the grant.
	if errors.Is(unchecked, fencelock.ErrInvalidArgument) || errors.Is(unchecked, context.DeadlineExceeded) {
		return toRedsyncError(unchecked)
	}
	fixed := dropin.FixedExpiry(m.expiry, value).(fencelock.LockOption)
	ofDropIn := dropin.OfDropIn().(fencelock.LockOption)
	pace := dropin.PollInterval(wait / time.Duration(max(tries-1, 1))).(fencelock.LockOption)
	patience := dropin.AttemptTimeout(timeouts).(fencelock.LockOption)
	began := time.Now()
	lease, err := client.Lock(ctx, m.name, fixed, ofDropIn, pace, patience, fencelock.WaitAtMost(wait))
	switch {
	// As in redsync, a try that has used its time up matches the error of a context.
	case errors.Is(err, fencelock.ErrUnavailable) && ctx.Err() == nil && time.Since(began) >= timeouts-timeouts/100:
		return toRedsyncError(fmt.Errorf("%w (%w, by WithTimeoutFactor)", err, context.DeadlineExceeded))
	case errors.Is(err, fencelock.ErrTimeout) && ctx.Err() == nil:
		return takenError()
	case err != nil:
		return toRedsyncError(err)
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if unchecked != nil {
		if err := m.checkKeys(ctx, limit); err != nil {
			// The error is ignored, as the engine retries an unconfirmed release.
			_ = lease.Unlock(limited)
			return toRedsyncError(err)
		}
	}
	now := time.Now()
	held := &grant{fence: lease.Fence(), until: m.until(now, lease.Remaining())}
	if !held.until.After(now) {
		// The error is ignored, as the engine retries an unconfirmed release.
		_ = lease.Unlock(limited)
		return ErrFailed
	}
	if value == nil {
		held.value = dropin.OwnerToken(lease)
	} else {
		held.value = *value
	}
	dropin.Abandon(lease)
	m.latest.Store(held)
	return nil
}

// checkKeys makes sure that the program's go-redis client and the pool's fencelock client see the same keys. If it gets
// no answer within limit, or minCheckTimeout if that is longer, the error also matches context.DeadlineExceeded.
func (m *Mutex) checkKeys(ctx context.Context, limit time.Duration) error {
	if m.pool.CheckKeys == nil {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, max(limit, minCheckTimeout))
	defer cancel()
	err := m.pool.CheckKeys(limited, m.name)
	if err != nil && limited.Err() != nil {
		return fmt.Errorf("%w (%w)", err, limited.Err())
	}
	return err
}

// totalDelay returns the sum of the delays that redsync would make between this many tries.
func (m *Mutex) totalDelay(tries int) time.Duration {
	sum, delay, counted := 0.0, max(m.delay, 0), 1
	for ; m.delayFunc != nil && counted < min(tries, maxDelayCalls+1); counted++ {
		delay = max(m.delayFunc(counted), 0)
		sum += float64(delay)
	}
	sum += float64(delay) * float64(tries-counted)
	return cappedDuration(sum)
}

func cappedDuration(nanos float64) time.Duration {
	return time.Duration(math.Min(nanos, float64(maxWait)))
}
