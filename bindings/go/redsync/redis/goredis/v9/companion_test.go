package goredis

import (
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/fencelock/fencelock/bindings/go/redsync"
	"github.com/redis/go-redis/v9"
)

// No regular check happens during the tests of this package.
func init() { closeCheckInterval = time.Hour }

func TestANewClientClosesTheCompanionsOfClosedOnes(t *testing.T) {
	server := testredis.Start(t)
	for range 20 {
		rdb := redis.NewClient(&redis.Options{Addr: server.Address, ReadTimeout: testredis.HangLimit})
		mutex := redsync.New(NewPool(rdb)).NewMutex("a", redsync.WithExpiry(time.Hour))
		testredis.Must(t, mutex.Lock())
		_, err := mutex.Unlock()
		testredis.Must(t, err)
		testredis.Eventually(t, "only the new companion is left", func() bool {
			companionsMutex.Lock()
			defer companionsMutex.Unlock()
			return len(companions) == 1
		})
		testredis.Must(t, rdb.Close())
	}
}
