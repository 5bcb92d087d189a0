package fencelock

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

// meter is a listener that stores the series that it receives.
type meter struct {
	t        *testing.T
	mutex    sync.Mutex
	received []Series
	last     []Series
}

func listen(t *testing.T) *meter {
	m := &meter{t: t}
	t.Cleanup(SubscribeMeasurements(func(all []Series) {
		m.mutex.Lock()
		defer m.mutex.Unlock()
		m.received, m.last = append(m.received, all...), all
	}))
	return m
}

// values flushes, and returns a metric's values for this test's group: all of them, or for a level only the latest.
func (m *meter) values(name, outcome string) (values []float64) {
	expect(m.t, FlushMeasurements(m.t.Context()), nil)
	m.mutex.Lock()
	defer m.mutex.Unlock()
	from := m.received
	if strings.HasSuffix(name, ".active") {
		from = m.last
	}
	for _, series := range from {
		if has := series.Attributes; series.Name == name &&
			has["fencelock.group"] == m.t.Name() && has["fencelock.outcome"] == outcome {
			values = append(values, series.Values...)
		}
	}
	return values
}

// await waits until the metric's values add up to want.
func (m *meter) await(name, outcome string, want float64) {
	m.t.Helper()
	for begun := time.Now(); ; time.Sleep(5 * time.Millisecond) {
		sum := 0.0
		for _, value := range m.values(name, outcome) {
			sum += value
		}
		if sum == want {
			return
		} else if time.Since(begun) > testredis.HangLimit {
			m.t.Fatalf("%s %s is %v, not %v", name, outcome, sum, want)
		}
	}
}

// outcomes traces acquires, and returns a function that lists the name and outcome of each.
func outcomes(t *testing.T) func() []string {
	var mutex sync.Mutex
	var all []string
	t.Cleanup(TraceAcquires(func(_ context.Context, start AcquireStart) func(AcquireEnd) {
		return func(end AcquireEnd) {
			mutex.Lock()
			defer mutex.Unlock()
			all = append(all, start.Name+" "+end.Outcome)
		}
	}))
	return func() []string {
		mutex.Lock()
		defer mutex.Unlock()
		return slices.Clone(all)
	}
}

func TestEveryEngineListsTheSameInstruments(t *testing.T) {
	for _, engine := range engines() {
		if listed := fmt.Sprint(engine.Instruments()); listed != fmt.Sprint(Instruments()) {
			t.Fatal(listed)
		}
	}
	for _, one := range Instruments() {
		if one.Name == "fencelock.hold.duration" && one.Kind == Histogram && one.Unit == "s" && one.Buckets[0] == 0.0001 {
			return
		}
	}
	t.Fatal(Instruments())
}

func TestMetricsAndSpansAgreeOnHowAContextEnds(t *testing.T) {
	m, ended, client, group := listen(t), outcomes(t), connectInMemory(t), Group(t.Name())
	defer mustLock(t, client, "a", group).Close()
	_, _, _ = client.TryLock(t.Context(), "a", group)
	_, err := client.Lock(t.Context(), "a", group, WaitAtMost(0))
	expect(t, err, ErrTimeout)
	late := lateTimer{t.Context(), time.Now().Add(50 * time.Millisecond)}
	_, err = client.Lock(late, "a", group)
	expect(t, err, ErrTimeout)
	unwanted, cancel := context.WithTimeout(t.Context(), time.Hour)
	done := make(chan error, 1)
	go func() { done <- client.WithLock(unwanted, "a", nil, group) }()
	m.await("fencelock.waiter.active", "", 1)
	cancel()
	expect(t, <-done, ErrCancelled)

	if got := ended(); !slices.Equal(got, []string{"a acquired", "a busy", "a busy", "a acquire_timeout", "a cancelled"}) {
		t.Fatal(got)
	}
	for outcome, count := range map[string]float64{"acquired": 1, "busy": 2, "acquire_timeout": 1, "cancelled": 1} {
		m.await("fencelock.acquires", outcome, count)
	}
}

// endsWhenAwaited is a context whose deadline passes once a call waits for it, and so not before that call has begun.
type endsWhenAwaited struct {
	context.Context
	expired   context.Context
	isAwaited atomic.Bool
}

func (c *endsWhenAwaited) Done() <-chan struct{} {
	c.isAwaited.Store(true)
	return c.expired.Done()
}

func (c *endsWhenAwaited) Err() error {
	if c.isAwaited.Load() {
		return c.expired.Err()
	}
	return nil
}

func TestMetricsAndSpansAgreeOnATryThatTheServerDoesNotAnswer(t *testing.T) {
	// The C library does not count a try that is cancelled while it withdraws its first request.
	t.Setenv("FENCELOCK_MODULE", "wasm")
	m, ended, redis := listen(t), outcomes(t), testredis.Start(t)
	client, err := Connect(t.Context(), redis.URL(), ResponseTimeout(time.Hour))
	expect(t, err, nil)
	defer client.Close()
	operator, err := net.Dial("tcp", redis.Address)
	expect(t, err, nil)
	defer operator.Close()
	_, _ = operator.Write([]byte("CLIENT PAUSE 3600000\r\n"))
	_, err = operator.Read(make([]byte, 5))
	expect(t, err, nil)

	expired, cancel := context.WithDeadline(t.Context(), time.Now())
	defer cancel()
	late := &endsWhenAwaited{Context: context.Background(), expired: expired}
	_, _, err = client.TryLock(late, "a", Group(t.Name()), TTL(time.Hour))
	expect(t, err, ErrTimeout, context.DeadlineExceeded)
	redis.Stop()
	m.await("fencelock.acquires", strings.TrimPrefix(ended()[0], "a "), 1)
}

