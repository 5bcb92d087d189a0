package gocronfencelock

import (
	"errors"
	"testing"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/redis/go-redis/v9"
)

func TestJobsRunOnAnEvictingServer(t *testing.T) {
	t.Parallel()
	server := testredis.Start(t, "maxmemory 100mb", "maxmemory-policy allkeys-lru")
	client, err := fencelock.Connect(t.Context(), server.URL(), fencelock.Lazy())
	must(t, err)
	defer client.Close()
	lock, err := NewLocker(client).Lock(t.Context(), "report")
	must(t, err)
	must(t, lock.Unlock(t.Context()))
	must(t, NewElector(client, "leader").IsLeader(t.Context()))
}

func TestAClientThatHasSelectedADatabaseRunsNoJob(t *testing.T) {
	t.Parallel()
	rdb := redis.NewClient(&redis.Options{Addr: testredis.Start(t).Address, PoolSize: 1})
	defer rdb.Close()
	must(t, rdb.Do(t.Context(), "SELECT", 3).Err())
	locker, err := NewRedisLocker(rdb)
	must(t, err)
	if _, err := locker.Lock(t.Context(), "report"); !errors.Is(err, fencelock.ErrInvalidArgument) {
		t.Fatalf("got %v", err)
	}
}
