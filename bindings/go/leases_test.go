package fencelock

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

func mustLockAll(t *testing.T, client *Client, names ...string) Leases {
	t.Helper()
	leases, err := client.LockAll(context.Background(), names, TTL(time.Hour))
	expect(t, err, nil)
	return leases
}

// lose takes a lease's lock away, and has its holder notice that.
func lose(t *testing.T, lease *Lease) {
	t.Helper()
	expect(t, onlyError(lease.client.ForceRelease(t.Context(), lease.Name())), nil)
	expect(t, lease.Renew(t.Context()), ErrLost)
}

func expectLossOf(t *testing.T, err error, name string) {
	t.Helper()
	var lockErr *Error
	if !errors.As(err, &lockErr) || lockErr.Kind != ErrLost || lockErr.Lock != name {
		t.Fatalf("%v is not the loss of %q", err, name)
	}
}

func expectFree(t *testing.T, client *Client, names ...string) {
	t.Helper()
	leases, ok, err := client.TryLockAll(t.Context(), names)
	if !ok {
		t.Fatal(names, "are not free:", err)
	}
	expect(t, leases.Close(), nil)
}

func numbered(count int) []string {
	names := make([]string, count)
	for i := range names {
		names[i] = "item-" + strconv.Itoa(i)
	}
	return names
}

func TestAScopeKeepsIntactLeasesAndReportsTheFirstLoss(t *testing.T) {
	client, failed := connect(t), errors.New("the work has failed")
	names := []string{"a", "b", "c"}
	for _, result := range []error{nil, failed} {
		err := client.WithLocks(t.Context(), names, func(ctx context.Context, leases Leases) error {
			done, intact := ctx.Done(), leases[0].Context()
			lose(t, leases[2])
			testredis.Receive(t, "the cancellation", done)
			lose(t, leases[1])
			expect(t, leases[2].Unlock(t.Context()), ErrLost)
			expectLossOf(t, context.Cause(ctx), "c")
			expectLossOf(t, leases.Err(), "c")
			if leases.Held() || leases.Remaining() != 0 || !leases[0].Held() || intact.Err() != nil {
				t.Fatal("the set is held, or its intact lease is not")
			}
			clear(leases)
			return result
		}, TTL(time.Hour))
		expectLossOf(t, err, "c")
		if errors.Is(err, failed) != (result != nil) {
			t.Fatal(err)
		}
		expectFree(t, client, names...)
	}
}

func TestAScopeReleasesItsLocksAfterAPanic(t *testing.T) {
	client := connect(t)
	defer func() {
		if recover() == nil {
			t.Fatal("the panic was swallowed")
		}
		expectFree(t, client, "a", "b")
	}()
	_ = client.WithLocks(t.Context(), []string{"a", "b"}, func(context.Context, Leases) error { panic("a bug") })
}

func TestTheReleaseOfASetEndsEveryContext(t *testing.T) {
	client := connect(t)
	leases := mustLockAll(t, client, "a", "b", "c")
	ends := []context.Context{leases.Context(), leases[1].Context(), leases[1:].Context()}
	expect(t, leases[0].Unlock(t.Context()), nil)
	if !leases.Held() || leases.Remaining() < time.Minute || ends[0].Err() != nil {
		t.Fatal("the release of one lease has ended the set")
	}
	expect(t, leases.Unlock(t.Context()), nil)
	for _, ctx := range ends {
		expect(t, context.Cause(ctx), ErrNotHeld)
	}
	expect(t, leases[1].Err(), ErrNotHeld)
	expect(t, leases[1].Close(), nil)
	expect(t, leases.Unlock(t.Context()), ErrNotHeld)
	expect(t, leases.Close(), nil)
	expectFree(t, client, "a", "b", "c")
}

func TestTheContextOfASetEndsWithItsLastLease(t *testing.T) {
	leases := mustLockAll(t, connect(t), "a", "b")
	done := leases.Context().Done()
	for _, lease := range leases {
		if isClosed(done) {
			t.Fatal("the context has ended early")
		}
		expect(t, lease.Close(), nil)
	}
	if !isClosed(done) {
		t.Fatal("the context has outlived the leases")
	}
}

