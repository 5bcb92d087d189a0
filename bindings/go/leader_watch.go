package fencelock

import (
	"context"
	"fmt"
	"iter"
	"runtime"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// Watch follows the leader, without being a candidate. The iterator yields the present leader, and then each change. The
// leader is nil while nobody leads.
//
// The client asks the server every 250 ms, so it can miss a shorter term. An outage does not end the loop. The last item
// has an error: [ErrCancelled] or [ErrTimeout] once ctx is done, [ErrClosed], or one that a retry can't fix, such as
// [ErrDenied]. Each loop over the iterator is a watch of its own.
func (e *Election) Watch(ctx context.Context) iter.Seq2[*Holder, error] {
	return func(yield func(*Holder, error) bool) {
		defer runtime.KeepAlive(e.client)
		watch, err := e.client.engine.WatchLeader(e.name)
		if err != nil {
			yield(nil, publicError(err))
			return
		}
		defer watch.Free()
		for {
			leader, err := e.nextLeader(ctx, watch)
			if !yield(leader, err) || err != nil {
				return
			}
		}
	}
}

func (e *Election) nextLeader(ctx context.Context, watch engine.LeaderWatch) (*Holder, error) {
	var seen engine.Inspection
	err := ctx.Err()
	if err == nil {
		seen, err = watch.Next(ctx)
	}
	switch {
	case err != nil && ctx.Err() != nil:
		message := fmt.Sprintf("lock %q: the watch has ended with its context; watch again if still wanted", e.name)
		return nil, withContextCause(ctx, &Error{Kind: ErrCancelled, Code: engine.Cancelled, Message: message, Lock: e.name})
	case err != nil || len(seen.Holders) == 0:
		return nil, publicError(err)
	}
	return (*Holder)(&seen.Holders[0]), nil
}
