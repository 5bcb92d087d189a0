package main

import (
	"context"
	"time"

	"github.com/bsm/redislock"
	"github.com/redis/go-redis/v9"
)

// newRedislock uses bsm/redislock with the retry delay that its documentation shows, since by
// default it tries once. Without a deadline in the context, it would give up after the TTL.
func newRedislock(farEnd context.Context, client redis.UniversalClient) contender {
	const pause = 100 * time.Millisecond
	locks := redislock.New(client)
	options := &redislock.Options{RetryStrategy: redislock.LinearBackoff(pause)}
	return contender{
		name:   "redislock",
		pollMs: int(pause.Milliseconds()),
		fresh: func(name string) error {
			held, err := locks.Obtain(context.Background(), name, ttl, nil)
			if err != nil {
				return err
			}
			return held.Release(context.Background())
		},
		describe: func(name string) lock {
			return func() (release, error) {
				held, err := locks.Obtain(farEnd, name, ttl, options)
				return func() error { return held.Release(farEnd) }, err
			}
		},
	}
}
