package redsync_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/fencelock/fencelock/bindings/go/redsync"
	"github.com/fencelock/fencelock/bindings/go/redsync/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"go.uber.org/goleak"
)

func TestAMutexWorksOnMiniredis(t *testing.T) {
	t.Parallel()
	fake := miniredis.RunT(t)
	rdb := redis.NewClient(&redis.Options{Addr: fake.Addr()})
	defer rdb.Close()
	newMutex := func() *redsync.Mutex {
		return redsync.New(goredis.NewPool(rdb)).NewMutex("a", redsync.WithExpiry(time.Hour), redsync.WithRetryDelay(time.Minute))
	}
	holder, waiter, done := newMutex(), newMutex(), make(chan error)
	expectResults(t, []string{errorKind(holder.Lock()), errorKind(waiter.TryLock()), resultKind(holder.Extend()), resultKind(holder.Valid())}, "nil taken nil nil")
	go func() { done <- waiter.Lock() }()
	client, _ := connectTo(t, "redis://"+fake.Addr())
	testredis.Eventually(t, "a waiter", func() bool {
		seen, _ := client.Inspect(t.Context(), "a")
		return seen.Waiters == 1
	})
	expectResults(t, []string{resultKind(holder.Unlock()), errorKind(<-done), resultKind(holder.Unlock())}, "nil nil taken")
	if left := fake.TTL("a"); left != time.Hour || waiter.Fence() <= holder.Fence() {
		t.Error(left, holder.Fence(), waiter.Fence())
	}
	fake.FastForward(time.Hour)
	expectResults(t, []string{resultKind(waiter.Unlock()), errorKind(holder.TryLock())}, "expired nil")
}

// The test is not parallel, as it looks at all goroutines of the process.
func TestClosingGoRedisLeavesNoGoroutineAndNoConnection(t *testing.T) {
	s := start(t)
	connections := func() int { return strings.Count(s.rdb.ClientList(t.Context()).Val(), "\n") }
	before, known := connections(), goleak.IgnoreCurrent()
	rdb := redis.NewClient(&redis.Options{Addr: s.server.Address, DB: 1})
	for _, name := range []string{"a", "b"} {
		must(t, redsync.New(goredis.NewPool(rdb)).NewMutex(name, redsync.WithExpiry(time.Hour)).Lock())
	}
	must(t, rdb.Close())
	testredis.Eventually(t, "the goroutines have ended", func() bool { return goleak.Find(known) == nil })
	testredis.Eventually(t, "the connections are closed", func() bool { return connections() == before })
	if held := s.rdb.Exists(t.Context(), "a", "b").Val(); held != 2 {
		t.Error("[broken promise] locks that have outlasted their client:", held)
	}
}

func TestPoolsOfAnOpenGoRedisClientShareOneClient(t *testing.T) {
	t.Parallel()
	s := start(t)
	rdb := redis.NewClient(&redis.Options{Addr: s.server.Address})
	defer rdb.Close()
	// Each fencelock client subscribes to channels with its own id. Connections can't be counted
	// instead, as the native library opens more of them for its callers.
	channelsAfterLock := func(name string) []string {
		must(t, redsync.New(goredis.NewPool(rdb)).NewMutex(name, redsync.WithExpiry(time.Hour)).Lock())
		testredis.Eventually(t, "go-redis has connected", func() bool { return rdb.PoolStats().IdleConns == 1 })
		return slices.Sorted(slices.Values(s.rdb.PubSubChannels(t.Context(), "*").Val()))
	}
	first := channelsAfterLock("a")
	// No event shows that a client stays open.
	time.Sleep(300 * time.Millisecond)
	if second := channelsAfterLock("b"); len(first) == 0 || !slices.Equal(first, second) {
		t.Errorf("the channels were %q, and then %q", first, second)
	}
}
