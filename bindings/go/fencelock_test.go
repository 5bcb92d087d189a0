package fencelock

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"weak"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

// connect returns a client whose locks are private to this test.
func connect(t *testing.T) *Client {
	t.Helper()
	return connectTo(t, storeURL(t))
}

// connectInMemory returns a client for waits with a short limit. That limit also applies to a server's response, so a
// stalled server would turn ErrTimeout into ErrUnavailable.
func connectInMemory(t *testing.T) *Client {
	t.Helper()
	return connectTo(t, "memory:"+t.Name())
}

func connectTo(t *testing.T, url string) *Client {
	t.Helper()
	client, err := Connect(t.Context(), url, ConnectTimeout(testredis.HangLimit), ResponseTimeout(testredis.HangLimit))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := client.Close(); err != nil {
			t.Error(err)
		}
	})
	return client
}

func mustLock(t *testing.T, client *Client, name string, options ...LockOption) *Lease {
	t.Helper()
	lease, err := client.Lock(context.Background(), name, options...)
	if err != nil {
		t.Fatal(err)
	}
	return lease
}

func expect(t *testing.T, err error, kinds ...error) {
	t.Helper()
	for _, kind := range kinds {
		if !errors.Is(err, kind) {
			t.Fatalf("%v is not %v", err, kind)
		}
	}
}

func TestCloseEndsALeaseOnceAndCancelsItsContext(t *testing.T) {
	client := connect(t)
	for _, confirm := range []bool{true, false} {
		lease := mustLock(t, client, "a", ConfirmRelease(confirm))
		held := lease.Context()
		if err := errors.Join(lease.Close(), lease.Close()); err != nil {
			t.Fatal(err)
		}
		expect(t, context.Cause(held), ErrNotHeld)
		expect(t, lease.Unlock(t.Context()), ErrNotHeld)
	}
}

func TestEachCallUsesItsOwnOptionsBeyondTheCacheLimit(t *testing.T) {
	client := connect(t)
	for round := range 200 {
		label := strings.Repeat("x", 1+round%100)
		lease := mustLock(t, client, "a", Label(label))
		seen, err := client.Inspect(t.Context(), "a")
		if err = errors.Join(err, lease.Close()); err != nil {
			t.Fatal(err)
		}
		if seen.Holders[0].Label != label {
			t.Fatalf("the label is %q, not %q", seen.Holders[0].Label, label)
		}
	}
}

func TestALeaseIsHeldUntilItIsUnlocked(t *testing.T) {
	client := connect(t)
	first := mustLock(t, client, "a")
	if !first.Held() || first.Err() != nil || first.Context().Err() != nil {
		t.Fatal("it is held")
	}
	if _, ok, err := client.TryLock(t.Context(), "a"); ok || err != nil {
		t.Fatal(ok, err)
	}
	if err := first.Unlock(t.Context()); err != nil {
		t.Fatal(err)
	}
	expect(t, context.Cause(first.Context()), ErrNotHeld)
	expect(t, first.Unlock(t.Context()), ErrNotHeld)
	second, ok, err := client.TryLock(t.Context(), "a")
	if !ok || err != nil || second.Fence() <= first.Fence() {
		t.Fatal(second, ok, err)
	}
	expect(t, second.Unlock(t.Context()), nil)
}

func TestADeadlineNamesTheHolder(t *testing.T) {
	client := connectInMemory(t)
	held := mustLock(t, client, "a", Label("web-1"), TTL(time.Hour))
	defer held.Close()
	var timeout *Error
	testredis.Eventually(t, "a timeout has a holder", func() bool {
		err := withDeadline(t, "Lock", func(ctx context.Context) error { return onlyError(client.Lock(ctx, "a")) })
		return errors.As(err, &timeout) && timeout.Holder != nil
	})
	expect(t, timeout, ErrTimeout, context.DeadlineExceeded)
	if timeout.Holder.Fence != held.Fence() || !strings.Contains(timeout.Message, "held by web-1") {
		t.Fatal(timeout, timeout.Holder)
	}
}

func TestTheContextEndsTheWait(t *testing.T) {
	client := connectInMemory(t)
	held := mustLock(t, client, "a")
	defer held.Unlock(context.Background())

	late, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err := client.Lock(late, "a", TTL(time.Hour))
	expect(t, err, ErrTimeout, context.DeadlineExceeded)
	_, err = client.Lock(t.Context(), "a", WaitAtMost(time.Millisecond))
	expect(t, err, ErrTimeout)
	if !strings.Contains(err.Error(), `"a"`) {
		t.Fatal(err)
	}

	why := errors.New("the request was withdrawn")
	cancelled, withdraw := context.WithCancelCause(t.Context())
	time.AfterFunc(50*time.Millisecond, func() { withdraw(why) })
	_, err = client.Lock(cancelled, "a", TTL(time.Hour))
	expect(t, err, ErrCancelled, context.Canceled, why)
	_, err = client.Lock(cancelled, "b")
	expect(t, err, ErrCancelled, why)

	testredis.Eventually(t, "only the holder is left", func() bool {
		seen, err := client.Inspect(t.Context(), "a")
		return err == nil && seen.Waiters == 0 && len(seen.Holders) == 1
	})
}

