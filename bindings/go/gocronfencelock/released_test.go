package gocronfencelock

import (
	"context"
	"errors"
	"testing"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/go-co-op/gocron/v2"
)

// releasedLocker is a frozen copy of the locks that the last release's locker takes, with a skew of one hour.
// Don't adapt it to today's locker.
type releasedLocker struct{ client *fencelock.Client }

func (l releasedLocker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	marker, err := tryLock(ctx, l.client, job+"@started", fencelock.TTL(time.Hour), fencelock.Renew(false))
	if err != nil {
		return nil, err
	}
	dropin.Abandon(marker)
	return tryLock(ctx, l.client, job, fencelock.TTL(time.Hour))
}

func TestAReleasedLockerAndTodaysExcludeEachOther(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), connect(t, testredis.Start(t))
	released, current := releasedLocker{client}, NewLocker(client, WithClockSkew(time.Hour), WithLockOptions(fencelock.TTL(time.Hour)))
	for name, hosts := range map[string][2]gocron.Locker{"released first": {released, current}, "today's first": {current, released}} {
		first, late := hosts[0], hosts[1]
		short, err := first.Lock(ctx, name+" short")
		must(t, err)
		must(t, short.Unlock(ctx))
		if _, err := late.Lock(ctx, name+" short"); !errors.Is(err, ErrElsewhere) {
			t.Errorf("[broken promise] %s: a late host repeats a short job: %v", name, err)
		}

		long, err := first.Lock(ctx, name+" long")
		must(t, err)
		// The job outlasts the skew.
		_, err = client.ForceRelease(ctx, name+" long@started")
		must(t, err)
		if _, err := late.Lock(ctx, name+" long"); !errors.Is(err, ErrElsewhere) {
			t.Errorf("[broken promise] %s: two hosts run a long job: %v", name, err)
		}
		must(t, long.Unlock(ctx))
	}
}
