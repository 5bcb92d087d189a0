package fencelock

import (
	"context"
	"runtime"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// LockAll acquires 1 to 100 different locks, all of them or none, and returns their leases in the order of the names.
// Unlock each. The options are for every lock. Callers can't deadlock, in whatever order they name the locks.
//
// LockAll fails as [Client.Lock] does. The error names the lock that was taken, and no lock is held.
func (c *Client) LockAll(ctx context.Context, names []string, options ...LockOption) ([]*Lease, error) {
	if len(names) == 0 {
		return nil, invalid("LockAll was given no names; give at least one")
	}
	return c.acquire(ctx, limitOf(ctx, options), options, names...)
}

// Election is an election. The holder of its lock leads. [Client.Election] makes it.
type Election struct {
	client  *Client
	name    string
	options []LockOption
}

// Election describes an election. One candidate at a time leads: the holder of this lock. Set a [Label], which
// [Election.Leader] shows.
func (c *Client) Election(name string, options ...LockOption) *Election {
	return &Election{client: c, name: name, options: options}
}

// Campaign waits until this candidate leads, or ctx is done. The candidate leads until it unlocks the lease or loses
// it. After a loss, [Lease.Context] is cancelled before another candidate leads. Campaign fails as [Client.Lock] does.
func (e *Election) Campaign(ctx context.Context) (*Lease, error) {
	for _, option := range e.options {
		if option.notToLead {
			return nil, invalid("one candidate leads an election at a time; leave Shared, Slots and Linger out")
		}
	}
	return e.client.Lock(ctx, e.name, e.options...)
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

// Once runs a job on one host of many, once for each tick, and returns whether the job ran here. The tick is a text
// that is the same on all hosts, such as the planned time of the run.
//
// All hosts may call it, at any time. One host runs the job, and the others wait until the job is done. If that host
// dies, or the job fails, the next host runs it. The job's context and the errors are those of [Client.WithLock]. After
// ErrLost, another host may run the job again. Once records a finished job even if ctx is done by then, and waits for that.
func (c *Client) Once(
	ctx context.Context, name, tick string, job func(context.Context, *Lease) error, options ...LockOption,
) (ran bool, err error) {
	var keep time.Duration
	for _, option := range options {
		keep = max(keep, option.keep)
	}
	once := LockOption{set: func(o *engine.Lock) { o.Tick, o.Keep = &tick, keep }}
	err = c.WithLock(ctx, name, func(ctx context.Context, lease *Lease) error {
		if lease.engine.IsDone() {
			return nil
		}
		ran = true
		if err := job(ctx, lease); err != nil {
			return err
		}
		// The job is done, even if ctx is done by now.
		return lease.markDone(context.WithoutCancel(ctx))
	}, append(append([]LockOption{}, options...), once)...)
	return ran, err
}

func (l *Lease) markDone(ctx context.Context) error {
	defer runtime.KeepAlive(l)
	return because(ctx, shown(l.engine.MarkDone(ctx)))
}
