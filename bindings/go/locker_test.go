package fencelock

import (
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

var _ sync.Locker = (*Locker)(nil)

func isTaken(t *testing.T, client *Client, name string) bool {
	t.Helper()
	seen, err := client.Inspect(t.Context(), name)
	expect(t, err, nil)
	return len(seen.Holders) > 0
}

func panicOf(call func()) (err error) {
	defer func() { err, _ = recover().(error) }()
	call()
	return nil
}

// logWatch records whether a log line has contained a text.
type logWatch struct {
	text    string
	hasSeen atomic.Bool
}

func (w *logWatch) Write(line []byte) (int, error) {
	if strings.Contains(string(line), w.text) {
		w.hasSeen.Store(true)
	}
	return len(line), nil
}

func watchLog(t *testing.T, text string) func() bool {
	watch := &logWatch{text: text}
	SetLogger(slog.New(slog.NewTextHandler(watch, &slog.HandlerOptions{Level: slog.LevelWarn})))
	t.Cleanup(func() { SetLogger(slog.Default()) })
	return watch.hasSeen.Load
}

func TestLockersOfOneLockExcludeEachOther(t *testing.T) {
	client := connect(t)
	lockers := []*Locker{client.Locker("a"), client.Locker("a")}
	var inside atomic.Int32
	var all sync.WaitGroup
	for number := range 40 {
		all.Go(func() {
			locker := lockers[number%2]
			locker.Lock()
			defer locker.Unlock()
			if inside.Add(1) != 1 || !isTaken(t, client, "a") || !locker.Lease().Held() {
				t.Error("not the only holder")
			}
			inside.Add(-1)
		})
	}
	all.Wait()
	if isTaken(t, client, "a") || lockers[0].Lease() != nil {
		t.Fatal("still locked")
	}
}

func TestACondReleasesTheLockWhileItWaits(t *testing.T) {
	client := connect(t)
	locker := client.Locker("a")
	cond, isReady := sync.NewCond(locker), false
	locker.Lock()
	first := locker.Lease().Fence()
	go func() {
		expect(t, mustLock(t, client, "a").Close(), nil)
		locker.Lock()
		defer locker.Unlock()
		isReady = true
		cond.Signal()
	}()
	for !isReady {
		cond.Wait()
	}
	if locker.Lease().Fence() <= first || !isTaken(t, client, "a") {
		t.Fatal("the lock was not acquired again")
	}
	locker.Unlock()
}

func TestReadersShareALockerAndALostLeaseIsUnlockedFirst(t *testing.T) {
	client := connect(t)
	readers := client.Locker("a").RLocker()
	readers.Lock()
	readers.Lock()
	if _, ok, err := client.TryLock(t.Context(), "a"); ok || err != nil {
		t.Fatal("a writer got in", err)
	}
	// This ends the newer lease, as a loss would.
	expect(t, readers.leases[1].Close(), nil)
	readers.Unlock()
	if !isTaken(t, client, "a") {
		t.Fatal("the remaining reader has no lease")
	}
	readers.Unlock()
	if isTaken(t, client, "a") {
		t.Fatal("still locked")
	}
}

// countingLease counts how often a lease is checked.
type countingLease struct {
	engine.Lease
	checks *atomic.Int64
}

func (l countingLease) IsHeld() bool {
	l.checks.Add(1)
	return l.Lease.IsHeld()
}

func TestAnUnlockAmongManyReadersChecksFewLeasesAndFindsALostOne(t *testing.T) {
	readers := connect(t).Locker("a", TTL(time.Hour)).RLocker()
	var checks atomic.Int64
	for i := range 3 * checkedLeases {
		readers.Lock()
		readers.leases[i].handle = countingLease{readers.leases[i].engine, &checks}
	}
	readers.Unlock()
	if checks.Load() > checkedLeases {
		t.Fatal("leases checked:", checks.Load())
	}
	oldest := readers.Lease()
	readers.options = append(readers.options, MaxHold(time.Second))
	readers.Lock()
	testredis.Eventually(t, "the loss", readers.mayHaveLost.Load)
	readers.Unlock()
	if readers.Lease() != oldest {
		t.Fatal("a held lease was released before the lost one")
	}
}

func TestAfterALossALockerStillExcludesItsOwnGoroutines(t *testing.T) {
	client, hasWarned := connect(t), watchLog(t, "lost")
	locker := client.Locker("a")
	locker.Lock()
	held := locker.Lease().Context()
	_, err := client.ForceRelease(t.Context(), "a")
	expect(t, err, nil)
	<-held.Done()
	expect(t, locker.Lease().Err(), ErrLost)
	testredis.Eventually(t, "a warning", hasWarned)

	var isInside atomic.Bool
	isInside.Store(true)
	overlaps := make(chan bool)
	for _, next := range []*Locker{locker, locker.RLocker()} {
		go func() {
			next.Lock()
			was := isInside.Load()
			next.Unlock()
			overlaps <- was
		}()
	}
	time.Sleep(100 * time.Millisecond)
	isInside.Store(false)
	locker.Unlock()
	if <-overlaps || <-overlaps {
		t.Fatal("two goroutines were inside")
	}
}

func TestALockerWaitsThroughAnOutage(t *testing.T) {
	redis, hasWarned := testredis.Start(t), watchLog(t, "tries again")
	// The pause after an empty restart would only prolong the outage, by 10 s.
	client, err := Connect(t.Context(), redis.URL()+"?recovery_pause=0")
	expect(t, err, nil)
	defer client.Close()
	locker := client.Locker("a", WaitAtMost(100*time.Millisecond))
	locker.Lock()
	redis.Stop()
	locker.Unlock()

	var hasReturned atomic.Bool
	go func() {
		locker.Lock()
		hasReturned.Store(true)
	}()
	testredis.Eventually(t, "a warning", hasWarned)
	if hasReturned.Load() {
		t.Fatal("Lock returned without a server")
	}
	redis.Resume()
	testredis.Eventually(t, "Lock returns", hasReturned.Load)
	expect(t, locker.Lease().Err(), nil)
	locker.Unlock()
}

func TestALockerPanicsWhereWaitingCannotHelp(t *testing.T) {
	client := connect(t)
	expect(t, panicOf(client.Locker("a").Unlock), ErrNotHeld)
	expect(t, panicOf(client.Locker("a", TTL(time.Millisecond)).Lock), ErrInvalidArgument)
	locker := client.Locker("a")
	expect(t, client.Close(), nil)
	// The first panic leaves nothing locked.
	expect(t, panicOf(locker.Lock), ErrClosed)
	expect(t, panicOf(locker.Lock), ErrClosed)
}
