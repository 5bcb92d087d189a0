package engine

import (
	"context"
	"sync"
	"time"
)

// Combine returns one Holding for sets of leases that belong to different clients, which may run on different engines.
// If sets is empty, the result is never held.
func Combine(sets []Holding) Holding {
	if len(sets) == 1 {
		return sets[0]
	}
	return combined(sets)
}

type combined []Holding

// outcome calls result for each client's part of a set, and merges the errors. A loss takes precedence, and then any
// other error. NotHeld is returned only if no client has a lease left.
func outcome[T any](each []T, result func(T) error) error {
	var worst error
	hasLeases := false
	for _, one := range each {
		err := result(one)
		if hasCode(err, NotHeld) {
			continue
		}
		hasLeases = true
		if worst == nil || hasCode(err, Lost) && !hasCode(worst, Lost) {
			worst = err
		}
	}
	if !hasLeases {
		return &Failure{Code: NotHeld, Message: "the set has no lease left; acquire the locks again"}
	}
	return worst
}

func hasCode(err error, code int) bool {
	failure, isFailure := err.(*Failure)
	return isFailure && failure.Code == code
}

func (c combined) Check() error { return outcome(c, Holding.Check) }

func (c combined) IsHeld() bool { return c.Check() == nil }

func (c combined) Remaining() (least time.Duration) {
	for _, set := range c {
		// Skip a client whose leases were all released: it reports 0, but the rest of the set is still held.
		if remaining := set.Remaining(); remaining > 0 && (least == 0 || remaining < least) {
			least = remaining
		}
	}
	if !c.IsHeld() {
		return 0
	}
	return least
}

func (c combined) Release(ctx context.Context) func() error { return c.release(ctx, Holding.Release) }

func (c combined) Leave(ctx context.Context) func() error { return c.release(ctx, Holding.Leave) }

func (c combined) release(ctx context.Context, begin func(Holding, context.Context) func() error) func() error {
	responses := make([]func() error, len(c))
	for i, set := range c {
		responses[i] = begin(set, ctx)
	}
	return func() error { return outcome(responses, func(await func() error) error { return await() }) }
}

func (c combined) Watch(onLoss func(error)) {
	var once sync.Once
	for _, set := range c {
		set.Watch(func(loss error) { once.Do(func() { onLoss(loss) }) })
	}
}

func (c combined) Unwatch() {
	for _, set := range c {
		set.Unwatch()
	}
}

func (c combined) Forget() {
	for _, set := range c {
		set.Forget()
	}
}

func (c combined) ScriptCall(*string, [][]string) (ScriptCall, error) {
	return ScriptCall{}, c.CheckStatus(0, "")
}

// CheckStatus always fails, as no fenced script can be built for the leases of several clients.
func (c combined) CheckStatus(int64, string) error {
	if err := c.Check(); err != nil {
		return err
	}
	return &Failure{Code: Unsupported, Message: "a fenced write can't check the leases of several clients; " +
		"take all locks by one call of LockAll or WithLocks"}
}
