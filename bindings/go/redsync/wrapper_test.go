package redsync_test

import (
	"context"
	"errors"
	"testing"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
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

// blocked gets no reply to SetNX until its channel is closed.
type blocked struct {
	redis.UniversalClient
	until chan struct{}
}

func (b blocked) SetNX(context.Context, string, any, time.Duration) *redis.BoolCmd {
	<-b.until
	panic("an unexpected call of a mock")
}

func TestACheckThatCannotRunRefusesNothing(t *testing.T) {
	client := blocked{start(t).rdb, make(chan struct{})}
	locks := redsync.New(goredis.NewPool(client))
	must(t, locks.NewMutex("a", redsync.WithExpiry(time.Hour)).TryLock())
	close(client.until)
	must(t, locks.NewMutex("b", redsync.WithExpiry(time.Hour)).TryLock())
}

func TestAnUnusedPasswordIsAccepted(t *testing.T) {
	client := redis.NewClient(&redis.Options{Addr: start(t).rdb.Options().Addr, Password: "unused"})
	defer client.Close()
	must(t, client.Ping(context.Background()).Err())
	must(t, redsync.New(goredis.NewPool(client)).NewMutex("a", redsync.WithExpiry(time.Hour)).TryLock())
}
