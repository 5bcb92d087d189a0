package redsync_test

import (
	"testing"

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
