package gocronfencelock

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"
)

var must = testredis.Must

func connect(t *testing.T, server *testredis.Server) *fencelock.Client {
	client, err := fencelock.Connect(t.Context(), server.URL())
	must(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

func expectSkipped(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, ErrElsewhere) {
		t.Fatalf("%v is not ErrElsewhere", err)
	}
}

func TestASkipHasTheTextOfTheOldLocker(t *testing.T) {
	if !strings.HasPrefix(ErrElsewhere.Error(), "gocron: failed to obtain lock") {
		t.Fatal(ErrElsewhere)
	}
}

func TestAFailureHasTheTextOfTheOldLocker(t *testing.T) {
	t.Parallel()
	err := runOnce(t, NewLocker(connect(t, testredis.Start(t, "maxmemory 1"))))
	if !errors.Is(err, fencelock.ErrUnavailable) || !strings.HasPrefix(err.Error(), "gocron: failed to obtain lock") {
		t.Error(err)
	}
	lock, err := NewLocker(connect(t, testredis.Start(t))).Lock(t.Context(), "report")
	must(t, err)
	must(t, lock.Unlock(t.Context()))
	err = lock.Unlock(t.Context())
	if !errors.Is(err, fencelock.ErrNotHeld) || !strings.HasPrefix(err.Error(), "gocron: failed to release lock") {
		t.Error(err)
	}
}

// runOnce runs a job that takes no time.
func runOnce(t *testing.T, locker *Locker) error {
	lock, err := locker.Lock(t.Context(), "report")
	if err != nil {
		return err
	}
	return lock.Unlock(t.Context())
}

// skips counts the runs that a scheduler leaves out.
type skips struct{ atomic.Int32 }

func (s *skips) IncrementJob(_ uuid.UUID, _ string, _ []string, status gocron.JobStatus) {
	if status == gocron.Skip {
		s.Add(1)
	}
}

func (*skips) RecordJobTiming(_, _ time.Time, _ uuid.UUID, _ string, _ []string) {}

func TestALateSchedulerDoesNotRepeatAShortJob(t *testing.T) {
	t.Parallel()
	server, skew := testredis.Start(t), WithClockSkew(time.Hour)
	for name, share := range map[string]func(*fencelock.Client) gocron.SchedulerOption{
		"locker": func(c *fencelock.Client) gocron.SchedulerOption {
			return gocron.WithDistributedLocker(NewLocker(c, skew))
		},
		"elector": func(c *fencelock.Client) gocron.SchedulerOption {
			return gocron.WithDistributedElector(NewElector(c, "leader", skew))
		},
	} {
		var runs atomic.Int32
		var left skips
		// Each host has stopped before the next one's tick comes.
		for host := range int32(3) {
			client := connect(t, server)
			scheduler, err := gocron.NewScheduler(share(client), gocron.WithMonitor(&left))
			must(t, err)
			task := gocron.NewTask(func() { runs.Add(1) })
			_, err = scheduler.NewJob(gocron.OneTimeJob(gocron.OneTimeJobStartImmediately()), task, gocron.WithName(name))
			must(t, err)
			scheduler.Start()
			testredis.Eventually(t, "the tick", func() bool { return runs.Load()+left.Load() > host })
			must(t, errors.Join(scheduler.Shutdown(), client.Close()))
		}
		if runs.Load() != 1 {
			t.Errorf("%s: %d runs", name, runs.Load())
		}
	}
}

func TestAnIntervalBelowTheSkewLosesNoRun(t *testing.T) {
	t.Parallel()
	client := connect(t, testredis.Start(t))
	first, late := NewLocker(client, WithClockSkew(time.Hour)), NewLocker(client, WithClockSkew(time.Hour))
	for range 3 {
		must(t, runOnce(t, first))
		expectSkipped(t, runOnce(t, late))
	}
}

func TestAnotherHostTakesOverAfterTheSkew(t *testing.T) {
	t.Parallel()
	client := connect(t, testredis.Start(t))
	first, second := NewLocker(client, WithClockSkew(3*time.Second)), NewLocker(client, WithClockSkew(time.Hour))
	must(t, runOnce(t, first))
	testredis.Eventually(t, "the second host runs the job", func() bool { return runOnce(t, second) == nil })
	expectSkipped(t, runOnce(t, first))
	testredis.Eventually(t, "the token is forgotten", func() bool {
		_, isKnown := first.recentStarts.tokens.Load("report")
		return !isKnown
	})
}

// gocron-redis-lock locks by SET NX on the job's name.
func TestAJobsNameIsItsKeyWhileItRuns(t *testing.T) {
	t.Parallel()
	rdb := redis.NewClient(&redis.Options{Addr: testredis.Start(t).Address, DB: 2})
	defer rdb.Close()
	locker, err := NewRedisLocker(rdb, WithLockOptions(fencelock.TTL(time.Hour)))
	must(t, err)
	must(t, rdb.SetNX(t.Context(), "report", "old", time.Hour).Err())
	expectSkipped(t, runOnce(t, locker))
	must(t, rdb.Del(t.Context(), "report").Err())

	lock, err := locker.Lock(t.Context(), "report")
	must(t, err)
	if rdb.PTTL(t.Context(), "report").Val() < 59*time.Minute || locker.Lease("report").Fence() == 0 {
		t.Fatal("the job has no lock")
	}
	expectSkipped(t, runOnce(t, locker))
	must(t, lock.Unlock(t.Context()))
	if rdb.Exists(t.Context(), "report").Val() != 0 || locker.Lease("report") != nil {
		t.Fatal("the job still has its lock")
	}
}

func TestALeaderLeadsUntilItResignsOrLosesItsLease(t *testing.T) {
	t.Parallel()
	server := testredis.Start(t)
	client := connect(t, server)
	first, second := NewElector(client, "leader", WithClockSkew(0)), NewElector(connect(t, server), "leader", WithClockSkew(0))
	due := make(chan error)
	for range 8 {
		go func() { due <- first.IsLeader(t.Context()) }()
	}
	for range 8 {
		must(t, <-due)
	}
	expectSkipped(t, second.IsLeader(t.Context()))
	must(t, errors.Join(second.Resign(t.Context()), first.Resign(t.Context()), second.IsLeader(t.Context())))

	leads := second.Lease().Context()
	_, err := client.ForceRelease(t.Context(), "leader")
	must(t, errors.Join(err, first.IsLeader(t.Context())))
	<-leads.Done()
	expectSkipped(t, second.IsLeader(t.Context()))
}

func TestNoJobRunsWithoutAServerOrWithAWrongSkew(t *testing.T) {
	t.Parallel()
	server := testredis.Start(t)
	client, err := fencelock.Connect(t.Context(), server.URL())
	must(t, err)
	defer client.Close()
	if err := runOnce(t, NewLocker(client, WithClockSkew(-time.Second))); err == nil || !strings.Contains(err.Error(), "WithClockSkew") {
		t.Fatal(err)
	}
	server.Stop()
	for _, err := range []error{runOnce(t, NewLocker(client)), NewElector(client, "leader").IsLeader(t.Context())} {
		if !errors.Is(err, fencelock.ErrUnavailable) {
			t.Fatal(err)
		}
	}
}

// logLines receives each line of a log. It drops lines while it is full.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	select {
	case l <- string(line):
	default:
	}
	return len(line), nil
}

