package goredisfencelock_test

// This test is an example that docs/languages/go.md links to.

import (
	"slices"
	"testing"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/goredisfencelock"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/redis/go-redis/v9"
)

func TestTheManualsCommandsRun(t *testing.T) {
	ctx, rdb := t.Context(), redis.NewClient(&redis.Options{Addr: testredis.Start(t).Address})
	defer rdb.Close()
	client, err := goredisfencelock.Connect(ctx, rdb)
	testredis.Must(t, err)
	defer client.Close()
	lease, err := client.Lock(ctx, "invoice-17", fencelock.TTL(time.Hour))
	testredis.Must(t, err)

	data := goredisfencelock.Fenced(rdb, lease)
	replies, err := data.Run(ctx,
		fencelock.Command{"INCRBY", "{invoice-17}:total", 5},
		fencelock.Command{"RPUSH", "{invoice-17}:log", "fee"},
	) // ErrLost if the lease has ended
	if !slices.Equal(replies, []any{int64(5), int64(1)}) {
		t.Fatal(replies, err)
	}
}
