package fencelock

import (
	"context"
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

// starvedClient never reports a loss, as in a program that is too busy to run the engine's goroutines.
type starvedClient struct{ engine.Client }

type starvedLease struct{ engine.Lease }

func (starvedLease) Watch(func(error)) {}

func (c starvedClient) Acquire(ctx context.Context, wait time.Duration, locks []engine.Lock) ([]engine.Lease, error) {
	leases, err := c.Client.Acquire(ctx, wait, locks)
	for i := range leases {
		leases[i] = starvedLease{leases[i]}
	}
	return leases, err
}

func connectStarved(t *testing.T) *Client {
	client := connect(t)
	client.engine = starvedClient{client.engine}
	return client
}

func isClosed(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

func TestAContextHasEndedAsSoonAsItsLeaseHas(t *testing.T) {
	client := connectStarved(t)
	for name, hasEnded := range map[string]func(context.Context) bool{
		"Err":  func(ctx context.Context) bool { return ctx.Err() != nil },
		"Done": func(ctx context.Context) bool { return isClosed(ctx.Done()) },
	} {
		err := client.WithLock(t.Context(), name, func(ctx context.Context, lease *Lease) error {
			held := lease.Context()
			// Simulate a timer that never gets to run.
			lease.contexts.mutex.Lock()
			if lease.contexts.timer != nil {
				lease.contexts.timer.Stop()
			}
			lease.contexts.mutex.Unlock()
			testredis.Eventually(t, "the lease has expired", func() bool { return !lease.Held() })
			if !hasEnded(ctx) || !hasEnded(held) {
				t.Fatalf("[broken promise] %s shows a context alive after its lease", name)
			}
			expect(t, context.Cause(ctx), ErrLost)
			return nil
		}, MaxHold(100*time.Millisecond))
		expect(t, err, ErrLost)
	}
}

func TestADerivedContextEndsWithoutALossNotification(t *testing.T) {
	// MaxHold exceeds the TTL, so a renewal moves the first expiry.
	lease := mustLock(t, connectStarved(t), "a", TTL(3*time.Second), MaxHold(3500*time.Millisecond))
	derived, cancel := context.WithCancel(lease.Context())
	defer cancel()
	testredis.Eventually(t, "the context has ended", func() bool { return derived.Err() != nil })
	expect(t, context.Cause(derived), ErrLost)
	expect(t, lease.Err(), ErrLost)
}

func TestALossEndsAContextWithinThatOfAnotherLease(t *testing.T) {
	client := connect(t)
	outer := mustLock(t, client, "outer", TTL(time.Hour))
	err := client.WithLock(outer.Context(), "inner", func(ctx context.Context, _ *Lease) error {
		// Cancelling ctx calls the outer context, which now has to ask the engine.
		outer.contexts.expiry.Store(nil)
		_, err := client.ForceRelease(t.Context(), "inner")
		<-ctx.Done()
		return err
	})
	expect(t, err, ErrLost)
	expect(t, outer.Close(), nil)
}

func TestALeaseIsKeptForItsDoneChannelUntilItEnds(t *testing.T) {
	client := connect(t)
	lead := func(name string, done func(context.Context) <-chan struct{}) (weak.Pointer[Lease], <-chan struct{}) {
		lease := mustLock(t, client, name, TTL(time.Hour))
		return weak.Make(lease), done(lease.Context())
	}
	leader, ended := lead("leader", context.Context.Done)
	forgotten, _ := lead("forgotten", func(context.Context) <-chan struct{} { return nil })
	isCollected := func(lease weak.Pointer[Lease]) func() bool {
		return func() bool {
			runtime.GC()
			return lease.Value() == nil
		}
	}
	testredis.Eventually(t, "a lease without a channel is collected", isCollected(forgotten))
	if isCollected(leader)() || isClosed(ended) {
		t.Fatal("the leader's lease was collected")
	}
	expect(t, leader.Value().Close(), nil)
	<-ended
	testredis.Eventually(t, "the released lease is collected", isCollected(leader))
}
