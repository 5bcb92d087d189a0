// Package dropin has the calls that only the drop-ins for other libraries may make. Package fencelock sets them, and
// its types can't be named here: a client is a *fencelock.Client, and a lease a *fencelock.Lease.
//
// The drop-ins are modules of their own, and may be older than this one. So nothing is changed or removed here.
package dropin

import (
	"context"
	"time"
)

var (
	// OwnerToken is the secret by which the server knows a lease that is held.
	OwnerToken func(lease any) string
	// Abandon ends a lease without a release. Its lock stays taken until it expires, even after the client is closed.
	Abandon func(lease any)
	// Release releases the lease that has an owner token, and returns whether the token held the lock.
	Release func(ctx context.Context, client any, name, token string) (bool, error)
	// Renew keeps the lock of an owner token taken for ttl at least, and returns whether the token held it.
	Renew func(ctx context.Context, client any, name, token string, ttl time.Duration) (bool, error)
	// Invalid makes a *fencelock.Error of the kind ErrInvalidArgument.
	Invalid func(message string) error
)
