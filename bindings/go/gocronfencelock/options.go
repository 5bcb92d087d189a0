package gocronfencelock

import (
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
)

// Option is an option of a [Locker] or an [Elector].
type Option func(*settings)

type settings struct {
	skew time.Duration
	lock []fencelock.LockOption
}

func settingsOf(options []Option) settings {
	chosen := settings{skew: 5 * time.Second}
	for _, option := range options {
		option(&chosen)
	}
	return chosen
}

// WithClockSkew is how much the hosts' clocks may differ: 50 ms to 24 h, or 0 for no protection. Default 5 s.
//
// For this time after a host has started a job, no other host starts it. So a host that is late doesn't repeat a short
// job. The first host itself may start the job again, so a shorter interval loses no run while that host lives.
//
// The protection is a second lock, which takes one round trip. With 0, a [Locker]'s job has one lock and takes two round
// trips, as with gocron-redis-lock.
//
// On ZooKeeper, the protection ends when the host's client is closed, and a shorter interval loses runs. A warning is logged.
func WithClockSkew(skew time.Duration) Option { return func(s *settings) { s.skew = skew } }

// WithLockOptions sets options for the lock of each job, or for that of the leader, such as [fencelock.TTL].
func WithLockOptions(options ...fencelock.LockOption) Option {
	return func(s *settings) { s.lock = append(s.lock, options...) }
}
