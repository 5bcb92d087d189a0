package fencelock

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// AcquireStart describes an acquire that begins.
type AcquireStart struct {
	// Name is the lock's name, without the client's prefix. For [Client.LockAll], it is the first name.
	Name string
	// Group is the lock's [Group], or "default".
	Group string
}

// AcquireEnd says how an acquire has ended.
type AcquireEnd struct {
	// Outcome is as in the measurements: "acquired", "busy" for a single attempt at a lock that is taken, or an error's
	// name, such as "acquire_timeout", "cancelled" or "unavailable".
	Outcome string
	// Err is the caller's error; nil for "acquired" and "busy".
	Err error
	// Fence is the lease's fencing token; 0 without a lease.
	Fence uint64
	// Waited is [Lease.Waited]; 0 without a lease.
	Waited time.Duration
}

// AcquireHook is called when an acquire begins, with the caller's context. The function that it returns, unless that is
// nil, is called when the acquire ends. Both run on the caller's goroutine. A panic in them is logged.
type AcquireHook func(context.Context, AcquireStart) func(AcquireEnd)

var acquireHooks hooks[AcquireHook]

// TraceAcquires calls a hook for each acquire of every client, until remove is called. Use it to create tracing spans, as
// the module otelfencelock does for OpenTelemetry.
func TraceAcquires(hook AcquireHook) (remove func()) {
	if hook == nil {
		panic("fencelock: TraceAcquires was given nil; pass a function")
	}
	return acquireHooks.add(hook)
}

// acquireTraced is acquireUntraced, surrounded by the calls of these hooks.
func (c *Client) acquireTraced(
	ctx context.Context, hooks []*AcquireHook, limit time.Duration, locks []engine.Lock,
) ([]*Lease, error) {
	start := AcquireStart{Name: locks[0].Name, Group: engine.DefaultGroup}
	if group := locks[0].Option("group"); group.IsText {
		start.Group = group.Text
	}
	ends := make([]func(AcquireEnd), len(hooks))
	for i, hook := range hooks {
		callLoggingPanic(func() { ends[i] = (*hook)(ctx, start) })
	}
	leases, err := c.acquireUntraced(ctx, limit, locks)
	end := AcquireEnd{Outcome: "internal", Err: err}
	var lockErr *Error
	switch {
	case err == nil:
		end = AcquireEnd{Outcome: "acquired", Fence: leases[0].Fence(), Waited: leases[0].Waited()}
	case !errors.As(err, &lockErr):
	case lockErr.isBusy:
		end = AcquireEnd{Outcome: "busy"}
	default:
		end.Outcome = engine.CodeName(cmp.Or(lockErr.measuredCode, lockErr.Code))
	}
	for _, onEnd := range ends {
		if onEnd != nil {
			callLoggingPanic(func() { onEnd(end) })
		}
	}
	return leases, err
}
