package gocronfencelock

import (
	"context"
	"errors"
	"sync"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
)

// starts keeps a late host from repeating a job. The scheduler tells neither the tick nor the interval, so a host that
// starts a job leaves a second lock taken for the skew. A scheduler asks once for each tick: if it asks again, a new tick
// has come, and it may renew its own lock.
type starts struct {
	client *fencelock.Client
	skew   time.Duration
	// The owner token of each of these locks that may still be this host's, by the job's name.
	tokens sync.Map
}

func newStarts(client *fencelock.Client, skew time.Duration) *starts {
	return &starts{client: client, skew: skew}
}

// claim fails with ErrElsewhere if another host has started the job within the skew.
func (s *starts) claim(ctx context.Context, job string) error {
	if s.skew == 0 {
		return nil
	}
	if s.skew < 50*time.Millisecond || s.skew > 24*time.Hour {
		return dropin.Invalid("WithClockSkew is " + s.skew.String() + "; give 50 ms to 24 h, or 0")
	}
	name := job + "@started"
	if known, isKnown := s.tokens.Load(job); isKnown {
		token := *known.(*string)
		wasHeld, err := dropin.Renew(ctx, s.client, name, token, s.skew)
		if wasHeld {
			s.remember(job, token)
			return nil
		}
		// ZooKeeper can't renew by a token, so there the lock has to expire first.
		if err != nil && !errors.Is(err, fencelock.ErrUnsupported) {
			return err
		}
	}
	lease, err := tryLock(ctx, s.client, name, fencelock.TTL(s.skew), fencelock.Renew(false), fencelock.Group("gocron starts"))
	if err != nil {
		return err
	}
	s.remember(job, dropin.OwnerToken(lease))
	// The lock must outlast this process, which may be stopped right after the job.
	dropin.Abandon(lease)
	return nil
}

// remember keeps a token until its lock has surely expired, as a scheduler may have ever new jobs.
func (s *starts) remember(job, token string) {
	s.tokens.Store(job, &token)
	time.AfterFunc(2*s.skew, func() { s.tokens.CompareAndDelete(job, &token) })
}
