package fencelock

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

func TestTheScopeOfADetachedLeaseLeavesTheLockToItsAdopter(t *testing.T) {
	client := connect(t)
	for _, confirm := range []bool{true, false} {
		var text string
		err := client.WithLock(t.Context(), "a", func(held context.Context, lease *Lease) (err error) {
			text, err = lease.Detach(held, 0)
			expect(t, context.Cause(held), ErrNotHeld)
			expect(t, lease.Close(), nil)
			expect(t, lease.Unlock(t.Context()), ErrNotHeld)
			_, again := lease.Detach(t.Context(), 0)
			expect(t, again, ErrNotHeld)
			if !strings.Contains(again.Error(), `"a"`) {
				t.Errorf("%q lacks the lock's name", again)
			}
			return err
		}, TTL(time.Hour), ConfirmRelease(confirm))
		testredis.Must(t, err)

		adopted, err := client.Adopt(t.Context(), text, TTL(time.Hour), Label("worker"))
		testredis.Must(t, err)
		leader, err := client.Election("a").Leader(t.Context())
		if err != nil || leader.Label != "worker" || leader.Fence != adopted.Fence() {
			t.Fatal(leader, err)
		}
		testredis.Must(t, adopted.Unlock(t.Context()))
		_, err = client.Adopt(t.Context(), text, TTL(time.Hour), Label("worker"))
		expect(t, err, ErrLost)
		if token, _, _ := strings.Cut(text, "."); strings.Contains(err.Error(), token) {
			t.Errorf("%q has the secret", err)
		}
		// The text must not have stayed in the cached options.
		testredis.Must(t, mustLock(t, client, "a", TTL(time.Hour), Label("worker")).Close())
	}
}

func TestADetachUnderItsLeasesOwnContextWaitsForASlowServer(t *testing.T) {
	client := connectPausable(t)
	testredis.Must(t, client.WithLock(t.Context(), "a", func(held context.Context, lease *Lease) error {
		client.command("CLIENT PAUSE 300 ALL")
		_, err := lease.Detach(held, 0)
		return err
	}, TTL(time.Hour)))
}

func TestARefusedDetachLeavesTheLeaseHeld(t *testing.T) {
	client := connect(t)
	done, cancel := context.WithCancel(t.Context())
	cancel()
	for _, one := range []struct {
		ctx    context.Context
		keep   time.Duration
		shared bool
		kind   error
	}{
		{t.Context(), -time.Second, false, ErrInvalidArgument},
		{t.Context(), time.Nanosecond, false, ErrInvalidArgument},
		{t.Context(), 25 * time.Hour, false, ErrInvalidArgument},
		{t.Context(), 0, true, ErrUnsupported},
		{done, 0, false, ErrCancelled},
	} {
		lease := mustLock(t, client, "a", TTL(time.Hour), Shared(one.shared))
		held := lease.Context()
		_, err := lease.Detach(one.ctx, one.keep)
		expect(t, err, one.kind)
		testredis.Must(t, held.Err())
		testredis.Must(t, lease.Unlock(t.Context()))
	}
}

func TestADamagedTextIsRefused(t *testing.T) {
	client := connect(t)
	for _, text := range []string{"", "a.b.c.d", "\xff\x00"} {
		_, err := client.Adopt(t.Context(), text)
		expect(t, err, ErrInvalidArgument)
	}
}
