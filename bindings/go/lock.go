package fencelock

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// Lock acquires a lock, and waits in the queue until ctx is done if it is taken. The name has 1 to 512 bytes, with the
// client's prefix. Locks are not reentrant: a goroutine that holds the lock already waits for itself.
//
// Lock fails with ErrTimeout when ctx's deadline is over, and with ErrCancelled when ctx was cancelled. Nothing is left
// behind then. If the server can't be reached until the deadline, or for 30 s without one, Lock fails with
// ErrUnavailable. Other errors are ErrDenied, ErrClosed, ErrInvalidArgument and ErrBackend.
//
// At the deadline, Lock waits 20 ms at most for the server's last answer. Without that, errors.Is finds both ErrTimeout
// and ErrUnavailable. It finds context.DeadlineExceeded in either case.
func (c *Client) Lock(ctx context.Context, name string, options ...LockOption) (*Lease, error) {
	leases, err := c.acquire(ctx, limitOf(ctx, options), options, name)
	if err != nil {
		return nil, err
	}
	return leases[0], nil
}

// limitOf is how long a call may wait.
func limitOf(ctx context.Context, options []LockOption) time.Duration {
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

// TryLock acquires a lock if it is free at this moment, and returns whether it did. ctx limits how long the server may
// take to answer.
//
// Errors are those of [Client.Lock]. A lock that is taken is no error.
func (c *Client) TryLock(ctx context.Context, name string, options ...LockOption) (*Lease, bool, error) {
	leases, err := c.acquire(ctx, 0, options, name)
	if err != nil {
		if ours := (*Error)(nil); errors.As(err, &ours) && ours.isBusy {
			err = nil
		}
		return nil, false, err
	}
	return leases[0], true, nil
}

// WithLock acquires a lock, runs a function, and always releases the lock. The function's context is cancelled with
// ctx, and when the lease is lost. After a loss, WithLock fails with ErrLost, joined with the function's own error.
// Once ctx is done, the release continues in the background, as with [Lease.Unlock].
func (c *Client) WithLock(
	ctx context.Context, name string, work func(context.Context, *Lease) error, options ...LockOption,
) (err error) {
	lease, err := c.Lock(ctx, name, options...)
	if err != nil {
		return err
	}
	defer func() {
		released := lease.leave(ctx)
		// A release without confirmation is no reason to do the work again.
		if errors.Is(released, ErrLost) {
			err = errors.Join(err, released)
		}
	}()
	held, cancel := lease.contextWithin(ctx)
	defer cancel(nil)
	return work(held, lease)
}

// describe sets the options of a lock.
func describe(lock *engine.Lock, options []LockOption) {
	for _, option := range options {
		if option.set != nil {
			option.set(lock)
		}
	}
}

// acquire takes all of these locks, or none.
func (c *Client) acquire(
	ctx context.Context, limit time.Duration, options []LockOption, names ...string,
) ([]*Lease, error) {
	var described engine.Lock
	describe(&described, options)
	locks := make([]engine.Lock, len(names))
	for i, name := range names {
		locks[i] = described
		locks[i].Name = name
	}
	if hooks := tracers.all(); hooks != nil {
		return c.traced(ctx, hooks, limit, locks)
	}
	return c.take(ctx, limit, locks)
}

// take has the engine acquire the locks.
func (c *Client) take(ctx context.Context, limit time.Duration, locks []engine.Lock) ([]*Lease, error) {
	defer runtime.KeepAlive(c)
	if ctx.Err() != nil {
		return nil, gaveUp(ctx, "the context was done before the call; pass one that is not")
	}
	granted, err := c.engine.Acquire(ctx, limit, locks)
	if overdue, isOverdue := err.(*engine.Overdue); isOverdue {
		go c.releaseLate(overdue)
		return nil, overdueError(ctx, locks)
	}
	if err != nil {
		err = shown(err)
		var ours *Error
		if errors.As(err, &ours) {
			ours.measuredAs = ours.Code
			ours.isBusy = limit == 0 && ours.Kind == ErrTimeout
			if ours.Kind == ErrCancelled && ctx.Err() == context.DeadlineExceeded {
				// The engine only knows that the call was given up.
				ours.Message = fmt.Sprintf("lock %q: the server did not answer before the deadline; "+
					"check the server, or allow more time", locks[0].Name)
			}
			if limit > 0 && limit != engine.Forever && ours.Kind == ErrWouldDeadlock {
				// It would have waited until its time was over.
				ours.causes = []error{ErrTimeout, context.DeadlineExceeded}
			}
		}
		return nil, because(ctx, err)
	}
	leases := make([]*Lease, len(locks))
	for i := range locks {
		leases[i] = newLease(ctx, c, locks[i].Name, granted[i])
	}
	return leases, nil
}

// releaseLate ends an acquire whose caller has left, and releases what it got.
func (c *Client) releaseLate(overdue *engine.Overdue) {
	defer runtime.KeepAlive(c)
	late, _ := overdue.Finish()
	for _, lease := range late {
		// The engine repeats a release that is not confirmed.
		_ = lease.Release(context.Background())()
		lease.Forget()
	}
}

// overdueError is the error of a wait whose end the server has not confirmed: the lock may be taken, or the server gone.
func overdueError(ctx context.Context, locks []engine.Lock) error {
	names := make([]string, len(locks))
	for i, lock := range locks {
		names[i] = strconv.Quote(lock.Name)
	}
	return &Error{
		Kind: ErrTimeout, Code: engine.Timeout, Lock: locks[0].Name, Retryable: true,
		Message: fmt.Sprintf("lock %s: not acquired before the deadline, as it is still held or the server did not answer; "+
			"allow more time, or check the server", strings.Join(names, " or ")),
		causes: []error{ErrUnavailable, ctx.Err(), context.Cause(ctx)},
	}
}
