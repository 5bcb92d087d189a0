package redsync_test

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/goredisfencelock"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/fencelock/fencelock/bindings/go/redsync"
	"github.com/fencelock/fencelock/bindings/go/redsync/redis/goredis/v9"
	original "github.com/go-redsync/redsync/v4"
	originalgoredis "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

var must = testredis.Must

// fixture is a private server, with a client of the drop-in (ours) and one of redsync (theirs).
type fixture struct {
	server *testredis.Server
	rdb    *redis.Client
	ours   *redsync.Redsync
	theirs *original.Redsync
}

func start(t testing.TB) fixture {
	server := testredis.Start(t)
	rdb := redis.NewClient(&redis.Options{Addr: server.Address, DB: 1, ReadTimeout: testredis.HangLimit})
	t.Cleanup(func() { rdb.Close() })
	return fixture{server, rdb, redsync.New(goredis.NewPool(rdb)), original.New(originalgoredis.NewPool(rdb))}
}

func (s fixture) awaitExpiry(t *testing.T, name string) {
	testredis.Eventually(t, "the key expires", func() bool { return s.rdb.Exists(t.Context(), name).Val() == 0 })
}

// mutex is what the two libraries have in common.
type mutex interface {
	Lock() error
	LockContext(context.Context) error
	TryLock() error
	Unlock() (bool, error)
	Extend() (bool, error)
	Valid() (bool, error)
	Value() string
	Until() time.Time
}

// errorKind names an error by redsync's own types.
func errorKind(err error) string {
	var taken *original.ErrTaken
	var failed *original.RedisError
	switch {
	case err == nil:
		return "nil"
	case errors.As(err, &taken):
		return "taken"
	case errors.As(err, &failed):
		return "redis"
	case err == original.ErrFailed:
		return "failed"
	case errors.Is(err, original.ErrLockAlreadyExpired):
		return "expired"
	}
	return err.Error()
}

func resultKind(ok bool, err error) string {
	if ok != (err == nil) {
		return "the result and the error disagree"
	}
	return errorKind(err)
}

func expectResults(t *testing.T, got []string, want string) {
	t.Helper()
	if !slices.Equal(got, strings.Fields(want)) {
		t.Errorf("%v, not %s", got, want)
	}
}

// libraries makes mutexes with 3 tries that are 20 ms apart.
func (s fixture) libraries() map[string]func(name string, expiry time.Duration) mutex {
	const delay = 20 * time.Millisecond
	return map[string]func(string, time.Duration) mutex{
		"ours": func(name string, expiry time.Duration) mutex {
			return s.ours.NewMutex(name, redsync.WithExpiry(expiry), redsync.WithTries(3), redsync.WithRetryDelay(delay),
				redsync.WithTimeoutFactor(1))
		},
		"theirs": func(name string, expiry time.Duration) mutex {
			return s.theirs.NewMutex(name, original.WithExpiry(expiry), original.WithTries(3), original.WithRetryDelay(delay),
				original.WithTimeoutFactor(1))
		},
	}
}

func TestBothLibrariesExcludeEachOtherAndAnswerAlike(t *testing.T) {
	t.Parallel()
	s := start(t)
	over, cancel := context.WithCancel(t.Context())
	cancel()
	for one, newHolder := range s.libraries() {
		for other, newWaiter := range s.libraries() {
			t.Run(one+" and "+other, func(t *testing.T) {
				holder, waiter := newHolder("a", time.Hour), newWaiter("a", time.Hour)
				expectResults(t, []string{resultKind(holder.Unlock()), resultKind(holder.Extend()), resultKind(holder.Valid())}, "expired taken taken")
				must(t, holder.TryLock())
				if left := time.Until(holder.Until()); holder.Value() != s.rdb.Get(t.Context(), "a").Val() ||
					left < 58*time.Minute || left > time.Hour*99/100 {
					t.Error("wrong Value or Until", left)
				}
				expectResults(t, []string{errorKind(waiter.TryLock()), errorKind(waiter.Lock()), errorKind(waiter.LockContext(over))}, "taken taken failed")
				expectResults(t, []string{resultKind(waiter.Unlock()), resultKind(holder.Valid()), resultKind(holder.Extend())}, "taken nil nil")
				expectResults(t, []string{resultKind(holder.Unlock()), resultKind(holder.Unlock()), errorKind(waiter.TryLock())}, "nil expired nil")
				expectResults(t, []string{resultKind(holder.Unlock()), resultKind(holder.Extend()), resultKind(holder.Valid())}, "taken taken taken")
				expectResults(t, []string{resultKind(waiter.Unlock()), resultKind(waiter.Valid())}, "nil taken")
			})
		}
	}
}

