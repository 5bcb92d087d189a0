package redsync

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/fencelock/fencelock/bindings/go/redsync/internal/pool"
	original "github.com/go-redsync/redsync/v4"
)

// Mutex is a lock that expires unless it is extended. [Redsync.NewMutex] makes it.
type Mutex struct {
	pool                        *pool.Pool
	name                        string
	expiry, delay               time.Duration
	tries                       int
	delayFunc                   DelayFunc
	driftFactor, timeoutFactor  float64
	locksOnExtend, choosesValue bool
	latest                      atomic.Pointer[holding]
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
	ctx, held := orBackground(ctx), m.holding()
	if m.pool.Err != nil {
		return false, m.pool.Err
	}
	if held.isForeign() {
		return m.original(held).UnlockContext(ctx)
	}
	if wasHeld, err := m.release(ctx, held); err != nil {
		return false, failed(err)
	} else if wasHeld {
		return true, nil
	}
	if seen, err := m.pool.Client.Inspect(ctx, m.name); err == nil && len(seen.Holders) > 0 {
		return false, taken()
	}
	return false, ErrLockAlreadyExpired
}

func (m *Mutex) release(ctx context.Context, held *holding) (bool, error) {
	if held.value == "" {
		return false, nil
	}
	return dropin.Release(ctx, m.pool.Client, m.name, held.value)
}

// Extend is [Mutex.ExtendContext] without a context.
func (m *Mutex) Extend() (bool, error) { return m.ExtendContext(context.Background()) }

// ExtendContext lets the lock last for the expiry from now on, and returns whether it did. It never shortens the lock.
// It fails with *ErrTaken if the mutex doesn't hold the lock, with ErrExtendFailed if the answer took the whole expiry,
// and with *RedisError without an answer.
func (m *Mutex) ExtendContext(ctx context.Context) (bool, error) {
	ctx, held, begun := orBackground(ctx), m.holding(), time.Now()
	if m.pool.Err != nil {
		return false, m.pool.Err
	}
	err := m.renew(ctx, held)
	if m.locksOnExtend && isTaken(err) {
		err = m.lock(ctx, 1)
		return err == nil, err
	}
	if err != nil {
		return false, err
	}
	until := m.untilFrom(begun)
	if time.Until(until) <= 0 {
		return false, ErrExtendFailed
	}
	m.latest.CompareAndSwap(held, &holding{value: held.value, fence: held.fence, until: until})
	return true, nil
}

// renew returns redsync's errors.
func (m *Mutex) renew(ctx context.Context, held *holding) error {
	if held.value == "" {
		return taken()
	}
	if held.isForeign() {
		_, err := m.original(held).ExtendContext(ctx)
		return err
	}
	if wasHeld, err := dropin.Renew(ctx, m.pool.Client, m.name, held.value, m.expiry); err != nil {
		return failed(err)
	} else if !wasHeld {
		return taken()
	}
	return nil
}

// Valid is [Mutex.ValidContext] without a context.
func (m *Mutex) Valid() (bool, error) { return m.ValidContext(context.Background()) }

// ValidContext asks the server whether the mutex holds the lock. It fails with *ErrTaken if not, and with *RedisError
// without an answer. After [WithValue], it needs a pool of goredis.NewPool.
func (m *Mutex) ValidContext(ctx context.Context) (bool, error) {
	ctx, held := orBackground(ctx), m.holding()
	switch {
	case m.pool.Err != nil:
		return false, m.pool.Err
	case held.value == "":
		return false, taken()
	case held.fence == 0:
		return m.original(held).ValidContext(ctx)
	}
	seen, err := m.pool.Client.Inspect(ctx, m.name)
	if err != nil {
		return false, failed(err)
	}
	if len(seen.Holders) == 0 || seen.Holders[0].Fence != held.fence {
		return false, taken()
	}
	return true, nil
}

// original is redsync's own mutex with this value.
func (m *Mutex) original(held *holding) *original.Mutex {
	return original.New(m.pool).NewMutex(m.name, original.WithValue(held.value), original.WithExpiry(m.expiry))
}

func (m *Mutex) holding() *holding {
	if latest := m.latest.Load(); latest != nil {
		return latest
	}
	return &holding{}
}

// untilFrom is the end of a lock whose extension was sent at this time.
func (m *Mutex) untilFrom(sent time.Time) time.Time {
	return sent.Add(m.expiry - m.share(m.driftFactor))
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
