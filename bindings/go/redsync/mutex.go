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

// Mutex is a lock that expires unless it is extended. [Redsync.NewMutex] makes it.
type Mutex struct {
	pool          *pool.Pool
	name          string
	expiry, delay time.Duration
	tries         int
	delayFunc     DelayFunc
	genValue      func() (string, error)
	// extraDrift is the part of WithDriftFactor above the default, for which the engine allows itself.
	extraDrift    float64
	timeoutFactor float64
	locksOnExtend bool
	latest        atomic.Pointer[holding]
}

// holding is what a mutex knows of its latest lock. It never changes, as goroutines may share a mutex.
type holding struct {
	value string
	// Both are zero for a value from WithValue.
	fence uint64
	until time.Time
}

// Name is the lock's key.
func (m *Mutex) Name() string { return m.name }

// Value is the value of the key after the latest Lock, or that of [WithValue]; otherwise empty. It is a secret: a
// client that has it can release the lock.
func (m *Mutex) Value() string { return m.holding().value }

// Until is the time until which the latest Lock or Extend is valid; zero before the first.
func (m *Mutex) Until() time.Time { return m.holding().until }

// Fence is the fencing token of the latest Lock, as [fencelock.Lease.Fence]; 0 before the first.
func (m *Mutex) Fence() uint64 { return m.holding().fence }

// Unlock is [Mutex.UnlockContext] without a context.
func (m *Mutex) Unlock() (bool, error) { return m.UnlockContext(context.Background()) }

// UnlockContext releases the lock, and returns whether the mutex held it. It fails with ErrLockAlreadyExpired if the
// lock is free, with *ErrTaken if another client holds it, and with *RedisError if an outage lasts for the client's
// response timeout.
func (m *Mutex) UnlockContext(ctx context.Context) (bool, error) {
	ctx = orBackground(ctx)
	_, err := m.act(ctx, m.Value(), engine.TokenRelease)
	if isTaken(err) && !m.hasHolder(ctx) {
		return false, ErrLockAlreadyExpired
	}
	return err == nil, err
}

func (m *Mutex) hasHolder(ctx context.Context) bool {
	client, done, err := m.pool.Borrow()
	if err != nil {
		return false
	}
	defer done()
	seen, err := client.Inspect(ctx, m.name)
	return err == nil && len(seen.Holders) > 0
}

// Extend is [Mutex.ExtendContext] without a context.
func (m *Mutex) Extend() (bool, error) { return m.ExtendContext(context.Background()) }

// ExtendContext lets the lock last for the expiry from now on, and returns whether it did. It fails with *ErrTaken if the
// mutex doesn't hold the lock, with ErrExtendFailed if the answer took the whole expiry, and with *RedisError without an
// answer. Only Redis can shorten a lock this way.
func (m *Mutex) ExtendContext(ctx context.Context) (bool, error) {
	ctx, held, begun := orBackground(ctx), m.holding(), time.Now()
	remaining, err := m.act(ctx, held.value, engine.TokenSet)
	if m.locksOnExtend && isTaken(err) {
		err = m.acquire(ctx, reusable(held.value), 1, 0)
		return err == nil, err
	}
	if err != nil {
		return false, err
	}
	until := m.until(begun, remaining)
	if time.Until(until) <= 0 {
		return false, ErrExtendFailed
	}
	m.latest.CompareAndSwap(held, &holding{value: held.value, fence: held.fence, until: until})
	return true, nil
}

// reusable returns a value that a new lock may have again; nil for one of fencelock's own, which serves one lock only.
func reusable(value string) *string {
	if value == "" || strings.HasPrefix(value, "fl1-") {
		return nil
	}
	return &value
}

// Valid is [Mutex.ValidContext] without a context.
func (m *Mutex) Valid() (bool, error) { return m.ValidContext(context.Background()) }

// ValidContext asks the server whether the mutex holds the lock. It fails with *ErrTaken if not, and with *RedisError
// without an answer.
func (m *Mutex) ValidContext(ctx context.Context) (bool, error) {
	value := m.Value()
	if value == "" {
		return false, taken()
	}
	_, err := m.act(orBackground(ctx), value, engine.TokenCheck)
	return err == nil, err
}

// act acts on the lock if it has this value, and returns redsync's errors. The lock is then safe for the returned time,
// counted from the start of the call.
func (m *Mutex) act(ctx context.Context, value string, action engine.TokenAction) (time.Duration, error) {
	client, done, err := m.pool.Borrow()
	if err != nil {
		return 0, err
	}
	defer done()
	if ctx.Err() != nil {
		return 0, failed(ctx.Err())
	}
	valid, err := dropin.ActOnToken(ctx, client, m.name, value, action, max(m.expiry, 0))
	switch {
	case err != nil:
		return 0, failed(err)
	case !valid.WasHeld:
		return 0, taken()
	}
	return valid.Remaining, nil
}

func (m *Mutex) holding() *holding {
	if latest := m.latest.Load(); latest != nil {
		return latest
	}
	return &holding{}
}

// until is the engine's deadline, less the margin that the program has asked for by WithDriftFactor.
func (m *Mutex) until(from time.Time, remaining time.Duration) time.Time {
	return from.Add(remaining - m.share(m.extraDrift))
}

// share is a part of the expiry.
func (m *Mutex) share(factor float64) time.Duration { return time.Duration(factor * float64(m.expiry)) }

// orBackground accepts nil for a context, as redsync does.
func orBackground(ctx context.Context) context.Context {
	if ctx == nil {
		return context.Background()
	}
	return ctx
}