func TestBothLibrariesAnswerAlikeWithoutAServer(t *testing.T) {
	t.Parallel()
	s := start(t)
	s.server.Stop()
	client, err := goredisfencelock.Connect(t.Context(), s.rdb, fencelock.Lazy(), fencelock.ResponseTimeout(200*time.Millisecond))
	must(t, err)
	defer client.Close()
	s.ours = redsync.New(redsync.NewPool(client))
	quick := redis.NewClient(&redis.Options{Addr: s.server.Address, MaxRetries: -1, DialerRetries: 1, DialerRetryTimeout: 1})
	defer quick.Close()
	s.theirs = original.New(originalgoredis.NewPool(quick))
	// The values stand for locks that were acquired before the outage.
	for _, m := range []mutex{
		s.ours.NewMutex("a", redsync.WithValue("held"), redsync.WithTries(2), redsync.WithExpiry(time.Minute)),
		s.theirs.NewMutex("a", original.WithValue("held"), original.WithTries(2), original.WithExpiry(time.Minute)),
	} {
		got := []string{resultKind(m.Valid()), resultKind(m.Extend()), resultKind(m.Unlock()), errorKind(m.TryLock()), errorKind(m.Lock())}
		expectResults(t, got, "redis redis redis redis redis")
	}
}

func TestAWaiterQueuesUntilTheReleaseOrItsDeadline(t *testing.T) {
	t.Parallel()
	s := start(t)
	client, err := goredisfencelock.Shared(s.rdb)
	must(t, err)
	holder := s.ours.NewMutex("a", redsync.WithExpiry(time.Hour))
	must(t, holder.Lock())
	for range 10 {
		late, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		expectResults(t, []string{errorKind(s.ours.NewMutex("a").LockContext(late))}, "failed")
		cancel()
	}
	testredis.Eventually(t, "the queue is empty", func() bool {
		seen, err := client.Inspect(t.Context(), "a")
		return err == nil && seen.Waiters == 0
	})
	calls, done := 0, make(chan error)
	waiter := s.ours.NewMutex("a", redsync.WithExpiry(time.Hour), redsync.WithTries(math.MaxInt),
		redsync.WithRetryDelayFunc(func(int) time.Duration { calls++; return time.Hour }))
	go func() { done <- waiter.Lock() }()
	testredis.Eventually(t, "a waiter", func() bool {
		seen, _ := client.Inspect(t.Context(), "a")
		return seen.Waiters == 1
	})
	expectResults(t, []string{resultKind(holder.Unlock()), errorKind(<-done), resultKind(waiter.Unlock())}, "nil nil nil")
	must(t, waiter.Lock())
	if calls != 1000 || waiter.Fence() <= holder.Fence() || holder.Fence() == 0 {
		t.Fatal(calls, waiter.Fence(), holder.Fence())
	}
}

// counter counts the lines of a log that name the lock "quiet".
type counter struct{ atomic.Int32 }

func (c *counter) Write(line []byte) (int, error) {
	c.Add(int32(strings.Count(string(line), "quiet")))
	return len(line), nil
}

func TestAMutexExpiresWithoutAWarning(t *testing.T) {
	t.Parallel()
	s, lines := start(t), &counter{}
	fencelock.SetLogger(slog.New(slog.NewTextHandler(lines, &slog.HandlerOptions{Level: slog.LevelWarn})))
	plain := s.ours.NewMutex("quiet", redsync.WithExpiry(4*time.Second), redsync.WithTimeoutFactor(1))
	again := s.ours.NewMutex("quiet too", redsync.WithExpiry(4*time.Second), redsync.WithSetNXOnExtend(), redsync.WithTimeoutFactor(1))
	must(t, errors.Join(again.Lock(), plain.Lock()))
	first := again.Fence()
	s.awaitExpiry(t, "quiet")
	s.awaitExpiry(t, "quiet too")
	expectResults(t, []string{resultKind(plain.Extend()), resultKind(plain.Unlock()), resultKind(again.Extend())}, "taken expired nil")
	if lines.Load() != 0 || again.Fence() <= first {
		t.Fatal(lines.Load(), first, again.Fence())
	}
}

func TestAValueLetsAnotherMutexExtendAndUnlock(t *testing.T) {
	t.Parallel()
	s := start(t)
	for _, newHolder := range s.libraries() {
		holder := newHolder("a", time.Minute)
		must(t, holder.TryLock())
		heir := s.ours.NewMutex("a", redsync.WithValue(holder.Value()), redsync.WithExpiry(time.Hour))
		expectResults(t, []string{resultKind(heir.Valid()), resultKind(heir.Extend()), errorKind(s.ours.NewMutex("a", redsync.WithExpiry(time.Hour)).TryLock())}, "nil nil taken")
		if left := s.rdb.PTTL(t.Context(), "a").Val(); left < 59*time.Minute || time.Until(heir.Until()) > left {
			t.Error(left, heir.Until())
		}
		expectResults(t, []string{resultKind(heir.Unlock()), resultKind(holder.Valid()), resultKind(holder.Unlock())}, "nil taken expired")
	}
	holder := s.ours.NewMutex("a", redsync.WithExpiry(time.Hour))
	must(t, holder.Lock())
	expectResults(t, []string{resultKind(original.New(goredis.NewPool(s.rdb)).NewMutex("a", original.WithValue(holder.Value())).Unlock())}, "nil")
}

