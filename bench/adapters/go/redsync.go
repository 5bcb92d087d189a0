package main

import (
	"math"

	dropin "github.com/fencelock/fencelock/bindings/go/redsync"
	dropingoredis "github.com/fencelock/fencelock/bindings/go/redsync/redis/goredis/v9"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

// redsyncMutex is a mutex of redsync, or of its drop-in.
type redsyncMutex interface {
	Lock() error
	Unlock() (bool, error)
}

func lockAndUnlock(mutex redsyncMutex) error {
	if err := mutex.Lock(); err != nil {
		return err
	}
	_, err := mutex.Unlock()
	return err
}

func newRedsyncDropIn(client redis.UniversalClient) contender {
	locks := dropin.New(dropingoredis.NewPool(client))
	return contender{
		name:  "redsync-drop-in",
		fresh: func(name string) error { return lockAndUnlock(locks.NewMutex(name)) },
	}
}

// newRedsync uses redsync on one server with its defaults, except that a waiter has unlimited attempts.
func newRedsync(client redis.UniversalClient) contender {
	locks := redsync.New(goredis.NewPool(client))
	return contender{
		name: "redsync",
		// A waiter sleeps for a random time of 50 to 250 ms between two attempts.
		pollMs: 250,
		fresh:  func(name string) error { return lockAndUnlock(locks.NewMutex(name)) },
		describe: func(name string) lock {
			mutex := locks.NewMutex(name, redsync.WithExpiry(ttl), redsync.WithTries(math.MaxInt))
			unlock := func() error {
				_, err := mutex.Unlock()
				return err
			}
			return func() (release, error) { return unlock, mutex.Lock() }
		},
	}
}