// captureLog is for tests that are not parallel, as the logger belongs to the process.
func captureLog(t *testing.T) logLines {
	lines := make(logLines, 100)
	fencelock.SetLogger(slog.New(slog.NewTextHandler(lines, &slog.HandlerOptions{Level: slog.LevelWarn})))
	t.Cleanup(func() { fencelock.SetLogger(slog.Default()) })
	return lines
}

// count returns how many of the lines since the last call contain this text.
func (l logLines) count(text string) (found int) {
	for len(l) > 0 {
		if strings.Contains(<-l, text) {
			found++
		}
	}
	return found
}

func TestARunThatIsSkippedForAFailureIsLogged(t *testing.T) {
	lines, client := captureLog(t), connect(t, testredis.Start(t))
	must(t, runOnce(t, NewLocker(client, WithClockSkew(time.Hour))))
	expectSkipped(t, runOnce(t, NewLocker(client)))
	if found := lines.count("WARN"); found != 0 {
		t.Fatalf("%d warnings for a job that another host has run", found)
	}
	wrong := WithLockOptions(fencelock.TTL(time.Nanosecond))
	_, _ = NewLocker(client, wrong).Lock(t.Context(), "cleanup")
	_ = NewElector(client, "leader", wrong).IsLeader(t.Context())
	if found := lines.count("is skipped"); found != 2 {
		t.Fatalf("%d warnings for two skipped runs", found)
	}
}

func TestZooKeepersLimitOfTheSkewIsLoggedOnce(t *testing.T) {
	lines := captureLog(t)
	// The warning comes before any request, so the server need not be ZooKeeper, and the context may be done.
	client, err := fencelock.Connect(t.Context(), "zookeeper://"+testredis.Start(t).Address, fencelock.Lazy())
	must(t, err)
	defer client.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	locker := NewLocker(client)
	for _, one := range []*Locker{locker, locker, NewLocker(client, WithClockSkew(0))} {
		_, _ = one.Lock(ctx, "report")
	}
	if found := lines.count("WithClockSkew(0)"); found != 1 {
		t.Fatalf("%d warnings", found)
	}
}

func TestCallsOfAnElectorEndWithTheirContextBehindAStalledOne(t *testing.T) {
	t.Parallel()
	server := testredis.Start(t)
	client, err := fencelock.Connect(t.Context(), server.URL(), fencelock.ResponseTimeout(time.Hour))
	must(t, err)
	defer client.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Address})
	defer rdb.Close()
	must(t, rdb.Do(t.Context(), "CLIENT", "PAUSE", 3_600_000, "WRITE").Err())
	elector := NewElector(client, "leader", WithLockOptions(fencelock.TTL(time.Hour)))
	go func() { _ = elector.IsLeader(t.Context()) }()
	testredis.Eventually(t, "the first call is stalled", func() bool {
		return strings.Contains(rdb.Info(t.Context(), "clients").Val(), "blocked_clients:1")
	})
	for name, call := range map[string]func(context.Context) error{"IsLeader": elector.IsLeader, "Resign": elector.Resign} {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		done := make(chan error, 1)
		go func() { done <- call(ctx) }()
		if err := testredis.Receive(t, name+" returns", done); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(name, err)
		}
	}
}
