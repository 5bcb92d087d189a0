package fencelock

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// Lock acquires the lock with this name. If the lock is taken, Lock waits in a first-come, first-served queue until ctx is
// done or the time of [WaitAtMost] is over. The caller must unlock the returned [Lease]; ctx has no effect on the lease.
//
// The name has 1 to 512 bytes, including the client's [Prefix]. Locks are not reentrant: a goroutine that already holds
// the lock waits for itself.
//
// Lock fails with [ErrTimeout] at ctx's deadline, and with [ErrCancelled] if ctx is cancelled. In both cases the caller
// leaves the queue, and holds no lock. If the server can't be reached until the deadline, or for 30 s without one, Lock
// fails with [ErrUnavailable]; see [OutlastOutage]. Other errors are [ErrDenied], [ErrClosed], [ErrInvalidArgument] and
// [ErrBackend].
//
// At the deadline, Lock waits up to 20 ms for the server's last response. If none comes, the error matches both
// ErrTimeout and ErrUnavailable. It matches [context.DeadlineExceeded] in either case.
func (c *Client) Lock(ctx context.Context, name string, options ...LockOption) (*Lease, error) {
	leases, err := c.acquire(ctx, waitLimit(ctx, options), options, name)
	if err != nil {
		return nil, err
	}
	return leases[0], nil
}

// waitLimit returns how long an acquire may wait, by WaitAtMost and the deadline of ctx.
func waitLimit(ctx context.Context, options []LockOption) time.Duration {
	limit := engine.Forever
	for _, option := range options {
		if option.limitsWait {
			limit = option.wait
		}
	}
	if until, has := ctx.Deadline(); has {
		limit = min(limit, max(time.Until(until), time.Millisecond))
	}
	return limit
}

var tryOption = LockOption{set: func(lock *engine.Lock) { lock.IsTry = true }}

// TryLock acquires a lock if it is free at this moment, and reports whether it did. ctx limits the wait for the server's
// response.
//
// For a taken lock, TryLock returns nil, false and no error. Other errors are those of [Client.Lock].
func (c *Client) TryLock(ctx context.Context, name string, options ...LockOption) (*Lease, bool, error) {
	leases, err := c.acquire(ctx, 0, append(slices.Clip(options), tryOption), name)
	if err != nil {
		return nil, false, unlessBusy(err)
	}
	return leases[0], true, nil
}

// unlessBusy returns nil for the error of a single attempt that found a lock taken, and otherwise err.
func unlessBusy(err error) error {
	if lockErr, ok := errors.AsType[*Error](err); ok && lockErr.isBusy {
		return nil
	}
	return err
}

// WithLock acquires a lock as [Client.Lock] does, calls work, and releases the lock, even if work panics. It returns the
// error of the acquire or of work.
//
// The context of work is cancelled with ctx, and when the lease is lost. After a loss, WithLock fails with [ErrLost],
// joined with the error of work. Once ctx is done, the release continues in the background, as with [Lease.Unlock].
func (c *Client) WithLock(
	ctx context.Context, name string, work func(context.Context, *Lease) error, options ...LockOption,
) (err error) {
	lease, err := c.Lock(ctx, name, options...)
	if err != nil {
		return err
	}
	defer func() { err = lease.leaveScopeAfter(ctx, err) }()
	held, cancel := lease.contextWithin(ctx)
	defer cancel(nil)
	return work(held, lease)
}

// applyLockOptions applies options to the engine's description of a lock.
func applyLockOptions(lock *engine.Lock, options []LockOption) {
	lock.Options = make([]engine.Option, 0, len(options))
	for _, option := range options {
		if option.named.Name != "" {
			lock.Options = append(lock.Options, option.named)
		}
		if option.set != nil {
			option.set(lock)
		}
	}
}

