package fencelock

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"
	"weak"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// holding is what a [Lease] and a set of leases ([Leases]) have in common: checks, contexts and the release. It is
// embedded in its owner, the Lease or leaseSet, so a pointer to it keeps that owner from being garbage-collected.
type holding struct {
	*holdingState
	// name is the lock's name; in a set, that of the first lock.
	name string
	// values supplies the values of [Lease.Context]. It is the acquire's context without its cancellation.
	values context.Context
}

// holdingState is the part of a holding that outlives its Lease or set, as the cleanup needs it after their garbage
// collection.
type holdingState struct {
	handle engine.Holding
	// client keeps a lease's client alive. Collecting the client would release a lock on which the program may still rely.
	client *Client
	// isRenewed is true for a lease that is renewed in the background; false for a set.
	isRenewed bool
	// members are the leases of a set; nil for a lease.
	members []*holdingState
	// mutex guards the fields below.
	mutex sync.Mutex
	// ctx backs [Lease.Context], and is nil until that is first called. It must not refer to the Lease or set, which
	// could then never be garbage-collected.
	ctx context.Context
	// contexts is set when the first context is derived, and never changes afterwards.
	contexts *leaseContexts
	// watchingSets are the sets that contain this lease and have handed out a context. The release of a set's last
	// lease must cancel that context.
	watchingSets []weak.Pointer[holding]
}

// The keys of clientsOfForgottenLeases are the open clients that still renew a garbage-collected lease. Collecting such
// a client would close it, and so release a lock whose work may still be running.
var clientsOfForgottenLeases sync.Map

// forgetWhenCollected frees the engine's handle once the owner is garbage-collected. No context is cancelled then: one that
// is in use keeps the owner alive.
func (h *holding) forgetWhenCollected() {
	runtime.AddCleanup(h, func(state *holdingState) {
		if state.isRenewed {
			state.client.keepIfHeld(state.handle)
		}
		state.handle.Forget()
	}, h.holdingState)
}

// keepIfHeld keeps the client from being garbage-collected before its close, if it holds this lease.
func (c *Client) keepIfHeld(lease engine.Holding) {
	if lease.IsHeld() {
		clientsOfForgottenLeases.Store(c, nil)
		// Close removes the entry, but may have run between IsHeld and Store. Remove it here then, or it would stay for
		// ever.
		if c.isClosed.Load() {
			clientsOfForgottenLeases.Delete(c)
		}
	}
}

// subject names the locks at the start of an error's message.
func (h *holding) subject() string {
	if len(h.members) > 1 {
		return fmt.Sprintf("lock %q and %d more", h.name, len(h.members)-1)
	}
	return fmt.Sprintf("lock %q", h.name)
}

func (h *holding) isHeld() bool {
	defer runtime.KeepAlive(h)
	return h.handle.IsHeld()
}

func (h *holding) check() error {
	defer runtime.KeepAlive(h)
	return publicError(h.handle.Check())
}

func (h *holding) remaining() time.Duration {
	defer runtime.KeepAlive(h)
	return h.handle.Remaining()
}

func (h *holding) unlock(ctx context.Context) error {
	defer runtime.KeepAlive(h)
	return h.awaitRelease(ctx, h.handle.Release(ctx))
}

// leaveScope is Close with a context that limits the wait for the server's response.
func (h *holding) leaveScope(ctx context.Context) error {
	defer runtime.KeepAlive(h)
	err := h.awaitRelease(ctx, h.handle.Leave(ctx))
	if err != nil && errors.Is(err, ErrNotHeld) {
		return nil
	}
	return err
}

// leaveScopeAfter releases the locks after work that has returned err. It returns err, joined with ErrLost after a
// loss.
func (h *holding) leaveScopeAfter(ctx context.Context, err error) error {
	// Other errors of the release are dropped, as they would make the caller repeat work that has succeeded.
	if released := h.leaveScope(ctx); errors.Is(released, ErrLost) {
		return errors.Join(err, released)
	}
	return err
}

// awaitRelease cancels the contexts after a release has started, and waits for the server's response.
func (h *holding) awaitRelease(ctx context.Context, awaitResponse func() error) error {
	h.cancelContexts()
	err := awaitResponse()
	if err == nil {
		return nil
	}
	if failure, isFailure := err.(*engine.Failure); isFailure && failure.ByContext {
		if lost := h.check(); errors.Is(lost, ErrLost) {
			return withContextCause(ctx, lost)
		}
		return contextDoneError(ctx, h.subject()+": "+failure.Message)
	}
	return withContextCause(ctx, publicError(err))
}

// cancelContexts cancels the contexts of a lease or set that has ended, those of its members, and those of each set that
// has ended with it.
func (s *holdingState) cancelContexts() {
	s.cancelOwnContexts()
	s.notifySets(nil)
	for _, member := range s.members {
		member.cancelOwnContexts()
		member.notifySets(s)
	}
}

// notifySets cancels the contexts of each set that contains this lease and is no longer held. It skips releasedSet, the
// set whose own release has ended the lease, as the caller has cancelled its contexts.
func (s *holdingState) notifySets(releasedSet *holdingState) {
	s.mutex.Lock()
	sets := s.watchingSets
	s.watchingSets = nil
	s.mutex.Unlock()
	for _, unpinned := range sets {
		if set := unpinned.Value(); set != nil && set.holdingState != releasedSet && !set.isHeld() {
			set.cancelOwnContexts()
			runtime.KeepAlive(set)
		}
	}
}

func (s *holdingState) cancelOwnContexts() {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.contexts != nil {
		s.handle.Unwatch()
		s.contexts.end(publicError(s.handle.Check()))
	}
}

// addWatchingSet makes the end of this lease cancel the contexts of a set, if no other lease of the set is left.
func (s *holdingState) addWatchingSet(set *holding) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if len(s.watchingSets) == cap(s.watchingSets) {
		s.watchingSets = slices.DeleteFunc(s.watchingSets, func(set weak.Pointer[holding]) bool { return set.Value() == nil })
	}
	s.watchingSets = append(s.watchingSets, weak.Make(set))
}
