package fencelock

import (
	"context"
	"runtime"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/fencelock/fencelock/bindings/go/internal/engine"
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
		if token == "" {
			// Older drop-ins probe for ZooKeeper this way. A renewal refuses the token too, without a request.
			return dropin.Renew(ctx, client, name, token, time.Second)
		}
		valid, err := dropin.ActOnToken(ctx, client, name, token, engine.TokenRelease, 0)
		return valid.WasHeld, err
	}
	dropin.Renew = func(ctx context.Context, client any, name, token string, ttl time.Duration) (bool, error) {
		valid, err := dropin.ActOnToken(ctx, client, name, token, engine.TokenAtLeast, ttl)
		return valid.WasHeld, err
	}
	dropin.ActOnToken = func(
		ctx context.Context, client any, name, token string, action engine.TokenAction, expiry time.Duration,
	) (engine.Validity, error) {
		defer runtime.KeepAlive(client)
		valid, err := client.(*Client).engine.ActOnToken(ctx, name, token, action, expiry)
		return valid, because(ctx, shown(err))
	}
	dropin.FixedExpiry = func(expiry time.Duration, token *string) any {
		return LockOption{set: func(o *engine.Lock) { o.Expiry, o.Token = &expiry, token }}
	}
	dropin.Invalid = invalid
}