// acquire acquires all of these locks or none, and calls the hooks of TraceAcquires.
func (c *Client) acquire(
	ctx context.Context, limit time.Duration, options []LockOption, names ...string,
) ([]*Lease, error) {
	var template engine.Lock
	applyLockOptions(&template, options)
	locks := make([]engine.Lock, len(names))
	for i, name := range names {
		locks[i] = template
		locks[i].Name = name
	}
	if hooks := acquireHooks.all(); hooks != nil {
		return c.acquireTraced(ctx, hooks, limit, locks)
	}
	return c.acquireUntraced(ctx, limit, locks)
}

// acquireUntraced acquires the locks through the engine, and converts the result to the public types.
func (c *Client) acquireUntraced(ctx context.Context, limit time.Duration, locks []engine.Lock) ([]*Lease, error) {
	defer runtime.KeepAlive(c)
	if ctx.Err() != nil {
		return nil, contextDoneError(ctx, "the context was done before the call; pass one that is not")
	}
	granted, err := c.engine.Acquire(ctx, limit, locks)
	if overdue, isOverdue := err.(*engine.Overdue); isOverdue {
		go c.releaseLate(overdue)
		return nil, overdueError(ctx, locks)
	}
	if err != nil {
		err = publicError(err)
		if lockErr, ok := errors.AsType[*Error](err); ok {
			lockErr.measuredCode = lockErr.Code
			lockErr.isBusy = limit == 0 && lockErr.Kind == ErrTimeout
			if lockErr.Kind == ErrCancelled && len(locks) > 1 {
				// A cancellation doesn't say for which lock the call waited.
				lockErr.Lock = ""
				lockErr.Message = fmt.Sprintf("lock %s: the wait was cancelled; acquire again if still wanted", anyOf(locks))
			}
			if lockErr.Kind == ErrCancelled && ctx.Err() == context.DeadlineExceeded {
				// The engine reports a cancellation, as it doesn't know that the context's deadline caused it.
				lockErr.Message = fmt.Sprintf("lock %s: the server did not answer before the deadline; "+
					"check the server, or allow more time", anyOf(locks))
			}
			if limit > 0 && limit != engine.Forever && lockErr.Kind == ErrWouldDeadlock {
				// A deadlocked wait with a time limit would have timed out, so the error also matches ErrTimeout.
				lockErr.causes = []error{ErrTimeout, context.DeadlineExceeded}
			}
		}
		return nil, withContextCause(ctx, err)
	}
	leases := make([]*Lease, len(locks))
	for i := range locks {
		leases[i] = newLease(ctx, c, &locks[i], granted[i])
	}
	return leases, nil
}

// releaseLate finishes an acquire whose caller has already returned, and releases any leases that it got.
func (c *Client) releaseLate(overdue *engine.Overdue) {
	defer runtime.KeepAlive(c)
	late, err := overdue.Finish()
	if err != nil {
		return
	}
	set := c.engine.Join(late)
	// The error is ignored, as the engine retries an unconfirmed release.
	_ = set.Release(context.Background())()
	set.Forget()
	for _, lease := range late {
		lease.Forget()
	}
}

// anyOf lists the first names of these locks for an error message.
func anyOf(locks []engine.Lock) string {
	const maxListed = 3
	if len(locks) > maxListed {
		return fmt.Sprintf("%s or one of %d more", anyOf(locks[:maxListed]), len(locks)-maxListed)
	}
	names := make([]string, len(locks))
	for i, lock := range locks {
		names[i] = strconv.Quote(lock.Name)
	}
	return strings.Join(names, " or ")
}

// overdueError returns the error for a timeout that the server has not confirmed. Either the lock is still taken, or
// the server is unreachable.
func overdueError(ctx context.Context, locks []engine.Lock) error {
	name := ""
	if len(locks) == 1 {
		name = locks[0].Name
	}
	return &Error{
		Kind: ErrTimeout, Code: engine.Timeout, Lock: name, Retryable: true,
		Message: fmt.Sprintf("lock %s: not acquired before the deadline, and the server's last response did not come in time; "+
			"allow more time, or check the server", anyOf(locks)),
		causes: []error{ErrUnavailable, ctx.Err(), context.Cause(ctx)},
	}
}
