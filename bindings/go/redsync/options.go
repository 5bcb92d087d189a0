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

// WithExpiry is how long the lock lasts after Lock or Extend. Lock raises a shorter time to 50 ms. Only Redis accepts
// more than 24 h. Default 8 s.
func WithExpiry(expiry time.Duration) Option {
	return OptionFunc(func(m *Mutex) { m.expiry = expiry })
}

// WithTries limits the wait of Lock to the sum of the delays between this many tries. Default 32, which gives 4.65 s.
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

// WithSetNXOnExtend lets Extend acquire the lock again if it has expired and is free. The mutex then has a new Fence, as
// another client may have held the lock in between. It also has a new Value, if fencelock chose the old one.
func WithSetNXOnExtend() Option {
	return OptionFunc(func(m *Mutex) { m.locksOnExtend = true })
}

// WithDriftFactor is the fraction of the expiry that Until subtracts for clock drift. Default and minimum 0.01.
func WithDriftFactor(factor float64) Option {
	return OptionFunc(func(m *Mutex) { m.extraDrift = max(factor-defaultDrift, 0) })
}

// WithTimeoutFactor is the fraction of the expiry in which the server must respond to a try, and 50 ms at least. Lock
// allows this time for each of its tries, in addition to the delays. Default 0.05.
func WithTimeoutFactor(factor float64) Option {
	return OptionFunc(func(m *Mutex) { m.timeoutFactor = factor })
}

// WithGenValueFunc sets the function that each Lock calls for the key's value. It needs Redis. Lock fails with
// fencelock.ErrInvalidArgument for a value that begins with "fl1-". By default, the value is random.
func WithGenValueFunc(genValueFunc func() (string, error)) Option {
	return OptionFunc(func(m *Mutex) { m.genValue = genValueFunc })
}

// WithValue gives the mutex the [Mutex.Value] of another one, so that it can unlock or extend that lock. The other mutex
// may be in another process, and may be redsync's own.
func WithValue(value string) Option {
	return OptionFunc(func(m *Mutex) { m.latest.Store(&grant{value: value}) })
}

// WithFailFast has no effect, as there is one server.
func WithFailFast(bool) Option { return OptionFunc(func(*Mutex) {}) }

// WithShufflePools has no effect, as there is one server.
func WithShufflePools(bool) Option { return OptionFunc(func(*Mutex) {}) }
