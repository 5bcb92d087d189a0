package shop

import (
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"
)

func connect(t *testing.T) *redis.Client {
	options, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	if err != nil {
		t.Fatal(err)
	}
	rdb := redis.NewClient(options)
	t.Cleanup(func() { rdb.Close() })
	return rdb
}

func TestAnInvoiceIsChargedOnce(t *testing.T) {
	var charges atomic.Int32
	var hosts sync.WaitGroup
	for range 8 {
		shop, err := Open(t.Context(), connect(t))
		if err != nil {
			t.Fatal(err)
		}
		defer shop.Close()
		hosts.Go(func() {
			if err := shop.Pay(t.Context(), "17", func() { charges.Add(1) }); err != nil {
				t.Error(err)
			}
		})
	}
	hosts.Wait()
	if charges.Load() != 1 {
		t.Fatal(charges.Load(), "charges")
	}
}
