package fencelock

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// LockAll acquires 1 to 10,000 different locks, all of them or none, and returns their leases in the order of the
// names. The options are for every lock. Callers can't deadlock, in whatever order they name the locks.
//
// The result checks, watches and releases the leases together:
//
//	defer leases.Close()
//
// LockAll fails as [Client.Lock] does. The error names the lock that was unavailable, and no lock is held afterwards.
// If ctx ends the call before that lock is known, the message lists the first names, and [Error.Lock] is empty.
func (c *Client) LockAll(ctx context.Context, names []string, options ...LockOption) (Leases, error) {
	return c.acquireAll(ctx, waitLimit(ctx, options), options, names)
}

// TryLockAll acquires all of these locks if they are free at this moment, and reports whether it did. ctx limits the wait
// for the server's response.
//
// If a lock is taken, TryLockAll returns nil, false and no error. Other errors are those of [Client.LockAll].
func (c *Client) TryLockAll(ctx context.Context, names []string, options ...LockOption) (Leases, bool, error) {
	leases, err := c.acquireAll(ctx, 0, append(slices.Clip(options), tryOption), names)
	return leases, err == nil, unlessBusy(err)
}

// WithLocks acquires locks as [Client.LockAll] does, calls work, and releases the locks together, even if work panics. It
// returns the error of the acquire or of work.
//
// The context of work is cancelled with ctx, when a lease is lost, and when work has unlocked all leases. After a loss, the
// other locks stay held until work returns. WithLocks then fails with the first [ErrLost], joined with the error of work,
// even if work has unlocked that lease. Once ctx is done, the release continues in the background.
func (c *Client) WithLocks(
	ctx context.Context, names []string, work func(context.Context, Leases) error, options ...LockOption,
) (err error) {
	leases, err := c.acquireAll(ctx, waitLimit(ctx, options), options, names)
	if err != nil {
		return err
	}
	set := leases.watchedSet()
	defer func() { err = set.leaveScopeAfter(ctx, err) }()
	held, cancel := set.contextWithin(ctx)
	defer cancel(nil)
	return work(held, leases)
}

func (c *Client) acquireAll(ctx context.Context, limit time.Duration, options []LockOption, names []string) (Leases, error) {
	if len(names) == 0 {
		return nil, invalidArgument("the list of locks is empty; give at least one name")
	}
	leases, err := c.acquire(ctx, limit, options, names...)
	if err != nil {
		return nil, err
	}
	// The set is formed now, not at its first use. Otherwise it would miss the loss of a lease that the program has
	// unlocked by then.
	leases[0].acquiredSet = newLeaseSet(leases)
	return leases, nil
}

// Leases treats several leases as one set, with the methods of a [Lease]. [Client.LockAll] returns it, and any other
// slice of leases converts to it, even with leases of several clients. Each lease keeps its own fencing token and
// context, and can be unlocked or lost alone.
//
// The set is held as long as no lease was lost and at least one is still locked. So an empty set is not held. Its
// methods are safe for concurrent use while the slice is not changed.
type Leases []*Lease

// Held reports whether the set is held at this moment. It sends no request to the server.
func (ls Leases) Held() bool {
	defer runtime.KeepAlive(ls)
	return ls.set().isHeld()
}

// Err returns nil while the set is held. Otherwise it returns [ErrLost] for the first loss, even if that lease was unlocked
// since, or [ErrNotHeld] if all were unlocked. [Error.Lock] names the lost lock. Err sends no request.
func (ls Leases) Err() error {
	defer runtime.KeepAlive(ls)
	return ls.set().check()
}

// Remaining returns how long all leases would last without another renewal; 0 if the set is not held.
func (ls Leases) Remaining() time.Duration {
	defer runtime.KeepAlive(ls)
	return ls.set().remaining()
}

// Context returns a context that is cancelled when a lease is lost, or when all are unlocked. [context.Cause] returns the
// result of [Leases.Err]. Otherwise it is like [Lease.Context], and keeps all leases from being garbage-collected.
func (ls Leases) Context() context.Context { return ls.watchedSet().context() }

// Unlock releases the leases that are left, together. One request releases hundreds of them. One failure stops no other
// release. ctx only limits the wait for the responses.
//
// Unlock fails with the set's first [ErrLost], or else as [Lease.Unlock] does; with [ErrNotHeld] if no lease was left.
func (ls Leases) Unlock(ctx context.Context) error {
	defer runtime.KeepAlive(ls)
	return ls.set().unlock(ctx)
}

// Close releases the locks at the end of a scope, as in "defer leases.Close()". Unlike [Leases.Unlock], it succeeds if no
// lease is left, and does not wait for the locks that have [ConfirmRelease] off.
func (ls Leases) Close() error {
	defer runtime.KeepAlive(ls)
	return ls.set().leaveScope(context.Background())
}

// leaseSet is the state of a [Leases], which a slice can't carry itself. The slice's first lease keeps it.
type leaseSet struct {
	holding
	// watched keeps the leases alive for the set's contexts and fenced writes. It stays nil until the program asks for
	// either: the first lease refers to this set, and would otherwise keep the other leases from being collected when the
	// program forgets them. The holding's mutex guards it.
	watched Leases
}

func newLeaseSet(leases Leases) *leaseSet {
	state := &holdingState{members: make([]*holdingState, len(leases))}
	var clients []*Client
	byClient := map[*Client][]engine.Lease{}
	for i, lease := range leases {
		state.members[i] = lease.holdingState
		if byClient[lease.client] == nil {
			clients = append(clients, lease.client)
		}
		byClient[lease.client] = append(byClient[lease.client], lease.engine)
	}
	sets := make([]engine.Holding, len(clients))
	for i, client := range clients {
		sets[i] = client.engine.Join(byClient[client])
	}
	state.handle = engine.Combine(sets)
	set := &leaseSet{holdingState: state, values: context.Background()}
	if len(leases) > 0 {
		set.name, set.values = leases[0].name, leases[0].values
	}
	set.forgetWhenCollected()
	return set
}

// consistsOf reports whether a set, which may be nil, has exactly these leases.
func (s *leaseSet) consistsOf(leases Leases) bool {
	return s != nil && slices.EqualFunc(s.members, leases, func(member *holdingState, lease *Lease) bool {
		return member == lease.holdingState
	})
}

// set returns the set of these leases, and forms it if the program has put the slice together itself.
func (ls Leases) set() *leaseSet {
	if len(ls) == 0 {
		return newLeaseSet(nil)
	}
	first := ls[0]
	if first.acquiredSet.consistsOf(ls) {
		return first.acquiredSet
	}
	set := first.lastSet.Load()
	if !set.consistsOf(ls) {
		set = newLeaseSet(ls)
		first.lastSet.Store(set)
	}
	return set
}

// watchedSet returns the set of these leases for a context or a fenced write. From then on, the set keeps its leases
// alive, and the unlock of the last one cancels the set's contexts.
func (ls Leases) watchedSet() *leaseSet {
	set := ls.set()
	set.mutex.Lock()
	defer set.mutex.Unlock()
	if set.watched == nil {
		set.watched = slices.Clone(ls)
		for _, lease := range ls {
			lease.addWatchingSet(&set.holding)
		}
	}
	return set
}