func TestACancelledLockAllNamesAllLocks(t *testing.T) {
	client := connect(t)
	held := mustLock(t, client, "b")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	failed := make(chan error, 1)
	go func() {
		_, err := client.LockAll(ctx, []string{"a", "b"})
		failed <- err
	}()
	testredis.Eventually(t, "LockAll waits", func() bool {
		seen, err := client.Inspect(t.Context(), "b")
		return err == nil && seen.Waiters == 1
	})
	cancel()
	err := <-failed
	expect(t, err, ErrCancelled, context.Canceled)
	var lockErr *Error
	if !errors.As(err, &lockErr) || lockErr.Lock != "" || !strings.Contains(err.Error(), `"a" or "b"`) {
		t.Fatalf("%#v", err)
	}
	expect(t, held.Unlock(t.Context()), nil)
}

func TestWaitersAcquireInOrder(t *testing.T) {
	client := connect(t)
	held := mustLock(t, client, "a")
	var order []int
	var group sync.WaitGroup
	for number := range 50 {
		group.Go(func() {
			lease := mustLock(t, client, "a")
			order = append(order, number)
			expect(t, lease.Unlock(t.Context()), nil)
		})
		for waiters := 0; waiters <= number; {
			seen, err := client.Inspect(t.Context(), "a")
			if err != nil {
				t.Fatal(err)
			}
			waiters = seen.Waiters
		}
	}
	expect(t, held.Unlock(t.Context()), nil)
	group.Wait()
	for number, came := range order {
		if number != came {
			t.Fatal(order)
		}
	}
}

func TestALossCancelsTheContext(t *testing.T) {
	client := connect(t)
	lease := mustLock(t, client, "a", MaxHold(100*time.Millisecond))
	<-lease.Context().Done()
	var lost *Error
	if !errors.As(context.Cause(lease.Context()), &lost) || lost.Loss != LossMaxHold {
		t.Fatal(context.Cause(lease.Context()))
	}
	expect(t, lease.Unlock(t.Context()), ErrLost)

	err := client.WithLock(t.Context(), "a", func(ctx context.Context, lease *Lease) error {
		if _, err := client.ForceRelease(ctx, "a"); err != nil {
			return err
		}
		expect(t, lease.Renew(context.Background()), ErrLost)
		<-ctx.Done()
		return nil
	})
	expect(t, err, ErrLost)
}

func TestAnErrorThatATestMakesHasAText(t *testing.T) {
	for want, err := range map[string]*Error{
		"fencelock: simulated":         {Kind: ErrLost, Message: "simulated"},
		"fencelock: the lock was lost": {Kind: ErrLost},
		"fencelock: unknown error":     {},
	} {
		if err.Error() != want || slices.Contains(err.Unwrap(), nil) {
			t.Errorf("%q wraps %v; want %q, and no nil", err, err.Unwrap(), want)
		}
	}
}

func TestWithLockReturnsTheErrorOfItsWork(t *testing.T) {
	client := connect(t)
	why := errors.New("no paper")
	err := client.WithLock(t.Context(), "a", func(context.Context, *Lease) error { return why })
	if err != why {
		t.Fatal(err)
	}
	err = client.WithLock(t.Context(), "a", func(ctx context.Context, _ *Lease) error {
		_, _ = client.ForceRelease(ctx, "a")
		<-ctx.Done()
		return ctx.Err()
	}, LockOption{})
	expect(t, err, ErrLost, context.Canceled)
	func() {
		defer func() { _ = recover() }()
		_ = client.WithLock(t.Context(), "a", func(context.Context, *Lease) error { panic("no ink") })
	}()
	expect(t, mustLock(t, client, "a").Unlock(t.Context()), nil)
}

func TestShutdownLetsWorkFinish(t *testing.T) {
	client := connect(t)
	lease := mustLock(t, client, "a")
	down := make(chan error)
	go func() { down <- client.Shutdown(context.Background()) }()
	for err := error(nil); !errors.Is(err, ErrClosed); {
		var other *Lease
		if other, err = client.Lock(t.Context(), "b"); err == nil {
			expect(t, other.Unlock(t.Context()), nil)
		}
	}
	expect(t, lease.Unlock(t.Context()), nil)
	expect(t, <-down, nil)
}

