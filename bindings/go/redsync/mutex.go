package redsync

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/redsync/internal/pool"
)

const (
	// defaultDrift is the fraction of an expiry that the engine subtracts for the drift of the server's clock.
	defaultDrift = 0.01
	// precision is the time that the engine subtracts from an expiry besides the drift, as Redis rounds an expiry.
	precision = 2 * time.Millisecond
)

// Mutex is a lock that expires unless it is extended. [Redsync.NewMutex] makes it.
type Mutex struct {
	pool          *pool.Pool
	name          string
	expiry, delay time.Duration
	tries         int
	delayFunc     DelayFunc
	genValue      func() (string, error)
	// extraDrift is the part of WithDriftFactor above defaultDrift. The mutex subtracts only this part from an expiry, as
	// the engine has already subtracted defaultDrift.
	extraDrift    float64
	timeoutFactor float64
	locksOnExtend bool
	latest        atomic.Pointer[grant]
}

// grant describes a mutex's latest successful Lock or Extend. It is immutable, as goroutines may share a mutex.
type grant struct {
	value string
	// fence and until are zero for a value from WithValue.
	fence uint64
	until time.Time
}

// Name is the lock's key.
func (m *Mutex) Name() string { return m.name }

// Value is the value of the key after the latest Lock, or that of [WithValue]; otherwise empty. It is a secret: a
// client that has it can release the lock.
func (m *Mutex) Value() string { return m.latestGrant().value }

// Until is the time until which the latest Lock or Extend is valid; zero before the first.
func (m *Mutex) Until() time.Time { return m.latestGrant().until }

// Fence is the fencing token of the latest Lock, as [fencelock.Lease.Fence]; 0 before the first.
func (m *Mutex) Fence() uint64 { return m.latestGrant().fence }

// Unlock is [Mutex.UnlockContext] without a context.
func (m *Mutex) Unlock() (bool, error) { return m.UnlockContext(context.Background()) }

// UnlockContext releases the lock, and returns whether the mutex held it. It fails with ErrLockAlreadyExpired if the
// lock is free, with *ErrTaken if another client holds it, and with *RedisError if an outage lasts for the client's
// response timeout.
func (m *Mutex) UnlockContext(ctx context.Context) (bool, error) {
	ctx = orBackground(ctx)
	_, err := m.actOnToken(ctx, m.Value(), engine.TokenRelease)
	if isTaken(err) && m.isFree(ctx) {
		return false, ErrLockAlreadyExpired
	}
	return err == nil, err
}

// isFree reports whether the server shows no holder. The result only selects which error Unlock returns.
func (m *Mutex) isFree(ctx context.Context) bool {
	client, done, err := m.pool.Borrow()
	if err != nil {
		return false
	}
	defer done()
	seen, err := client.Inspect(ctx, m.name)
	return err == nil && len(seen.Holders) == 0
}

// Extend is [Mutex.ExtendContext] without a context.
func (m *Mutex) Extend() (bool, error) { return m.ExtendContext(context.Background()) }

// ExtendContext resets the lock's expiry, and reports whether it did. It fails with *ErrTaken if the mutex doesn't hold
// the lock, with ErrExtendFailed if the response took the whole expiry, and with *RedisError without a response. Only on
// Redis can this shorten a lock. A shorter expiry lowers [Mutex.Until] even if the call fails.
func (m *Mutex) ExtendContext(ctx context.Context) (bool, error) {
	ctx, begun := orBackground(ctx), time.Now()
	held := m.limitUntil(m.until(begun, m.expiry-m.expiryFraction(defaultDrift)-precision))
	remaining, err := m.actOnToken(ctx, held.value, engine.TokenSet)
	if m.locksOnExtend && isTaken(err) {
		err = m.acquire(ctx, reusableValue(held.value), 1, 0)
		return err == nil, err
	}
	if err != nil {
		return false, err
	}
	until := m.until(begun, remaining)
	if time.Until(until) <= 0 {
		return false, ErrExtendFailed
	}
	m.latest.CompareAndSwap(held, &grant{value: held.value, fence: held.fence, until: until})
	return true, nil
}

// limitUntil lowers Until to limit, and returns the latest grant. Extend calls it before its request, as the server may
// apply a shorter expiry even if its response is lost.
func (m *Mutex) limitUntil(limit time.Time) *grant {
	for {
		held := m.latestGrant()
		if !held.until.After(limit) {
			return held
		}
		if lowered := (&grant{value: held.value, fence: held.fence, until: limit}); m.latest.CompareAndSwap(held, lowered) {
			return lowered
		}
	}
}

// reusableValue returns the value for acquiring the lock again; nil for a value that fencelock generated, as such a
// value is valid for one acquire only.
func reusableValue(value string) *string {
	if value == "" || strings.HasPrefix(value, "fl1-") {
		return nil
	}
	return &value
}

// Valid is [Mutex.ValidContext] without a context.
func (m *Mutex) Valid() (bool, error) { return m.ValidContext(context.Background()) }

// ValidContext queries the server for whether the mutex holds the lock. It fails with *ErrTaken if not, and with
// *RedisError without a response.
func (m *Mutex) ValidContext(ctx context.Context) (bool, error) {
	value := m.Value()
	if value == "" {
		return false, takenError()
	}
	_, err := m.actOnToken(orBackground(ctx), value, engine.TokenCheck)
	return err == nil, err
}

// actOnToken performs an action on the lock if its key has this value, and returns redsync's errors. The lock is then
// safe for the returned time, counted from the start of the call.
func (m *Mutex) actOnToken(ctx context.Context, value string, action engine.TokenAction) (time.Duration, error) {
	client, done, err := m.pool.Borrow()
	if err != nil {
		return 0, err
	}
	defer done()
	if ctx.Err() != nil {
		return 0, toRedsyncError(ctx.Err())
	}
	valid, err := dropin.ActOnToken(ctx, client, m.name, value, action, max(m.expiry, 0))
	switch {
	case err != nil:
		return 0, toRedsyncError(err)
	case !valid.WasHeld:
		return 0, takenError()
	}
	return valid.Remaining, nil
}

func (m *Mutex) latestGrant() *grant {
	if latest := m.latest.Load(); latest != nil {
		return latest
	}
	return &grant{}
}

// until returns the engine's deadline, minus the extra margin of WithDriftFactor.
func (m *Mutex) until(from time.Time, remaining time.Duration) time.Time {
	return from.Add(remaining - m.expiryFraction(m.extraDrift))
}

// expiryFraction returns the mutex's expiry multiplied by factor.
func (m *Mutex) expiryFraction(factor float64) time.Duration {
	return time.Duration(factor * float64(m.expiry))
}

// orBackground accepts nil for a context, as redsync does.
func orBackground(ctx context.Context) context.Context {
	if ctx == nil {
		return context.Background()
	}
	return ctx
}