func TestEveryWayToAcquireIsTracedOnceAndHasItsGroup(t *testing.T) {
	m, ended, client, group := listen(t), outcomes(t), connect(t), Group(t.Name())
	both, err := client.LockAll(t.Context(), []string{"b", "a"}, group)
	expect(t, err, nil)
	_, err = client.Once(t.Context(), "job", "1", func(context.Context, *Lease) error { return nil }, group)
	expect(t, err, nil)
	leader, err := client.Election("leader", group).Campaign(t.Context())
	expect(t, err, nil)
	for _, lease := range append(both, leader) {
		expect(t, lease.Close(), nil)
	}
	if got := ended(); !slices.Equal(got, []string{"b acquired", "job acquired", "leader acquired"}) {
		t.Fatal(got)
	}
	m.await("fencelock.acquires", "acquired", 4)
}

func TestWaitedIsAvailableAfterRelease(t *testing.T) {
	m, client := listen(t), connect(t)
	first := mustLock(t, client, "a")
	next := make(chan *Lease, 1)
	go func() { next <- mustLock(t, client, "a", Group(t.Name())) }()
	m.await("fencelock.waiter.active", "", 1)
	expect(t, first.Close(), nil)
	second := <-next
	expect(t, second.Close(), nil)
	measured := time.Duration(m.values("fencelock.wait.duration", "acquired")[0] * 1e9)
	if first.Waited() != 0 || second.Waited() == 0 || (second.Waited()-measured).Abs() > time.Millisecond {
		t.Fatal(first.Waited(), second.Waited(), measured)
	}
}

func TestEarlierAndLaterClientsAreAddedUp(t *testing.T) {
	earlier := connect(t)
	m, group := listen(t), Group(t.Name())
	later := connect(t)
	leases := []*Lease{mustLock(t, earlier, "a", group), mustLock(t, later, "b", group)}
	if levels := m.values("fencelock.lease.active", ""); !slices.Equal(levels, []float64{2}) {
		t.Fatal(levels)
	}
	expect(t, leases[0].Close(), nil)
	expect(t, leases[1].Close(), nil)
	m.await("fencelock.lease.active", "", 0)
	if holds := m.values("fencelock.hold.duration", ""); len(holds) != 2 {
		t.Fatal(holds)
	}
}

func TestListenersAreCalledPeriodicallyEvenIfOthersPanicOrUnsubscribe(t *testing.T) {
	SetLogger(nil)
	defer SetLogger(slog.Default())
	defer SubscribeMeasurements(func([]Series) { panic("a listener") })()
	defer TraceAcquires(func(context.Context, AcquireStart) func(AcquireEnd) { panic("a start") })()
	defer TraceAcquires(func(context.Context, AcquireStart) func(AcquireEnd) {
		return func(AcquireEnd) { panic("an end") }
	})()
	leave, received := make(chan func(), 1), make(chan struct{})
	leave <- SubscribeMeasurements(func([]Series) {
		(<-leave)()
		close(received)
	})
	expect(t, mustLock(t, connect(t), "a").Close(), nil)
	testredis.Receive(t, "a listener is called", received)
}

func TestNothingIsMeasuredAfterTheLastListener(t *testing.T) {
	client, group := connect(t), Group(t.Name())
	unsubscribe := SubscribeMeasurements(func([]Series) {})
	unsubscribe()
	unsubscribe()
	expect(t, mustLock(t, client, "a", group).Close(), nil)
	m := listen(t)
	if acquires := m.values("fencelock.acquires", "acquired"); acquires != nil {
		t.Fatal(acquires)
	}
	expect(t, mustLock(t, client, "a", group).Close(), nil)
	m.await("fencelock.acquires", "acquired", 1)
}

// records is a slog handler that sends the loss records of one lock to a channel.
type records struct {
	slog.Handler
	lock string
	to   chan map[string]any
}

func (records) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }

func (r records) Handle(_ context.Context, record slog.Record) error {
	fields := map[string]any{}
	record.Attrs(func(attribute slog.Attr) bool {
		fields[attribute.Key] = attribute.Value.Any()
		return true
	})
	if fields["lock"] == r.lock && fields["reason"] != nil {
		r.to <- fields
	}
	return nil
}

func TestALossIsLoggedWithAttributes(t *testing.T) {
	logged := make(chan map[string]any, 10)
	SetLogger(slog.New(records{slog.DiscardHandler, "7", logged}))
	defer SetLogger(slog.Default())
	client, err := Connect(t.Context(), strings.Split(storeURL(t), "?")[0])
	expect(t, err, nil)
	defer client.Close()
	lease := mustLock(t, client, "7", MaxHold(300*time.Millisecond))
	fields := testredis.Receive(t, "a record has the lock as an attribute", logged)
	if held, _ := fields["held_ms"].(int64); fields["reason"] != "max_hold" || fields["fence"] != int64(lease.Fence()) || held == 0 {
		t.Fatal(fields)
	}
}
