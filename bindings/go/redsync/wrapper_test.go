package redsync_test

import (
	"context"
	"errors"
	"testing"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/fencelock/fencelock/bindings/go/redsync"
	"github.com/fencelock/fencelock/bindings/go/redsync/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

func TestAnUnhashableWrapperOfAClientLocks(t *testing.T) {
	type traced struct {
		redis.UniversalClient
		tags []string
	}
	s := start(t)
	must(t, redsync.New(goredis.NewPool(traced{s.rdb, []string{"shop"}})).NewMutex("a").TryLock())
}

// renaming adds a prefix to the key that redsync locks.
type renaming struct{ redis.UniversalClient }

func (r renaming) SetNX(ctx context.Context, key string, value any, expiry time.Duration) *redis.BoolCmd {
	return r.UniversalClient.SetNX(ctx, "tenant:"+key, value, expiry)
}

func TestAClientWithOtherKeysIsRefused(t *testing.T) {
	s := start(t)
	selected := redis.NewClient(&redis.Options{Addr: s.rdb.Options().Addr, PoolSize: 1})
	defer selected.Close()
	must(t, selected.Do(context.Background(), "SELECT", 3).Err())
	for _, client := range []redis.UniversalClient{renaming{s.rdb}, selected} {
		if err := redsync.New(goredis.NewPool(client)).NewMutex("a").TryLock(); !errors.Is(err, fencelock.ErrInvalidArgument) {
			t.Fatalf("a %T got %v", client, err)
		}
	}
}

func TestAClientThatHasMovedToAnotherDatabaseIsRefused(t *testing.T) {
	client := redis.NewClient(&redis.Options{Addr: start(t).rdb.Options().Addr, PoolSize: 2})
	defer client.Close()
	locks := redsync.New(goredis.NewPool(client))
	must(t, locks.NewMutex("a", redsync.WithExpiry(time.Hour)).TryLock())
	// This takes the pool's connection, so the next command opens one with the new options.
	taken := client.Conn()
	defer taken.Close()
	must(t, taken.Ping(context.Background()).Err())
	client.Options().DB = 3
	if err := locks.NewMutex("b").TryLock(); !errors.Is(err, fencelock.ErrInvalidArgument) {
		t.Fatalf("got %v", err)
	}
}

// stubbed has the test's own SetNX.
type stubbed struct {
	redis.UniversalClient
	setNX func(ctx context.Context, key string, value any, expiry time.Duration) *redis.BoolCmd
}

func (s *stubbed) SetNX(ctx context.Context, key string, value any, expiry time.Duration) *redis.BoolCmd {
	return s.setNX(ctx, key, value, expiry)
}

func tryLockBy(client redis.UniversalClient, name string) error {
	return redsync.New(goredis.NewPool(client)).NewMutex(name, redsync.WithExpiry(time.Hour)).TryLock()
}

func TestAMockLocksWithoutACheck(t *testing.T) {
	s := start(t)
	must(t, tryLockBy(&stubbed{s.rdb, func(context.Context, string, any, time.Duration) *redis.BoolCmd {
		panic("an unexpected call of a mock")
	}}, "a"))
	must(t, tryLockBy(&stubbed{s.rdb, func(context.Context, string, any, time.Duration) *redis.BoolCmd {
		return redis.NewBoolResult(true, nil)
	}}, "b"))
}

func TestAWrapperIsCheckedAtEachLock(t *testing.T) {
	s := start(t)
	client := &stubbed{s.rdb, s.rdb.SetNX}
	must(t, tryLockBy(client, "a"))
	client.setNX = renaming{s.rdb}.SetNX
	if err := tryLockBy(client, "b"); !errors.Is(err, fencelock.ErrInvalidArgument) {
		t.Fatalf("got %v", err)
	}
}

func TestAFailedCheckGrantsNoLockUnlessTheClientRecovers(t *testing.T) {
	s, failures := start(t), 3
	client := &stubbed{s.rdb, func(ctx context.Context, key string, value any, expiry time.Duration) *redis.BoolCmd {
		if failures--; failures >= 0 {
			return redis.NewBoolResult(false, redis.ErrPoolTimeout)
		}
		return s.rdb.SetNX(ctx, key, value, expiry)
	}}
	if err := tryLockBy(client, "a"); !errors.Is(err, fencelock.ErrUnavailable) {
		t.Fatalf("got %v", err)
	}
	must(t, tryLockBy(client, "a"))
}

func TestTheEngineConnectsWhileTheProbeIsWritten(t *testing.T) {
	s := start(t)
	countConnections := func() string {
		return s.rdb.InfoMap(t.Context(), "stats").Item("Stats", "total_connections_received")
	}
	before := countConnections()
	must(t, tryLockBy(&stubbed{s.rdb, func(ctx context.Context, key string, value any, expiry time.Duration) *redis.BoolCmd {
		testredis.Eventually(t, "the engine's connection", func() bool { return countConnections() != before })
		return s.rdb.SetNX(ctx, key, value, expiry)
	}}, "a"))
}

func TestABusyClientGetsNoLockWithoutItsAnswer(t *testing.T) {
	s := start(t)
	client := redis.NewClient(&redis.Options{Addr: s.server.Address, PoolSize: 1, PoolTimeout: time.Hour})
	defer client.Close()
	taken := client.Conn()
	defer taken.Close()
	must(t, taken.Select(t.Context(), 3).Err())
	mutex := redsync.New(goredis.NewPool(client)).NewMutex("a", redsync.WithExpiry(time.Hour), redsync.WithTimeoutFactor(0.0001))
	if err := mutex.TryLock(); !errors.Is(err, fencelock.ErrUnavailable) {
		t.Fatalf("got %v", err)
	}
}

func TestANarrowACLLocksUnlessTheClientHasSelectedADatabase(t *testing.T) {
	s := start(t)
	must(t, s.rdb.Do(t.Context(), "ACL", "SETUSER", "exact", "on", ">secret", "~a", "~{a*", "&*", "+@all").Err())
	for database, want := range map[int]error{0: nil, 3: fencelock.ErrInvalidArgument} {
		client := redis.NewClient(&redis.Options{Addr: s.server.Address, Username: "exact", Password: "secret", PoolSize: 1})
		defer client.Close()
		must(t, client.Do(t.Context(), "SELECT", database).Err())
		if err := tryLockBy(client, "a"); !errors.Is(err, want) {
			t.Errorf("database %d: got %v", database, err)
		}
	}
}

func TestAnUnusedPasswordIsAccepted(t *testing.T) {
	client := redis.NewClient(&redis.Options{Addr: start(t).rdb.Options().Addr, Password: "unused"})
	defer client.Close()
	must(t, client.Ping(context.Background()).Err())
	must(t, redsync.New(goredis.NewPool(client)).NewMutex("a", redsync.WithExpiry(time.Hour)).TryLock())
}
