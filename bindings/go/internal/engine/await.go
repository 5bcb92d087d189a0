package engine

import (
	"context"
	"time"
)

// GracePeriod is how long an acquire or a release still waits for its result after its context has ended. A nearby
// server responds within this time, and its response is more precise than the context's error.
const GracePeriod = 20 * time.Millisecond

// overdueLimit is how long an [Overdue] acquire may take to reach its own timeout before it is cancelled. Waiting keeps
// the metrics right, as the engine would count a cancelled acquire as cancelled instead of timed out.
const overdueLimit = 300 * time.Millisecond

// Overdue is the error of an acquire that had no result at its context's deadline, and has not ended yet.
type Overdue struct {
	// Finish ends the acquire, and must be called once. It may block, and may return leases.
	Finish func() ([]Lease, error)
}

func (*Overdue) Error() string { return "the acquire had no result at its deadline" }

// Await waits for a result, at most until the [GracePeriod] after ctx has ended. ok is false if no result came.
func Await[T any](ctx context.Context, done <-chan T) (result T, ok bool) {
	select {
	case result = <-done:
		return result, true
	case <-ctx.Done():
		return awaitFor(GracePeriod, done)
	}
}

// AwaitAcquire waits for an acquire whose own timeout, wait, ends no later than the deadline of ctx. cancel must end the
// acquire at once, and return its result. finish converts the result, and is called exactly once.
func AwaitAcquire[T any](
	ctx context.Context, wait time.Duration, done <-chan T, cancel func() T, finish func(T) ([]Lease, error),
) ([]Lease, error) {
	select {
	case result := <-done:
		return finish(result)
	case <-ctx.Done():
	}
	// Only a waiting acquire whose deadline has passed is about to time out by itself. Any other is cancelled.
	if wait == 0 || ctx.Err() != context.DeadlineExceeded {
		return finish(cancel())
	}
	if result, ok := awaitFor(GracePeriod, done); ok {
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
