package engine

import (
	"context"
	"time"
)

// Grace is how long an acquire or a release still waits for its result after its context has ended. A server nearby
// answers within this time, and its answer says more than the context's error.
const Grace = 20 * time.Millisecond

// overdueLimit is how long an [Overdue] acquire has to end by its own time limit, before it is cancelled. The engine
// counts a cancelled acquire as such, and not as a timeout.
const overdueLimit = 300 * time.Millisecond

// Overdue is the error of an acquire that had no result at its context's deadline, and has not ended yet.
type Overdue struct {
	// Finish ends the acquire, and must be called once. It may block, and may return leases.
	Finish func() ([]Lease, error)
}

func (*Overdue) Error() string { return "the acquire had no result at its deadline" }

// Await waits for a result until the [Grace] after ctx has ended.
func Await[T any](ctx context.Context, done <-chan T) (result T, ok bool) {
	select {
	case result = <-done:
		return result, true
	case <-ctx.Done():
		return awaitFor(Grace, done)
	}
}

// AwaitAcquire waits for an acquire whose own time limit, wait, is no later than the deadline of ctx. cancel ends the
// acquire at once, and returns its result. finish is called once, with the result.
func AwaitAcquire[T any](
	ctx context.Context, wait time.Duration, done <-chan T, cancel func() T, finish func(T) ([]Lease, error),
) ([]Lease, error) {
	select {
	case result := <-done:
		return finish(result)
	case <-ctx.Done():
	}
	// A single attempt has no limit that ends with the deadline.
	if wait == 0 || ctx.Err() != context.DeadlineExceeded {
		return finish(cancel())
	}
	if result, ok := awaitFor(Grace, done); ok {
		return finish(result)
	}
	return nil, &Overdue{Finish: func() ([]Lease, error) {
		if result, ok := awaitFor(overdueLimit, done); ok {
			return finish(result)
		}
		return finish(cancel())
	}}
}

func awaitFor[T any](limit time.Duration, done <-chan T) (result T, ok bool) {
	select {
	case result = <-done:
		return result, true
	case <-time.After(limit):
		return result, false
	}
}
