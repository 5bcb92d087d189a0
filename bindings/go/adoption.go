package fencelock

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// Detach ends this lease without freeing the lock, and returns a text with which [Client.Adopt] takes the lease over, in
// any process and language. The lock stays taken for keep: 50 ms to 24 h, or 0 for the [TTL]. The text is a secret.
//
// Afterwards the lease counts as unlocked, and [Lease.Close] and the end of [Client.WithLock] do nothing. ctx may be the
// lease's context. Detach cancels that, so send the text under another one.
//
// The lease is still held if ctx was done before the call, after [ErrInvalidArgument], and after [ErrUnsupported]: on
// ZooKeeper, with [Shared], [Slots] or [Linger], and in [Client.Once]. After any other error the lease is over, and the
// lock may stay taken until it expires. These are [ErrLost], [ErrNotHeld], [ErrUnavailable], and those of ctx.
func (l *Lease) Detach(ctx context.Context, keep time.Duration) (string, error) {
	defer runtime.KeepAlive(l)
	if keep < 0 {
		return "", invalidArgument(fmt.Sprintf("lock %q: keep is negative; give 50 ms to 24 h, or 0 for the TTL", l.name))
	}
	if ctx.Err() != nil {
		return "", contextDoneError(ctx, "the context was done before the call; pass one that is not")
	}
	awaitText, err := l.engine.Detach(keep)
	if err != nil {
		return "", publicError(err)
	}
	l.cancelContexts()
	ctx, cancel := outliveLease(ctx)
	defer cancel()
	text, err := awaitText(ctx)
	if failure, isFailure := err.(*engine.Failure); isFailure && failure.ByContext {
		return "", contextDoneError(ctx, fmt.Sprintf("lock %q: %s", l.name, failure.Message))
	}
	return text, withContextCause(ctx, publicError(err))
}

// outliveLease revives a context that the end of its lease has just cancelled, as Detach does to the context of WithLock's
// work. The deadline still applies.
func outliveLease(ctx context.Context) (context.Context, context.CancelFunc) {
	if !errors.Is(context.Cause(ctx), ErrNotHeld) {
		return ctx, func() {}
	}
	if deadline, has := ctx.Deadline(); has {
		return context.WithDeadline(context.WithoutCancel(ctx), deadline)
	}
	return context.WithoutCancel(ctx), func() {}
}

// Adopt takes over the lease that [Lease.Detach] has turned into this text. No waiter gets the lock in between. The new
// lease has a greater fencing token and these options, and the caller must unlock it. ctx limits the wait for the
// server's response. If it ends first, the lease may be used up, and the lock is released.
//
// A text works once: Adopt fails with [ErrLost] if it was used before, or has expired. It fails with
// [ErrInvalidArgument] for a damaged text or another [Prefix], and with [ErrUnsupported] where Detach does. Other errors
// are those of [Client.Lock]. After [ErrUnavailable], call Adopt again with the same text.
func (c *Client) Adopt(ctx context.Context, text string, options ...LockOption) (*Lease, error) {
	name, err := engines()[0].DetachedName(text)
	if err != nil {
		return nil, publicError(err)
	}
	adopt := LockOption{named: engine.TextOption("adopt", text)}
	return c.Lock(ctx, name, append(slices.Clone(options), adopt)...)
}
