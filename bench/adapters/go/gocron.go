package main

import (
	"context"

	"github.com/go-co-op/gocron/v2"
	"github.com/go-redsync/redsync/v4"
)

// redsyncLocker is the usual locker of gocron on Redis: a mutex of redsync with the job's name.
type redsyncLocker struct{ locks *redsync.Redsync }

func (l redsyncLocker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	mutex := l.locks.NewMutex(job)
	return redsyncJobLock{mutex}, mutex.TryLockContext(ctx)
}

type redsyncJobLock struct{ mutex *redsync.Mutex }

func (l redsyncJobLock) Unlock(ctx context.Context) error {
	_, err := l.mutex.UnlockContext(ctx)
	return err
}

// newGocron makes the calls that gocron's scheduler makes around one run of a job.
func newGocron(name string, locker gocron.Locker) contender {
	ctx := context.Background()
	return contender{
		name: name,
		fresh: func(job string) error {
			held, err := locker.Lock(ctx, job)
			if err != nil {
				return err
			}
			return held.Unlock(ctx)
		},
	}
}
