// Command example checks a cart out.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"slices"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/goredisfencelock"
	"github.com/redis/go-redis/v9"
)

func main() {
	if err := checkout(context.Background(), "item-7", "item-2", "item-7"); err != nil {
		log.Fatal(err)
	}
}

func checkout(ctx context.Context, cart ...string) error {
	options, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	if err != nil {
		return err
	}
	rdb := redis.NewClient(options)
	client, err := goredisfencelock.Connect(ctx, rdb)
	if err != nil {
		return err
	}
	defer client.Close()
	items := slices.Compact(slices.Sorted(slices.Values(cart)))
	return client.WithLocks(ctx, items, func(ctx context.Context, leases fencelock.Leases) error {
		fmt.Println("writing with fencing token", leases[0].Fence())
		var sales []fencelock.Command
		for _, item := range cart {
			sales = append(sales, fencelock.Command{"DECR", "stock:" + item})
		}
		_, err := goredisfencelock.FencedAll(rdb, leases).Run(ctx, sales...) // a loss cancels ctx
		return err
	})
}
