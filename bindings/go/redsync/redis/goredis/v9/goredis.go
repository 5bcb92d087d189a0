// Package goredis replaces redsync's package of the same name, for go-redis v9.
package goredis

import (
	"github.com/fencelock/fencelock/bindings/go/goredisfencelock"
	"github.com/fencelock/fencelock/bindings/go/redsync/internal/pool"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	original "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

// NewPool returns a pool for the server of this client, by [goredisfencelock.Shared]. If the client's settings can't
// be read, each call of a mutex fails with that error. The pool also works with redsync itself.
func NewPool(delegate redis.UniversalClient) redsyncredis.Pool {
	client, err := goredisfencelock.Shared(delegate)
	return &pool.Pool{Client: client, Err: err, Original: original.NewPool(delegate)}
}