func TestACollectedLeaseLastsUntilItsClientClosesAndAWarningNamesIt(t *testing.T) {
	var mutex sync.Mutex
	var log bytes.Buffer
	SetLogger(slog.New(slog.NewTextHandler(writer(func(line []byte) (int, error) {
		mutex.Lock()
		defer mutex.Unlock()
		return log.Write(line)
	}), nil)))
	defer SetLogger(slog.Default())
	url := storeURL(t)
	client := connectTo(t, url)
	// Keeping only the context must keep the lease alive.
	kept := mustLock(t, client, "kept", TTL(time.Hour)).Context()
	// The program keeps no reference to the second client either.
	forget := func() weak.Pointer[Client] {
		own, err := Connect(t.Context(), url, ResponseTimeout(testredis.HangLimit))
		expect(t, err, nil)
		mustLock(t, own, "forgotten", TTL(4*time.Second))
		return weak.Make(own)
	}
	own := forget()
	isLogged := func(name string) bool {
		mutex.Lock()
		defer mutex.Unlock()
		return strings.Contains(log.String(), name)
	}
	testredis.Eventually(t, "a warning names the lease", func() bool {
		runtime.GC()
		return isLogged("forgotten")
	})
	runtime.GC()
	runtime.GC()
	_, err := client.Lock(t.Context(), "forgotten", WaitAtMost(4500*time.Millisecond))
	expect(t, err, ErrTimeout)
	expect(t, own.Value().Close(), nil)
	expect(t, mustLock(t, client, "forgotten", WaitAtMost(testredis.HangLimit)).Close(), nil)
	testredis.Eventually(t, "the closed client is collected", func() bool {
		runtime.GC()
		return own.Value() == nil
	})
	expect(t, kept.Err(), nil)
	if isLogged("kept") {
		t.Fatal("a lease was collected although its context is in use")
	}
}

// The C library calls the log handler on the thread that runs all callbacks, so waiting for a lock there would deadlock.
func TestALimitedWaitThatWouldDeadlockIsATimeoutToo(t *testing.T) {
	client := connect(t)
	if client.Module() == "wasm" {
		// The WebAssembly module calls the handler on the goroutine that produced the record, where it may wait.
		return
	}
	failed := make(chan error, 2)
	SetLogger(slog.New(slog.NewTextHandler(writer(func(line []byte) (int, error) {
		for _, option := range []LockOption{WaitAtMost(time.Minute), Renew(true)} {
			_, err := client.Lock(context.Background(), "b", option)
			select {
			case failed <- err:
			default:
			}
		}
		return len(line), nil
	}), nil)))
	defer SetLogger(slog.Default())
	lease := mustLock(t, client, "a")
	if _, err := client.ForceRelease(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	<-lease.Context().Done()
	limited, endless := <-failed, <-failed
	expect(t, limited, ErrWouldDeadlock, ErrTimeout, context.DeadlineExceeded)
	expect(t, endless, ErrWouldDeadlock)
	if errors.Is(endless, ErrTimeout) {
		t.Fatal("there was no limit")
	}
}

type writer func([]byte) (int, error)

func (w writer) Write(line []byte) (int, error) { return w(line) }

func TestShutdownReportsAnExceededGracePeriod(t *testing.T) {
	client := connect(t)
	lease := mustLock(t, client, "a")
	grace, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	expect(t, client.Shutdown(grace), context.DeadlineExceeded)
	<-lease.Context().Done()
	expect(t, lease.Err(), ErrLost)
}

func TestBadInputIsRefused(t *testing.T) {
	client := connect(t)
	for _, name := range []string{"", strings.Repeat("x", 513), "\xff"} {
		_, err := client.Lock(t.Context(), name)
		expect(t, err, ErrInvalidArgument)
	}
	for _, option := range []LockOption{TTL(0), TTL(-time.Second), TTL(1000 * time.Hour), MaxHold(0), Linger(time.Minute)} {
		_, err := client.Lock(t.Context(), "a", option)
		expect(t, err, ErrInvalidArgument)
	}
	_, err := client.Lock(t.Context(), "a", MinReplicas(-1))
	expect(t, err, ErrInvalidArgument)
	for _, url := range []string{"http://localhost", "redis://localhost/\x00"} {
		_, err = Connect(t.Context(), url)
		expect(t, err, ErrInvalidArgument)
	}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = Connect(over, storeURL(t))
	expect(t, err, ErrCancelled)
	_, err = Connect(t.Context(), "redis://127.0.0.1:"+testredis.FreePort(t))
	expect(t, err, ErrUnavailable)
}

func TestAFinishedJobIsRecordedEvenIfItsContextIsDone(t *testing.T) {
	client := connect(t)
	for range 10 {
		ctx, cancel := context.WithCancel(t.Context())
		tick := time.Now().String()
		ran, err := client.Once(ctx, "report", tick, func(context.Context, *Lease) error { cancel(); return nil })
		if !ran || err != nil && !errors.Is(err, context.Canceled) {
			t.Fatal(ran, err)
		}
		again := func(context.Context, *Lease) error { t.Error("it was done"); return nil }
		if ran, err = client.Once(t.Context(), "report", tick, again); ran || err != nil {
			t.Fatal(ran, err)
		}
	}
}

func TestAnElectionHasOneLeader(t *testing.T) {
	client := connect(t)
	for _, option := range []LockOption{Shared(true), Slots(2), Linger(20 * time.Millisecond)} {
		_, err := client.Election("a", option).Campaign(t.Context())
		expect(t, err, ErrInvalidArgument)
	}
	lease, err := client.Election("a", Shared(false), Label("host-7")).Campaign(t.Context())
	expect(t, err, nil)
	if leader, err := client.Election("a").Leader(t.Context()); err != nil || leader.Label != "host-7" {
		t.Fatal(leader, err)
	}
	expect(t, lease.Unlock(t.Context()), nil)
}
