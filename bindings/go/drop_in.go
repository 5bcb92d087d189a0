package fencelock

import (
	"context"
	"runtime"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
)

func init() {
	dropin.OwnerToken = func(lease any) string {
		defer runtime.KeepAlive(lease)
		return lease.(*Lease).engine.OwnerToken()
	}
	dropin.Abandon = func(lease any) {
		lease.(*Lease).engine.Abandon()
		lease.(*Lease).end()
	}
	dropin.Release = func(ctx context.Context, client any, name, token string) (bool, error) {
		return client.(*Client).byToken(ctx, name, token, nil)
	}
	dropin.Renew = func(ctx context.Context, client any, name, token string, ttl time.Duration) (bool, error) {
		return client.(*Client).byToken(ctx, name, token, &ttl)
	}
	dropin.Invalid = invalid
}

func (c *Client) byToken(ctx context.Context, name, token string, ttl *time.Duration) (bool, error) {
	defer runtime.KeepAlive(c)
	wasHeld, err := c.engine.ByToken(ctx, name, token, ttl)
	return wasHeld && err == nil, because(ctx, shown(err))
}
