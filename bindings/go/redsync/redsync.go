// Package redsync replaces github.com/go-redsync/redsync/v4, on one server. Change two imports:
//
//	"github.com/fencelock/fencelock/bindings/go/redsync"
//	"github.com/fencelock/fencelock/bindings/go/redsync/redis/goredis/v9"
//
// Keys and errors are redsync's, so old and new programs exclude each other. A mutex still expires unless it is
// extended. Waiters get the lock in the order of their calls, and [Mutex.Fence] is a fencing token.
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
