// Package dropin exposes the calls that only the drop-ins for other libraries may make. Package fencelock assigns them
// in its init. Its types would be an import cycle here, so client is a *fencelock.Client, and lease a *fencelock.Lease.
//
// The drop-ins are separate modules, and may be older than this one. So keep what those of the last release use.
package dropin

import (
	"context"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

var (
	// OwnerToken returns the secret that identifies a held lease on the server.
	OwnerToken func(lease any) string
	// Abandon ends a lease without a release. Its lock stays taken until it expires, even after the client is closed.
	Abandon func(lease any)
	// Renew keeps the lock of an owner token taken for ttl at least, and returns whether the token held it.
	Renew func(ctx context.Context, client any, name, token string, ttl time.Duration) (bool, error)
	// ActOnToken checks or releases the lock, or changes its expiry, if this token holds it. On Redis, the token may be
	// any value of the lock's key.
	ActOnToken func(
		ctx context.Context, client any, name, token string, action engine.TokenAction, expiry time.Duration,
	) (engine.Validity, error)
	// FixedExpiry returns the fencelock.LockOption for a lock that lasts until the server expires it, once its lease is
	// abandoned. token is the value to store in the lock's key; nil for a random one.
	FixedExpiry func(expiry time.Duration, token *string) any
	// PollInterval returns the fencelock.LockOption for the least time between a waiter's polls. A waiter polls because
	// another library's release notifies nobody.
	PollInterval func(interval time.Duration) any
	// AttemptTimeout returns the fencelock.LockOption for how long the server may take for a single attempt. Unlike a
	// context's deadline, it does not count a short recovery pause.
	AttemptTimeout func(timeout time.Duration) any
	// OfDropIn returns the fencelock.LockOption for a drop-in's lock. As in the replaced library, such a lock is granted
	// even on a Redis that may evict it.
	OfDropIn func() any
	// Invalid makes a *fencelock.Error of the kind ErrInvalidArgument.
	Invalid func(message string) error
	// IsOfFullServer reports whether Redis has refused a call because it is at its maxmemory.
	IsOfFullServer func(err error) bool
	// NewKeyCheck returns the KeyCheck for redisClient, a go-redis client. client is the fencelock client that was made
	// from its options. Package goredisfencelock assigns it.
	NewKeyCheck func(redisClient, client any) KeyCheck
)

// KeyCheck makes sure that a drop-in locks where the program's Redis client would.
type KeyCheck interface {
	// Verify fails with ErrInvalidArgument if the keys differ, and with ErrUnavailable if it gets no answer. name is the
	// lock that the caller wants. After one successful check, Verify sends further requests only for a client that the
	// program has wrapped.
	Verify(ctx context.Context, name string) error
}
