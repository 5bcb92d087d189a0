// Package pool has the one kind of pool that the drop-in for redsync can use.
package pool

import (
	"context"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/go-redsync/redsync/v4/redis"
)

// Pool is a fencelock client in the form of redsync's pool.
type Pool struct {
	// Client is nil if Err says why there is none.
	Client *fencelock.Client
	Err    error
	// Original is redsync's pool for the same server; nil if the program gave only a fencelock client.
	Original redis.Pool
}

// Get serves the parts of a program that still use redsync itself.
func (p *Pool) Get(ctx context.Context) (redis.Conn, error) {
	if p.Original == nil {
		return nil, dropin.Invalid("redsync's own code needs connections, which the pool of a fencelock client lacks; " +
			"make the pool by goredis.NewPool")
	}
	return p.Original.Get(ctx)
}
