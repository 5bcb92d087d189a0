// Package goredis replaces redsync's package of the same name, for go-redis v9.
package goredis

import (
	"context"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/redsync/internal/pool"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	original "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

func init() {
	// go-redis doesn't export the type of its error replies, which is also that of Nil.
	pool.FullServerError = asTypeOf(redis.Nil, pool.FullServerReply)
}

func asTypeOf[T ~string](_ T, text string) T { return T(text) }

// NewPool returns a pool for the server of this client. If goredisfencelock.Connect can't read the client's settings,
// each call of a mutex fails with that error. The pool also works with redsync itself.
//
// Before the first lock, the pool writes a short-lived key through the client, to check that it uses the server and
// database that its options name. If not, locks fail with ErrInvalidArgument. No lock is granted until the check has an
// answer. A program's own wrapper of a client is checked before each lock.
//
// fencelock has a connection of its own for each go-redis client, and closes it within 0.1 s after that client.
func NewPool(delegate redis.UniversalClient) redsyncredis.Pool {
	return &pool.Pool{
		Borrow:    func() (*fencelock.Client, func(), error) { return borrow(delegate) },
		CheckKeys: func(ctx context.Context, name string) error { return checkKeys(ctx, delegate, name) },
		Original:  original.NewPool(delegate),
	}
}
