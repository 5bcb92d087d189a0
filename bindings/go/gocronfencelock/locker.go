// Package gocronfencelock provides a Locker and an Elector for gocron v2, so that a job runs on only one host.
//
//	locker, err := gocronfencelock.NewRedisLocker(rdb)
//	if err != nil { … }
//	scheduler, err := gocron.NewScheduler(gocron.WithDistributedLocker(locker))
//
// Create one Locker or Elector for each scheduler. Name each job with gocron.WithName: the default name comes from the
// job's function, and may change between versions of the program.
package gocronfencelock

import (
	"context"
	"errors"
	"fmt"
	"sync"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/goredisfencelock"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/go-co-op/gocron/v2"
	"github.com/redis/go-redis/v9"
)

// ErrElsewhere is the reason to skip a job that is still running, or is left to another host. Its text begins
// as that of gocron-redis-lock.
var ErrElsewhere = errors.New(
	"gocron: failed to obtain lock; fencelock: the job is running, or is left to another host")

// Locker is a [gocron.Locker]. A job's name is the name of its lock, as with gocron-redis-lock. The lease is renewed
// until the job ends.
type Locker struct {
	client       *fencelock.Client
	settings     settings
	recentStarts *recentStarts
	// keys checks that fencelock sees the keys of the go-redis client. It is nil if the program has given a fencelock
	// client instead.
	keys dropin.KeyCheck
	// running maps the name of each running job to its *fencelock.Lease.
	running sync.Map
}

var _ gocron.Locker = (*Locker)(nil)

// NewLocker makes a Locker for one scheduler.
func NewLocker(client *fencelock.Client, options ...Option) *Locker {
	settings := settingsOf(options)
	return &Locker{client: client, settings: settings, recentStarts: newRecentStarts(client, settings.skew)}
}

// NewRedisLocker is [NewLocker] on the server of a go-redis client. It connects at the first job. Errors are those of
// [goredisfencelock.Shared].
//
// Before the first job, the locker writes a short-lived key through the go-redis client, to check that it uses the
// server and database that its options name. If not, each run fails with ErrInvalidArgument.
//
// Unlike with gocron-redis-lock, the lock is renewed until the job ends. Configure it with [WithLockOptions] instead of
// redsync's options. Errors begin with gocron-redis-lock's text, but don't match that module's Err… values.
func NewRedisLocker(from redis.UniversalClient, options ...Option) (*Locker, error) {
	client, err := goredisfencelock.Shared(from)
	if err != nil {
		return nil, err
	}
	locker := NewLocker(client, options...)
	locker.keys = dropin.NewKeyCheck(from, client)
	return locker, nil
}

// Lock acquires the lock of a job, and never waits: a waiter would run the job a second time. It fails with
// [ErrElsewhere], or as [fencelock.Client.TryLock] does. The scheduler then skips this run. Errors other than
// ErrElsewhere are also logged.
func (l *Locker) Lock(ctx context.Context, job string) (_ gocron.Lock, err error) {
	defer func() {
		warnIfSkipped(ctx, job, err)
		if err != nil && !errors.Is(err, ErrElsewhere) {
			// gocron-redis-lock has this text for every failure.
			err = fmt.Errorf("gocron: failed to obtain lock; %w", err)
		}
	}()
	if l.keys != nil {
		if err := l.keys.Verify(ctx, job); err != nil {
			return nil, err
		}
	}
	if err := l.recentStarts.claim(ctx, job); err != nil {
		return nil, err
	}
	lease, err := tryLock(ctx, l.client, job, l.settings.lock...)
	if err != nil {
		return nil, err
	}
	l.running.Store(job, lease)
	return jobLock{l, lease}, nil
}

// Lease returns the lease of a job while it runs here; otherwise nil. The scheduler doesn't stop a job whose lease is
// lost, so use the lease's Context and Fence in the job.
func (l *Locker) Lease(job string) *fencelock.Lease {
	found, _ := l.running.Load(job)
	lease, _ := found.(*fencelock.Lease)
	return lease
}

// jobLock is the [gocron.Lock] of one run of a job.
type jobLock struct {
	locker *Locker
	lease  *fencelock.Lease
}

func (r jobLock) Unlock(ctx context.Context) error {
	r.locker.running.CompareAndDelete(r.lease.Name(), r.lease)
	if err := r.lease.Unlock(ctx); err != nil {
		return fmt.Errorf("gocron: failed to release lock; %w", err)
	}
	return nil
}

// tryLock is [fencelock.Client.TryLock], but fails with ErrElsewhere if the lock is taken. Like gocron-redis-lock, it
// accepts a server that may evict the lock.
func tryLock(
	ctx context.Context, client *fencelock.Client, name string, options ...fencelock.LockOption,
) (*fencelock.Lease, error) {
	options = append([]fencelock.LockOption{dropin.OfDropIn().(fencelock.LockOption)}, options...)
	lease, acquired, err := client.TryLock(ctx, name, options...)
	if err == nil && !acquired {
		return nil, ErrElsewhere
	}
	return lease, err
}
