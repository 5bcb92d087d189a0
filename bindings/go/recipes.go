package fencelock

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// Election elects one leader among its candidates: the holder of a lock. [Client.Election] creates it.
type Election struct {
	client  *Client
	name    string
	options []LockOption
}

// Election returns an election for the lock with this name, without campaigning. Set a [Label] to identify this
// candidate in [Election.Leader].
func (c *Client) Election(name string, options ...LockOption) *Election {
	return &Election{client: c, name: name, options: options}
}

// Campaign waits until this candidate leads, or ctx is done. The candidate leads until it unlocks the lease or loses
// it. After a loss, [Lease.Context] is cancelled before another candidate leads. Campaign fails as [Client.Lock] does.
func (e *Election) Campaign(ctx context.Context) (*Lease, error) {
	for _, option := range e.options {
		if option.isInvalidForElection {
			return nil, invalidArgument("one candidate leads an election at a time; leave Shared, Slots and Linger out")
		}
	}
	campaign := LockOption{named: engine.FlagOption("campaign", true)}
	return e.client.Lock(ctx, e.name, append(slices.Clip(e.options), campaign)...)
}

// Leader returns the current leader; nil if there is none.
func (e *Election) Leader(ctx context.Context) (*Holder, error) {
	seen, err := e.client.Inspect(ctx, e.name)
	if err != nil || len(seen.Holders) == 0 {
		return nil, err
	}
	return &seen.Holders[0], nil
}

// Keep is how long [Client.Once] remembers a finished job, counted from its start: at most 366 days. Default 7 days.
func Keep(keep time.Duration) LockOption { return LockOption{keep: max(keep, time.Millisecond)} }

// Once runs a job on only one host for each tick, and reports whether the job ran here. The tick is a string that is
// the same on all hosts, such as the scheduled time of the run.
//
// All hosts may call it, at any time. One host runs the job, and the others wait until the job is done. If that host
// dies, or the job fails, the next host runs it. The job's context and the errors are those of [Client.WithLock]. After
// ErrLost, another host may run the job again.
//
// A finished job is recorded even if ctx is done by then. If the server takes more than 20 ms for that, Once returns true
// with the context's error, and continues in the background. [Client.Close] waits for the record.
func (c *Client) Once(
	ctx context.Context, name, tick string, job func(context.Context, *Lease) error, options ...LockOption,
) (ran bool, err error) {
	var keep time.Duration
	for _, option := range options {
		keep = max(keep, option.keep)
	}
	once := LockOption{set: func(o *engine.Lock) { o.Tick, o.Keep = &tick, keep }}
	lease, err := c.Lock(ctx, name, append(append([]LockOption{}, options...), once)...)
	if err != nil {
		return false, err
	}
	if lease.engine.IsDone() {
		return false, lease.leaveScopeAfter(ctx, nil)
	}
	return true, lease.runJob(ctx, job)
}

// Every runs a periodic job if it is due and no other host is running it, and reports whether the job ran here. It
// starts no timer: call it on each host at its start, and then from a [time.Ticker] with this period. The period is 1 s
// to 366 days, and on Kubernetes 5 s or more.
//
// The job then runs once in each period, and runs never overlap. If the job is not due, or runs elsewhere, Every returns
// false at once. A caller may come up to half a period early, so timers that jitter by less than that skip no tick.
// Missed periods are not made up. If the job fails, or its host dies, the next caller runs it.
//
// An outage gives [ErrUnavailable], and ZooKeeper [ErrUnsupported]. The job's context, the other errors and the record of
// a finished job are as in [Client.Once].
func (c *Client) Every(
	ctx context.Context, name string, period time.Duration, job func(context.Context, *Lease) error, options ...LockOption,
) (ran bool, err error) {
	every := LockOption{named: engine.TimeOption("every", period)}
	lease, isDue, err := c.TryLock(ctx, name, append(append([]LockOption{}, options...), every)...)
	if !isDue {
		return false, err
	}
	return true, lease.runJob(ctx, job)
}

// runJob runs a job, records it as done if it succeeds, and releases the lease, even if the job panics.
func (l *Lease) runJob(ctx context.Context, job func(context.Context, *Lease) error) (err error) {
	isFinished := false
	defer func() {
		if isFinished {
			err = l.finishJob(ctx)
		} else {
			err = l.leaveScopeAfter(ctx, err)
		}
	}()
	held, cancel := l.contextWithin(ctx)
	defer cancel(nil)
	err = job(held, l)
	isFinished = err == nil
	return err
}

// finishJob records that the job is done, and only then releases the lock, or the next host would run the job again.
// ctx limits the wait for both steps, but stops neither.
func (l *Lease) finishJob(ctx context.Context) error {
	recorded := make(chan error, 1)
	go func() {
		defer runtime.KeepAlive(l)
		recorded <- l.engine.MarkDone(context.Background())
	}()
	if err, ok := engine.Await(ctx, recorded); ok {
		return l.leaveScopeAfter(ctx, withContextCause(ctx, publicError(err)))
	}
	go func() {
		defer l.Close()
		if err := publicError(<-recorded); err != nil {
			logger().Warn("fencelock: a finished job was not recorded, and may run again", "lock", withoutPassword(l.name), "error", err)
		}
	}()
	return contextDoneError(ctx, fmt.Sprintf("lock %q: the job has finished, and is being recorded in the background; "+
		"call Close before the program ends", l.name))
}
