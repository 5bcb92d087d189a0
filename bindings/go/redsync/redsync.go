// Package redsync replaces github.com/go-redsync/redsync/v4, on one server. Change two imports:
//
//	"github.com/fencelock/fencelock/bindings/go/redsync"
//	"github.com/fencelock/fencelock/bindings/go/redsync/redis/goredis/v9"
//
// Keys and errors are redsync's, so old and new programs exclude each other. A mutex still expires unless it is
// extended. A waiter joins a queue after its first retry delay, and [Mutex.Fence] is a fencing token.
//
// It differs from redsync in these ways:
//   - The drop-in refuses pools from redigo, rueidis and valkey-go. It also refuses go-redis v8 and older. Instead,
//     build the pool from a fencelock client: redsync.New(redsync.NewPool(client)). Do the same if you use a go-redis
//     failover client, or want to set fencelock's client options.
//   - The drop-in refuses a client that renames keys, or has left its first database or address. The first lock checks
//     that through your client, and fails if the client gives no answer.
//   - If Redis is full, the error matches both redis.IsOOMError and fencelock.ErrUnavailable.
//   - A WithDriftFactor below 0.01 is treated as 0.01. mutex.Until() returns an expiry time that is 2 ms earlier than
//     redsync's. An Extend with a shorter expiry lowers it even if the call fails.
//   - If you use goleak, close the go-redis client before the leak check. fencelock's connection closes 0.1 s after
//     that client.
//   - A failed acquire never deletes another mutex's key. Suppose that WithGenValueFunc gives mutexes A and B the same
//     value, and A holds the lock. When B fails to get the lock, the original redsync might wrongly delete A's key. The
//     drop-in leaves A's key alone.
package redsync

import (
	"context"
	"errors"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/fencelock/fencelock/bindings/go/redsync/internal/pool"
	"github.com/go-redsync/redsync/v4/redis"
)

// Redsync makes the mutexes of one server.
type Redsync struct {
	pool *pool.Pool
}

// New takes one pool, from [NewPool] or this module's goredis.NewPool. With other pools, or several, each call of a
// mutex fails with fencelock.ErrInvalidArgument.
func New(pools ...redis.Pool) *Redsync {
	if len(pools) != 1 {
		return newFailingRedsync("redsync.New needs exactly one pool, as fencelock uses no majority of servers; " +
			"see \"Redlock on several servers\" in its manual")
	}
	ours, isFencelockPool := pools[0].(*pool.Pool)
	if !isFencelockPool {
		return newFailingRedsync("the pool is not fencelock's; import goredis from " +
			"github.com/fencelock/fencelock/bindings/go/redsync/redis/goredis/v9, or use redsync.NewPool")
	}
	return &Redsync{ours}
}

func newFailingRedsync(why string) *Redsync { return &Redsync{pool.Of(nil, dropin.Invalid(why))} }

// NewPool returns a pool for a fencelock client, which may have any options. With a client of ZooKeeper, each call of a
// mutex fails with fencelock.ErrInvalidArgument.
func NewPool(client *fencelock.Client) redis.Pool {
	if client == nil {
		return newFailingRedsync("redsync.NewPool was given nil; pass a fencelock client").pool
	}
	// No request is sent for an empty token. ZooKeeper's client refuses the call before it looks at the token.
	_, err := dropin.Renew(context.Background(), client, "-", "", time.Second)
	if errors.Is(err, fencelock.ErrUnsupported) {
		return newFailingRedsync("ZooKeeper has no locks that expire at a fixed time; use Client.Lock, or another server").pool
	}
	return pool.Of(client, nil)
}

// NewMutex returns an unlocked mutex. name is its key in Redis.
func (r *Redsync) NewMutex(name string, options ...Option) *Mutex {
	mutex := &Mutex{
		pool: r.pool, name: name, expiry: 8 * time.Second, tries: 32, delay: 150 * time.Millisecond, timeoutFactor: 0.05,
	}
	for _, option := range options {
		option.Apply(mutex)
	}
	return mutex
}
