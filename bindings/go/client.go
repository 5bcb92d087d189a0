package fencelock

import (
	"cmp"
	"context"
	"errors"
	"math"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// Client is a connection to a lock server, or to a group of servers. [Connect] creates it.
//
// Acquire locks with [Client.WithLock], which releases the lock when a function returns, or with [Client.Lock] and
// [Client.TryLock], which return a [Lease]. The client renews its leases in the background, and reconnects by itself.
//
// A Client is safe for concurrent use, and must not be copied. Create one for the whole program, and call
// [Client.Close] or [Client.Shutdown] at the end. Failed calls return an [*Error]; test its kind with [errors.Is].
type Client struct {
	_      noCopy
	engine engine.Client
	module string
	// login is nil without the option Credentials.
	login    *engine.Login
	isClosed atomic.Bool
}

// noCopy makes go vet report copies of a struct. Collecting one copy would free the handle that all copies share.
type noCopy struct{}

func (*noCopy) Lock()   {}
func (*noCopy) Unlock() {}

// Connect connects to the server at url, such as redis://localhost:6379/0. If url is empty, the environment variable
// FENCELOCK_URL is used. With [Lazy], the connection is opened at the first use of a lock.
//
// Connect fails with [ErrInvalidArgument], [ErrUnavailable] or [ErrDenied]. If ctx ends first, it fails with
// [ErrCancelled], or with [ErrTimeout] for a deadline. It fails with [ErrUnsupported] for a URL that needs the C library
// if the program lacks that library (see [Client.Module]).
func Connect(ctx context.Context, url string, options ...ClientOption) (*Client, error) {
	startLog()
	if ctx.Err() != nil {
		return nil, contextDoneError(ctx, "the context was done before the call; pass one that is not")
	}
	if strings.ContainsRune(url, 0) {
		return nil, invalidArgument("the URL has a NUL byte; give one like redis://localhost:6379/0")
	}
	clientOptions := engine.ClientOptions{URL: url}
	for _, option := range options {
		if option.set != nil {
			option.set(&clientOptions)
		}
	}
	// Refuse a negative pause here. The C library takes no negative time, and zero in its place would turn the pause off.
	if pause := clientOptions.RecoveryPause; pause != nil && *pause < 0 {
		return nil, invalidArgument("RecoveryPause is negative; give your longest TTL, or 0 for no pause")
	}
	if err := applyTLSConfig(&clientOptions); err != nil {
		return nil, err
	}
	chosen, module, err := chooseEngine(&clientOptions)
	if err != nil {
		return nil, err
	}
	login := clientOptions.Login
	connected, err := chosen.Connect(ctx, &clientOptions)
	if err != nil {
		login.Cancel()
		return nil, withContextCause(ctx, publicError(adviseNative(err, &clientOptions)))
	}
	client := &Client{engine: connected, module: module, login: login}
	// Each lease refers to its client, so this cleanup can't run while a lease is in use.
	runtime.AddCleanup(client, func(connected engine.Client) {
		connected.Free()
		login.Cancel()
	}, connected)
	return client, nil
}

// Module returns the engine of this client: "native" for the C library, or "wasm" for the WebAssembly module that is
// built into this package. The module needs neither cgo nor a library, and supports every URL scheme except file:.
func (c *Client) Module() string { return c.module }

// Close fails every waiting call with [ErrClosed], releases every lease and closes the connections. It waits 1 s at
// most for a server that confirms no release. Call it before main returns, and note that log.Fatal and os.Exit skip
// deferred calls. Without Close, locks stay taken for their TTL.
func (c *Client) Close() error {
	return publicError(c.closeWithin(0))
}

// closeWithin closes the engine's client. The login ends afterwards, as the last releases may need a new connection.
func (c *Client) closeWithin(grace time.Duration) error {
	defer runtime.KeepAlive(c)
	defer c.login.Cancel()
	err := c.engine.Close(grace)
	c.isClosed.Store(true)
	clientsOfForgottenLeases.Delete(c)
	return err
}

// Shutdown closes the client gracefully. No new lock is acquired, and leases are renewed until they are unlocked.
//
// If ctx is done first, the remaining leases are released, and Shutdown returns the context's error. It waits 20 ms at
// most for these releases, which continue in the background. Call [Client.Close] afterwards to wait for them.
func (c *Client) Shutdown(ctx context.Context) error {
	closed := make(chan error, 1)
	go func() { closed <- c.closeWithin(engine.Forever) }()
	select {
	case err := <-closed:
		return withContextCause(ctx, publicError(err))
	case <-ctx.Done():
	}
	// Closing again ends the grace period of the first call.
	go func() { _ = c.Close() }()
	engine.Await(ctx, closed)
	return ctx.Err()
}

// Holder describes a client that holds a lock, as [Client.Inspect] reports it.
type Holder struct {
	// ID identifies the lease. Unlike the owner token, it is not a secret.
	ID string
	// Label is the holder's label; by default its host and process.
	Label string
	// Fence is the fencing token; 0 for a client of another library.
	Fence uint64
	// TTL is the lease's full TTL; 0 for a client of another library.
	TTL time.Duration
	// Remaining is how long the lease lasts without renewal.
	Remaining time.Duration
	// Slot is the holder's slot; 0 for a lock without slots.
	Slot int
	// Foreign says whether the holder is a client of another library.
	Foreign bool
}

// Inspection is a snapshot of the holders and waiters of a lock.
type Inspection struct {
	// Holders is empty if the lock was free.
	Holders []Holder
	// Waiters is the number of waiters in the queue.
	Waiters int
	// Name is the lock's name, without the client's prefix.
	Name string
}

// Inspect returns the holders of a lock and the number of waiters, without changing the lock. Use it for diagnostics
// only, as the result may be out of date when it arrives.
func (c *Client) Inspect(ctx context.Context, name string) (Inspection, error) {
	defer runtime.KeepAlive(c)
	seen, err := c.engine.Inspect(ctx, name)
	if err != nil {
		return Inspection{}, withContextCause(ctx, publicError(err))
	}
	return publicInspection(seen), nil
}

// List returns the locks that any client holds or waits for: the first limit, sorted by name. A limit of 0 means 1,000.
//
// The pattern is compared with names without the client's prefix, and an empty one matches all. * stands for any text,
// ? for one character, and nothing else is special.
//
// On Redis it scans all keys in small steps, whatever the pattern, and fails if the server refuses SCAN. It omits locks
// that only other libraries use, and markers of finished jobs unless the pattern ends with ":done".
func (c *Client) List(ctx context.Context, pattern string, limit int) ([]Inspection, error) {
	defer runtime.KeepAlive(c)
	if limit < 0 {
		return nil, invalidArgument("the limit is negative; give a number of locks, or 0 for the default")
	}
	found, err := c.engine.List(ctx, cmp.Or(pattern, "*"), int32(min(cmp.Or(limit, 1000), math.MaxInt32)))
	if err != nil {
		return nil, withContextCause(ctx, publicError(err))
	}
	locks := make([]Inspection, len(found))
	for i, seen := range found {
		locks[i] = publicInspection(seen)
	}
	return locks, nil
}

func publicInspection(seen engine.Inspection) Inspection {
	inspection := Inspection{Name: seen.Name, Waiters: seen.Waiters}
	for _, holder := range seen.Holders {
		inspection.Holders = append(inspection.Holders, Holder(holder))
	}
	return inspection
}

// ForceRelease takes a lock away from its holder, and hands it to the first waiter. It reports whether the lock was
// held. The holder loses its lease at once, but its code keeps running. Only a check of the fencing token rejects the
// holder's late writes.
func (c *Client) ForceRelease(ctx context.Context, name string) (bool, error) {
	defer runtime.KeepAlive(c)
	wasHeld, err := c.engine.ForceRelease(ctx, name)
	return wasHeld, withContextCause(ctx, publicError(err))
}

// withContextCause makes an [*Error] wrap the error and cause of ctx, if ctx is done. A cancellation by the context's
// deadline becomes ErrTimeout.
func withContextCause(ctx context.Context, err error) error {
	lockErr, ok := errors.AsType[*Error](err)
	if !ok {
		return err
	}
	ended := contextError(ctx)
	if ended == nil {
		return err
	}
	if lockErr.Kind == ErrCancelled && errors.Is(ended, context.DeadlineExceeded) {
		lockErr.Kind, lockErr.Code, lockErr.Retryable = ErrTimeout, engine.Timeout, true
	}
	lockErr.causes = []error{ended, cmp.Or(context.Cause(ctx), ended)}
	return lockErr
}

// clockSkew is how much earlier than a context's deadline the engine's timeout may fire, as they use different clocks.
const clockSkew = 2 * time.Millisecond

// contextError returns ctx.Err. If the deadline is imminent, it first waits for the context's timer, so that the result
// doesn't depend on whether that timer or the engine's fires first.
func contextError(ctx context.Context) error {
	if deadline, has := ctx.Deadline(); has && time.Until(deadline) < clockSkew {
		select {
		case <-ctx.Done():
		case <-time.After(engine.GracePeriod):
			return context.DeadlineExceeded
		}
	}
	return ctx.Err()
}

// contextDoneError returns the error for a call whose context ended before the call began or before its response came.
func contextDoneError(ctx context.Context, what string) error {
	return withContextCause(ctx, &Error{Kind: ErrCancelled, Code: engine.Cancelled, Message: what})
}
