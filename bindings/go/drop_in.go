package fencelock

import (
	"context"
	"errors"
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
		lease.(*Lease).cancelContexts()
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
		return valid, withContextCause(ctx, publicError(err))
	}
	dropin.FixedExpiry = func(expiry time.Duration, token *string) any {
		return LockOption{named: engine.TimeOption("expiry", expiry), set: func(o *engine.Lock) {
			if token != nil {
				o.Options = append(o.Options, engine.TextOption("token", *token))
			}
		}}
	}
	dropin.PollInterval = func(interval time.Duration) any {
		return LockOption{named: engine.TimeOption("poll_interval", interval)}
	}
	dropin.AttemptTimeout = func(timeout time.Duration) any {
		return LockOption{named: engine.TimeOption("attempt_timeout", timeout)}
	}
	dropin.OfDropIn = func() any { return LockOption{named: engine.FlagOption("drop_in", true)} }
	dropin.Invalid = invalidArgument
	dropin.IsOfFullServer = func(err error) bool {
		ours, ok := errors.AsType[*Error](err)
		return ok && ours.isServerFull
	}
}
