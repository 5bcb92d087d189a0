package gocronfencelock

import (
	"context"
	"errors"
	"sync"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
)

// recentStarts keeps a host with a late clock from repeating a job. gocron passes neither the tick nor the interval to
// a locker, so a host that starts a job leaves a marker lock, "<job>@started", taken for the clock skew. A scheduler
// calls once per tick, so a further call on the same host is for a new tick, and may renew the host's own marker.
//
// The job's own lock can't replace the marker. Released lockers free that lock at the job's end, and leave only the
// marker. They also take the marker first, so in any other order two hosts could each get one lock, and both skip.
type recentStarts struct {
	client *fencelock.Client
	skew   time.Duration
	// tokens maps a job's name to the owner token (*string) of the marker lock that this host may still hold.
	tokens sync.Map
	// backendCheck runs warnIfMarkersEndEarly for the first marker.
	backendCheck sync.Once
}

func newRecentStarts(client *fencelock.Client, skew time.Duration) *recentStarts {
	return &recentStarts{client: client, skew: skew}
}

// claim takes or renews a job's marker lock. It fails with ErrElsewhere if another host started the job within the skew.
func (s *recentStarts) claim(ctx context.Context, job string) error {
	if s.skew == 0 {
		return nil
	}
	if s.skew < 50*time.Millisecond || s.skew > 24*time.Hour {
		return dropin.Invalid("WithClockSkew is " + s.skew.String() + "; give 50 ms to 24 h, or 0")
	}
	name := job + "@started"
	s.backendCheck.Do(func() { s.warnIfMarkersEndEarly(ctx, name) })
	if known, isKnown := s.tokens.Load(job); isKnown {
		token := *known.(*string)
		wasHeld, err := dropin.Renew(ctx, s.client, name, token, s.skew)
		if wasHeld {
			s.remember(job, token)
			return nil
		}
		// ZooKeeper can't renew by owner token, so there the marker lock has to expire first.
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

// warnIfMarkersEndEarly warns on ZooKeeper, where a marker belongs to its session. An error would stop all jobs, also of
// programs that have not chosen a skew. No request is sent for an empty token.
func (s *recentStarts) warnIfMarkersEndEarly(ctx context.Context, name string) {
	if _, err := dropin.Renew(context.WithoutCancel(ctx), s.client, name, "", s.skew); errors.Is(err, fencelock.ErrUnsupported) {
		warn("this server keeps the clock skew only while the host's client is open, so a late host may repeat the job "+
			"of one that has stopped; give WithClockSkew(0) to do without it, or use Redis or PostgreSQL", name)
	}
}

// remember stores a token, and drops it once its lock has expired, so that the map doesn't grow with every job name.
func (s *recentStarts) remember(job, token string) {
	s.tokens.Store(job, &token)
	time.AfterFunc(2*s.skew, func() { s.tokens.CompareAndDelete(job, &token) })
}
