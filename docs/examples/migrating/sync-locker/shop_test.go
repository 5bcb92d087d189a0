package shop

import (
	"os"
	"sync"
	"sync/atomic"
	"testing"

	fencelock "github.com/fencelock/fencelock/bindings/go"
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

func TestNoItemIsSoldTwice(t *testing.T) {
	rdb := connect(t)
	client, err := fencelock.Connect(t.Context(), os.Getenv("REDIS_URL"))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	rdb.Set(t.Context(), "items", 10, 0)
	stock := NewStock(rdb, client)
	var sales atomic.Int32
	var customers sync.WaitGroup
	for range 30 {
		customers.Go(func() {
			if sold, err := stock.Sell(t.Context()); err != nil {
				t.Error(err)
			} else if sold {
				sales.Add(1)
			}
		})
	}
	customers.Wait()
	if sales.Load() != 10 {
		t.Fatal(sales.Load(), "sales")
	}
}
