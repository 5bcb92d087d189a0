package gocronfencelock

import (
	"context"
	"sync/atomic"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/go-co-op/gocron/v2"
)

// Elector is a [gocron.Elector]: the holder of one lock runs all jobs. A host tries to become the leader whenever a job
// is due. It leads until it resigns, closes its client, or loses the lease.
type Elector struct {
	client       *fencelock.Client
	name         string
	settings     settings
	recentStarts *recentStarts
	// callSlot is a mutex that a context can interrupt: a call owns it while its value is in the channel. It keeps jobs
	// that are due together from competing for the leader's lock.
	callSlot chan struct{}
	lease    atomic.Pointer[fencelock.Lease]
}

var _ gocron.Elector = (*Elector)(nil)

// NewElector creates an Elector for one scheduler. name is the name of the leader's lock, and must be the same on all
// hosts.
func NewElector(client *fencelock.Client, name string, options ...Option) *Elector {
	settings := settingsOf(options)
	return &Elector{
		client: client, name: name, settings: settings, recentStarts: newRecentStarts(client, settings.skew), callSlot: make(chan struct{}, 1),
	}
}

// acquireCallSlot waits until no other call is running, or ctx is done. A free slot wins over a done context, so that
// Resign can still release the lock with such a context.
func (e *Elector) acquireCallSlot(ctx context.Context) error {
	select {
	case e.callSlot <- struct{}{}:
		return nil
	default:
	}
	select {
	case e.callSlot <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// IsLeader returns nil if this host should run a job. A new leader runs no job within the time of [WithClockSkew] after
// the old leader last started one. IsLeader fails with [ErrElsewhere], or as [fencelock.Client.TryLock] does.
// Errors other than ErrElsewhere are also logged.
func (e *Elector) IsLeader(ctx context.Context) (err error) {
	defer func() { warnIfSkipped(ctx, e.name, err) }()
	if err := e.acquireCallSlot(ctx); err != nil {
		return err
	}
	defer func() { <-e.callSlot }()
	if e.Lease() == nil {
		lease, err := tryLock(ctx, e.client, e.name, e.settings.lock...)
		if err != nil {
			return err
		}
		e.lease.Store(lease)
	}
	return e.recentStarts.claim(ctx, e.name)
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
// [fencelock.Lease.Unlock], or ctx's own if ctx is done while a call of IsLeader is under way.
func (e *Elector) Resign(ctx context.Context) error {
	if err := e.acquireCallSlot(ctx); err != nil {
		return err
	}
	defer func() { <-e.callSlot }()
	if lease := e.Lease(); lease != nil {
		return lease.Unlock(ctx)
	}
	return nil
}
