package fencelock

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"strings"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// Client is the connection to one server, or to a group of them, and the source of locks. Any number of goroutines
// may use it. Make one for the whole program, and close it at the end.
type Client struct {
	_      noCopy
	engine engine.Client
	module string
}

// noCopy makes go vet report copies of a value. The first copy that is collected would free all of them.
type noCopy struct{}

func (*noCopy) Lock()   {}
func (*noCopy) Unlock() {}

// Connect connects to a server, such as redis://localhost:6379/0. For an empty URL, it uses the environment
// variable FENCELOCK_URL.
//
// Connect fails with ErrInvalidArgument, ErrUnavailable or ErrDenied, and with ErrCancelled when ctx is done first.
// It fails with ErrUnsupported for a URL that needs the native library ([Client.Module]).
func Connect(ctx context.Context, url string, options ...ClientOption) (*Client, error) {
	startLog()
	if ctx.Err() != nil {
		return nil, gaveUp(ctx, "the context was done before the call; pass one that is not")
	}
	if strings.ContainsRune(url, 0) {
		return nil, invalid("the URL has a NUL byte; give one like redis://localhost:6379/0")
	}
	described := engine.ClientOptions{URL: url}
	for _, option := range options {
		if option.set != nil {
			option.set(&described)
		}
	}
	if err := applyTLSConfig(&described); err != nil {
		return nil, err
	}
	chosen, module, err := choose(&described)
	if err != nil {
		return nil, err
	}
	connected, err := chosen.Connect(ctx, &described)
	if err != nil {
		return nil, because(ctx, shown(adviseNative(err, &described)))
	}
	client := &Client{engine: connected, module: module}
	// Leases keep the client, too.
	runtime.AddCleanup(client, func(connected engine.Client) { connected.Free() }, connected)
	return client, nil
}

// Module says what runs this client: "native" for the C library, "wasm" for the module that is part of this package. The
// module serves Redis and Valkey, and needs neither cgo nor a library. Locks in files, on PostgreSQL and on
// ZooKeeper need the library.
func (c *Client) Module() string { return c.module }

// Close ends every wait with ErrClosed, releases every lease and closes the connections. It takes 1 s at most.
// Call it before main returns, and note that log.Fatal and os.Exit skip deferred calls. Without Close, locks stay
// taken for their TTL.
func (c *Client) Close() error {
	defer runtime.KeepAlive(c)
	return shown(c.engine.Close(0))
}

// Shutdown is a Close that lets running work finish. No new lock is acquired, and leases are renewed until they are
// unlocked or ctx is done. The remaining leases are then released, which takes 1 s at most, and Shutdown returns the
// context's error.
func (c *Client) Shutdown(ctx context.Context) error {
	defer runtime.KeepAlive(c)
	// A second call shortens the first one's time.
	stop := context.AfterFunc(ctx, func() { _ = c.engine.Close(0) })
	err := shown(c.engine.Close(engine.Forever))
	if !stop() && err == nil {
		return ctx.Err()
	}
	return because(ctx, err)
}

// Holder is a client that holds a lock.
type Holder struct {
	// ID differs between leases. It is no secret.
	ID string
	// Label is the label that the holder set.
	Label string
	// Fence is the fencing token; 0 for a client of another library.
	Fence uint64
	// TTL is that of the lease; 0 for a client of another library.
	TTL time.Duration
	// Remaining is how long the lease lasts without renewal.
	Remaining time.Duration
	// Slot is the holder's slot; 0 for a lock without slots.
	Slot int
	// Foreign says whether the holder is a client of another library.
	Foreign bool
}

// Inspection has the holders and waiters of a lock.
type Inspection struct {
	// Holders is empty if the lock was free.
	Holders []Holder
	// Waiters is the number of waiters in the queue.
	Waiters int
}

// Inspect shows the holders of a lock and the number of waiters. The lock stays as it is.
func (c *Client) Inspect(ctx context.Context, name string) (Inspection, error) {
	defer runtime.KeepAlive(c)
	seen, err := c.engine.Inspect(ctx, name)
	if err != nil {
		return Inspection{}, because(ctx, shown(err))
	}
	inspection := Inspection{Waiters: seen.Waiters}
	for _, holder := range seen.Holders {
		inspection.Holders = append(inspection.Holders, Holder(holder))
	}
	return inspection, nil
}

// ForceRelease takes a lock away from its holder, and hands it to the first waiter. It returns whether the lock was
// held. The holder loses its lease at once, but its work goes on. Only a check of the fencing token rejects its late
// writes.
func (c *Client) ForceRelease(ctx context.Context, name string) (bool, error) {
	defer runtime.KeepAlive(c)
	wasHeld, err := c.engine.ForceRelease(ctx, name)
	return wasHeld, because(ctx, shown(err))
}

// because adds to an error that the context was done.
func because(ctx context.Context, err error) error {
	var ours *Error
	if !errors.As(err, &ours) {
		return err
	}
	ended := contextError(ctx)
	if ended == nil {
		return err
	}
	if ours.Kind == ErrCancelled && errors.Is(ended, context.DeadlineExceeded) {
		ours.Kind, ours.Code, ours.Retryable = ErrTimeout, engine.Timeout, true
	}
	ours.causes = []error{ended, cmp.Or(context.Cause(ctx), ended)}
	return ours
}

// clockSkew is how much earlier than a context's deadline the engine's limit may end, as they use different clocks.
const clockSkew = 2 * time.Millisecond

// contextError is ctx.Err, which doesn't depend on whether the context's timer or the engine's has fired first.
func contextError(ctx context.Context) error {
	if deadline, has := ctx.Deadline(); has && time.Until(deadline) < clockSkew {
		select {
		case <-ctx.Done():
		case <-time.After(engine.Grace):
			return context.DeadlineExceeded
		}
	}
	return ctx.Err()
}

// gaveUp makes the error of a call that its context has ended before it began, or without its answer.
func gaveUp(ctx context.Context, what string) error {
	return because(ctx, &Error{Kind: ErrCancelled, Code: engine.Cancelled, Message: what})
}