func TestAChosenValueIsStoredAndASecondLockWithItWaits(t *testing.T) {
	t.Parallel()
	s := start(t)
	const value = "\xff\x00 a value of more than the 31 bytes of an owner token"
	newMutex := func() *redsync.Mutex {
		return s.ours.NewMutex("a", redsync.WithExpiry(time.Hour), redsync.WithTries(2), redsync.WithRetryDelay(20*time.Millisecond),
			redsync.WithGenValueFunc(func() (string, error) { return value, nil }))
	}
	holder := newMutex()
	must(t, holder.Lock())
	if got := errorKind(newMutex().Lock()); got != "taken" {
		t.Fatal("[broken promise] a second Lock with the holder's value:", got)
	}
	if stored := s.rdb.Get(t.Context(), "a").Val(); stored != value || holder.Value() != value {
		t.Errorf("the key has %q, and the mutex %q", stored, holder.Value())
	}
	expectResults(t, []string{resultKind(holder.Valid()), resultKind(holder.Extend()), resultKind(holder.Unlock())}, "nil nil nil")
	failing := redsync.WithGenValueFunc(func() (string, error) { return "", errors.New("broken") })
	expectResults(t, []string{errorKind(s.ours.NewMutex("a", failing).Lock())}, "broken")
}

func TestAMutexOutlastsItsCollectionAndItsProcess(t *testing.T) {
	if address := os.Getenv("CHILD_REDIS"); address != "" {
		rs := redsync.New(goredis.NewPool(redis.NewClient(&redis.Options{Addr: address, DB: 1})))
		must(t, rs.NewMutex("a", redsync.WithExpiry(time.Hour)).Lock())
		runtime.GC()
		must(t, rs.NewMutex("b", redsync.WithExpiry(time.Hour)).Lock())
		return
	}
	t.Parallel()
	s := start(t)
	child := exec.Command(os.Args[0], "-test.run", t.Name())
	child.Env = append(os.Environ(), "CHILD_REDIS="+s.server.Address)
	said, err := child.CombinedOutput()
	if err != nil || strings.Contains(string(said), "WARN") || s.rdb.Exists(t.Context(), "a", "b").Val() != 2 {
		t.Fatal(err, string(said))
	}
}

func TestWhatFencelockCannotDoIsRefused(t *testing.T) {
	t.Parallel()
	s := start(t)
	pool := goredis.NewPool(s.rdb)
	failover := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "locks", SentinelAddrs: []string{s.server.Address}})
	defer failover.Close()
	for says, m := range map[string]*redsync.Mutex{
		"majority":        redsync.New(pool, pool, pool).NewMutex("a"),
		"one pool":        redsync.New().NewMutex("a"),
		"import goredis":  redsync.New(originalgoredis.NewPool(s.rdb)).NewMutex("a"),
		"FailoverOptions": redsync.New(goredis.NewPool(failover)).NewMutex("a"),
		"nil":             redsync.New(redsync.NewPool(nil)).NewMutex("a"),
		"fl1-":            s.ours.NewMutex("a", redsync.WithGenValueFunc(func() (string, error) { return "fl1-mine", nil })),
		"expiry":          s.ours.NewMutex("a", redsync.WithExpiry(0)),
	} {
		if err := m.Lock(); !errors.Is(err, fencelock.ErrInvalidArgument) || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", says, err)
		}
		if slices.Contains([]string{resultKind(m.Unlock()), resultKind(m.Extend()), resultKind(m.Valid())}, "nil") {
			t.Errorf("%s: a call succeeded", says)
		}
	}
}

// BenchmarkLockAndUnlock alternates between the libraries, so that a busy machine slows both alike.
func BenchmarkLockAndUnlock(b *testing.B) {
	s := start(b)
	makers := [2]func() mutex{func() mutex { return s.ours.NewMutex("a") }, func() mutex { return s.theirs.NewMutex("b") }}
	var times [2][]float64
	for b.Loop() {
		for i, newMutex := range makers {
			begun := time.Now()
			for range 20 {
				m := newMutex()
				must(b, m.Lock())
				_, err := m.Unlock()
				must(b, err)
			}
			times[i] = append(times[i], time.Since(begun).Seconds()*1e6/20)
		}
	}
	median := func(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }
	b.ReportMetric(median(times[0]), "µs-fencelock")
	b.ReportMetric(median(times[1]), "µs-redsync")
	b.ReportMetric(median(times[0])/median(times[1]), "ratio")
}
