package wasm

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// The values for the module's release_set, which say whether Unlock or the end of a scope releases the set. At the end
// of a scope, it does not wait for the locks that have ConfirmRelease off.
const (
	endByRelease = 0
	endOfScope   = 1
)

// leaseSet is a set of leases inside the WebAssembly module, which knows it by number. All belong to one session.
type leaseSet struct {
	session *session
	number  int32
	leases  []*lease
	// cachedValidity lets [leaseSet.IsHeld] answer without locking the session's mutex.
	cachedValidity atomic.Pointer[validity]
}

func (c *client) Join(leases []engine.Lease) engine.Holding {
	// Form one set for each session. After a bug has ended a session, a client has leases of the old and the new one.
	bySession := map[*session][]*lease{}
	for _, each := range leases {
		own := each.(*lease)
		bySession[own.session] = append(bySession[own.session], own)
	}
	var sets []engine.Holding
	for s, own := range bySession {
		sets = append(sets, s.formSet(own))
	}
	return engine.Combine(sets)
}

func (s *session) formSet(leases []*lease) *leaseSet {
	numbers := make([]byte, 4*len(leases))
	for i, each := range leases {
		// A released lease is passed as 0, since the module may have given its number to another lease.
		if !each.isReleased.Load() {
			binary.LittleEndian.PutUint32(numbers[4*i:], uint32(each.number))
		}
	}
	number := query(s, 0, func(now float64) int32 { return s.module.Xform_set(s.writeInput(numbers)/4, now) })
	return &leaseSet{session: s, number: number, leases: leases}
}

func (l *leaseSet) IsHeld() bool { return l.Check() == nil }

func (l *leaseSet) Remaining() time.Duration {
	return query(l.session, 0, func(now float64) time.Duration {
		return duration(l.session.module.Xset_remaining(l.number, now))
	})
}

func (l *leaseSet) Check() error {
	s, cached := l.session, l.cachedValidity.Load()
	isUnexpired := cached != nil && !engine.IsPast(cached.expiry)
	if isUnexpired && cached.callCount == s.moduleCalls.Load() {
		return nil
	}
	queriedAt := time.Now()
	return query(s, s.lostError(), func(now float64) error {
		if err := s.readRecord(s.module.Xcheck_set(l.number, now)).err; err != nil {
			return err
		}
		checked := validity{callCount: s.moduleCalls.Load()}
		if isUnexpired {
			// Keep the cached expiry: the real one can only be later, and computing it visits every lease.
			checked.expiry = cached.expiry
		} else {
			checked.expiry = queriedAt.Add(duration(s.module.Xset_remaining(l.number, now)))
		}
		l.cachedValidity.Store(&checked)
		return nil
	})
}

func (l *leaseSet) Release(ctx context.Context) func() error { return l.release(ctx, endByRelease) }

func (l *leaseSet) Leave(ctx context.Context) func() error { return l.release(ctx, endOfScope) }

func (l *leaseSet) release(ctx context.Context, end int32) func() error {
	s := l.session
	var connections []*connection
	call := s.begin(func(call uint32, now float64) {
		s.module.Xrelease_set(l.number, int32(call), end, never, now)
		connections = slices.Collect(maps.Values(s.connections))
	})
	if len(call.done) > 0 {
		// The call is already complete, so nobody waits for the server. Wait until the releases are written to the sockets,
		// as the process may be killed right after the scope.
		for _, connection := range connections {
			connection.awaitWriter()
		}
	}
	return func() error {
		err := s.awaitRelease(ctx, call)
		if err == nil {
			for _, each := range l.leases {
				each.isReleased.Store(true)
			}
		}
		return err
	}
}

func (l *leaseSet) Watch(onLoss func(error)) {
	l.session.mutex.Lock()
	defer l.session.mutex.Unlock()
	if !l.session.ended {
		l.session.setCallbacks[uint32(l.number)] = onLoss
	}
}

func (l *leaseSet) Unwatch() {
	l.session.mutex.Lock()
	defer l.session.mutex.Unlock()
	delete(l.session.setCallbacks, uint32(l.number))
}

func (l *leaseSet) Forget() {
	l.Unwatch()
	query(l.session, 0, func(float64) int {
		l.session.module.Xforget_set(l.number)
		return 0
	})
}
