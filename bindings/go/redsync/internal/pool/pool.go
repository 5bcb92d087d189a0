// Package pool provides the only redsync pool that the drop-in accepts.
package pool

import (
	"context"
	"errors"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/go-redsync/redsync/v4/redis"
)

// FullServerReply is how Redis refuses a write at its maxmemory.
const FullServerReply = "OOM command not allowed when used memory > 'maxmemory'."

// FullServerError is that reply as an error. The adapter for go-redis replaces it with that library's error, so a program
// without the adapter needs no go-redis.
var FullServerError = errors.New(FullServerReply)

// Pool adapts a fencelock client to redsync's pool interface.
type Pool struct {
	// Borrow returns the client for one call, and a function to call at its end.
	Borrow func() (client *fencelock.Client, done func(), err error)
	// CheckKeys fails if the program's go-redis client sees other keys than the fencelock client from Borrow, or gives
	// no answer. It is called between Borrow and done, and is nil if the program gave only a fencelock client.
	CheckKeys func(ctx context.Context, name string) error
	// Original is redsync's pool for the same server; nil if the program gave only a fencelock client.
	Original redis.Pool
}

// Of makes a pool that always lends this client, or always fails with err.
func Of(client *fencelock.Client, err error) *Pool {
	return &Pool{Borrow: func() (*fencelock.Client, func(), error) { return client, func() {}, err }}
}

// Get returns a connection of the Original pool, for the parts of a program that still use redsync itself.
func (p *Pool) Get(ctx context.Context) (redis.Conn, error) {
	if p.Original == nil {
		return nil, dropin.Invalid("redsync's own code needs connections, which the pool of a fencelock client lacks; " +
			"make the pool by goredis.NewPool")
	}
	return p.Original.Get(ctx)
}
