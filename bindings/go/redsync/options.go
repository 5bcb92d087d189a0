package redsync

import (
	"time"

	original "github.com/go-redsync/redsync/v4"
)

// Option is an option of [Redsync.NewMutex].
type Option interface {
	Apply(*Mutex)
}

// OptionFunc is a function as an [Option].
type OptionFunc func(*Mutex)

// Apply sets the option.
func (f OptionFunc) Apply(mutex *Mutex) { f(mutex) }

// DelayFunc returns the pause before a try. Its argument is 1 for the second try.
type DelayFunc = original.DelayFunc

// WithExpiry is how long the lock lasts after Lock or Extend: 50 ms to 24 h. Default 8 s.
func WithExpiry(expiry time.Duration) Option {
	return OptionFunc(func(m *Mutex) { m.expiry = expiry })
}

// WithTries limits the wait of Lock to the delays between so many tries. Default 32, which makes 4.65 s.
func WithTries(tries int) Option {
	return OptionFunc(func(m *Mutex) { m.tries = tries })
}

// WithRetryDelay is how much each try adds to the limit of [WithTries]. Default 150 ms. A waiter doesn't poll: it gets
// the lock at the release.
func WithRetryDelay(delay time.Duration) Option {
	return OptionFunc(func(m *Mutex) { m.delay, m.delayFunc = delay, nil })
}

// WithRetryDelayFunc is [WithRetryDelay] with a delay for each try. If the first try fails, Lock calls the function for
// the other tries at once, 1,000 at most. The last delay counts for the rest.
func WithRetryDelayFunc(delayFunc DelayFunc) Option {
	return OptionFunc(func(m *Mutex) { m.delayFunc = delayFunc })
}

// WithSetNXOnExtend lets Extend acquire the lock again if it has expired and is free. The mutex then has a new Value and
// a new Fence, as another client may have held the lock in between.
func WithSetNXOnExtend() Option {
	return OptionFunc(func(m *Mutex) { m.locksOnExtend = true })
}

// WithDriftFactor is the share of the expiry by which Until is early. Default and minimum 0.01.
func WithDriftFactor(factor float64) Option {
	return OptionFunc(func(m *Mutex) { m.driftFactor = max(factor, engineDrift) })
}

// WithTimeoutFactor is the share of the expiry in which the server must answer a single try, with 0.3 s of grace.
// The first try of Lock has the time of all tries. Default 0.05.
func WithTimeoutFactor(factor float64) Option {
	return OptionFunc(func(m *Mutex) { m.timeoutFactor = factor })
}

// WithGenValueFunc makes Lock fail with fencelock.ErrInvalidArgument, as fencelock chooses the value itself.
func WithGenValueFunc(func() (string, error)) Option {
	return OptionFunc(func(m *Mutex) { m.choosesValue = true })
}

// WithValue gives the mutex the [Mutex.Value] of another one, so that it can unlock or extend that lock. The other mutex
// may be in another process, and may be redsync's own.
func WithValue(value string) Option {
	return OptionFunc(func(m *Mutex) { m.latest.Store(&holding{value: value}) })
}

// WithFailFast has no effect, as there is one server.
func WithFailFast(bool) Option { return OptionFunc(func(*Mutex) {}) }

// WithShufflePools has no effect, as there is one server.
func WithShufflePools(bool) Option { return OptionFunc(func(*Mutex) {}) }