func TestLockAllReturnsASet(t *testing.T) {
	client := connect(t)
	leases, err := client.LockAll(t.Context(), []string{"a", "b"}, TTL(time.Hour))
	expect(t, err, nil)
	if !leases.Held() {
		t.Fatal("a new set is not held")
	}
	expect(t, leases.Close(), nil)
	if slices.ContainsFunc(leases, (*Lease).Held) {
		t.Fatal("a lease is held after its set was closed")
	}
}

func TestASetFromLockAllKnowsOfALostLeaseThatWasUnlocked(t *testing.T) {
	client := connect(t)
	leases := mustLockAll(t, client, "a", "b")
	lose(t, leases[1])
	expect(t, leases[1].Close(), ErrLost)
	expect(t, leases[:1].Err(), nil)
	expectLossOf(t, leases.Close(), "b")
	expectFree(t, client, "a", "b")
}

func TestAPartOfASetReleasesOnlyItsOwnLeases(t *testing.T) {
	client := connect(t)
	leases := mustLockAll(t, client, "a", "b", "c")
	expect(t, leases[:2].Close(), nil)
	expectFree(t, client, "a", "b")
	if rival, ok, err := client.TryLockAll(t.Context(), []string{"a", "c"}); ok || err != nil || rival.Held() {
		t.Fatal(ok, err)
	}
	slices.Reverse(leases)
	expect(t, leases.Unlock(t.Context()), nil)
	expectFree(t, client, "c")
}

func TestASetMayHaveLeasesOfSeveralClients(t *testing.T) {
	one, other := connect(t), connectInMemory(t)
	leases := append(mustLockAll(t, one, "a", "b"), mustLockAll(t, other, "c", "d")...)
	done := leases.Context().Done()
	expect(t, onlyError(leases.Fenced().ScriptCall(Command{"PING"})), ErrUnsupported)
	expect(t, leases[:2].Unlock(t.Context()), nil)
	if !leases.Held() || leases.Remaining() < time.Minute || isClosed(done) {
		t.Fatal("the release of one client's leases has ended the set")
	}
	lose(t, leases[3])
	testredis.Receive(t, "the cancellation", done)
	expectLossOf(t, leases.Unlock(t.Context()), "d")
	expectFree(t, other, "c", "d")
}

func TestAnEmptySetIsRefusedAndNotHeld(t *testing.T) {
	client := connect(t)
	for _, names := range [][]string{nil, {"a", "a"}} {
		none, ok, err := client.TryLockAll(t.Context(), names)
		if ok || none.Held() || none.Context().Err() == nil {
			t.Fatal(names, "are held")
		}
		expect(t, err, ErrInvalidArgument)
		expect(t, none.Err(), ErrNotHeld)
		expect(t, none.Close(), nil)
	}
}

func TestASetIsReleasedByFewRequests(t *testing.T) {
	client := connectPausable(t)
	leases := mustLockAll(t, client.Client, numbered(1000)...)
	client.command("CONFIG RESETSTAT")
	expect(t, leases.Close(), nil)
	if calls := client.scriptCalls(); calls == 0 || calls > 20 {
		t.Fatal("script calls:", calls)
	}
	if reply := client.command("EXISTS item-0 item-999"); reply != ":0\r\n" {
		t.Fatal(reply)
	}
}

func TestTheErrorsOfASetDoNotGrowWithIt(t *testing.T) {
	client := connectPausable(t)
	names := numbered(200)
	leases := mustLockAll(t, client.Client, names...)
	client.silence()
	for name, call := range map[string]contextCall{
		"LockAll": func(ctx context.Context) error { return onlyError(client.LockAll(ctx, names, TTL(time.Hour))) },
		"Unlock":  leases.Unlock,
	} {
		if err := withDeadline(t, name, call); err == nil || strings.Count(err.Error(), "item-") > 3 {
			t.Fatal(name, err)
		}
	}
}

func TestOnlyAContextOfASetKeepsItsOtherLeasesAlive(t *testing.T) {
	client := connect(t)
	watched, forgotten := mustLockAll(t, client, "a", "b"), mustLockAll(t, client, "c", "d")
	done, first := watched.Context().Done(), forgotten[0]
	kept, dropped := weak.Make(watched[1]), weak.Make(forgotten[1])
	testredis.Eventually(t, "the forgotten lease is collected", func() bool {
		runtime.GC()
		return dropped.Value() == nil
	})
	if kept.Value() == nil || isClosed(done) || !first.Held() {
		t.Fatal("a lease that is in use was collected")
	}
}
