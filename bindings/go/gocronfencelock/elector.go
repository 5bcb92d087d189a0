package gocronfencelock

import (
	"context"
	"sync"
	"sync/atomic"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/go-co-op/gocron/v2"
)

// Elector is a [gocron.Elector]: the holder of one lock runs all jobs. A host tries to become the leader whenever a job
// is due. It leads until it resigns, closes its client, or loses the lease.
type Elector struct {
	client   *fencelock.Client
	name     string
	settings settings
	starts   *starts
	// Jobs that are due together take turns, so that they don't compete for the lock.
	mutex sync.Mutex
	lease atomic.Pointer[fencelock.Lease]
}

var _ gocron.Elector = (*Elector)(nil)

// NewElector makes an Elector for one scheduler. The name is that of the leader's lock, and the same on all hosts.
func NewElector(client *fencelock.Client, name string, options ...Option) *Elector {
	settings := settingsOf(options)
	return &Elector{client: client, name: name, settings: settings, starts: newStarts(client, settings.skew)}
}

// IsLeader returns nil if this host is to run a job. A new leader runs no job within the time of [WithClockSkew] after
// the old one's last start. IsLeader fails with [ErrElsewhere], or as [fencelock.Client.TryLock] does.
func (e *Elector) IsLeader(ctx context.Context) error {
	e.mutex.Lock()
	defer e.mutex.Unlock()
	if e.Lease() == nil {
		lease, err := tryLock(ctx, e.client, e.name, e.settings.lock...)
		if err != nil {
			return err
		}
		e.lease.Store(lease)
	}
	return e.starts.claim(ctx, e.name)
}

// Lease returns the leader's lease while this host leads; otherwise nil. The scheduler doesn't stop a job if the lease
// is lost, so use the lease's Context and Fence in the job.
func (e *Elector) Lease() *fencelock.Lease {
	if lease := e.lease.Load(); lease != nil && lease.Held() {
		return lease
	}
	return nil
}

// Resign lets another host lead without waiting for the TTL. Call it after the scheduler's Shutdown, as the next job
// would make this host a candidate again. It does nothing unless this host leads. Errors are those of
// [fencelock.Lease.Unlock].
func (e *Elector) Resign(ctx context.Context) error {
	e.mutex.Lock()
	defer e.mutex.Unlock()
	if lease := e.Lease(); lease != nil {
		return lease.Unlock(ctx)
	}
	return nil
}
