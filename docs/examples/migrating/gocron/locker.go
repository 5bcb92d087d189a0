package shop

import (
	"context"

	"github.com/go-co-op/gocron/v2"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

// lockFunc and unlockFunc adapt redsync to gocron. A job's name is its key.
type (
	lockFunc   func(context.Context, string) (gocron.Lock, error)
	unlockFunc func(context.Context) (bool, error)
)

func (f lockFunc) Lock(ctx context.Context, job string) (gocron.Lock, error) { return f(ctx, job) }

func (f unlockFunc) Unlock(ctx context.Context) error {
	_, err := f(ctx)
	return err
}

func newRedisLocker(rdb *redis.Client) (lockFunc, error) {
	locks := redsync.New(goredis.NewPool(rdb))
	return func(ctx context.Context, job string) (gocron.Lock, error) {
		mutex := locks.NewMutex(job, redsync.WithTimeoutFactor(0.5))
		return unlockFunc(mutex.UnlockContext), mutex.TryLockContext(ctx)
	}, nil
}
