package wasm

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// mostLocks is how many plain locks a session has the module remember.
const mostLocks = 1000

// lockNumber describes a lock to the module.
func (s *session) lockNumber(lock *engine.Lock) (int32, error) {
	plain := *lock
	plain.Name = ""
	isPlain := plain == engine.Lock{}
	if number, isKnown := s.locks[lock.Name]; isPlain && isKnown {
		return int32(number), nil
	}
	number := s.module.Xlock(s.putLock(lock))
	if base := number; base != 0 && lock.Expiry != nil {
		number = s.module.Xdrop_in(base, s.putFixedExpiry(lock))
		defer s.module.Xforget_lock(base)
	}
	if number == 0 {
		return 0, s.record(s.module.Xfailure()).err
	}
	if isPlain {
		s.locks[lock.Name] = uint32(number)
	}
	return number, nil
}

// forgetLock has the module forget one that was described for a call alone.
func (s *session) forgetLock(lock *engine.Lock, number int32) {
	if s.locks[lock.Name] != uint32(number) {
		s.module.Xforget_lock(number)
	}
}

// describeAll gives the number of locks that are taken together.
func (s *session) describeAll(locks []engine.Lock) (int32, error) {
	// Not between two of them: the module must know all when they are joined.
	if len(s.locks)+len(locks) > mostLocks {
		for name, number := range s.locks {
			s.module.Xforget_lock(int32(number))
			delete(s.locks, name)
		}
	}
	first, err := s.lockNumber(&locks[0])
	if err != nil || len(locks) == 1 {
		return first, err
	}
	defer s.forgetLock(&locks[0], first)
	others := make([]byte, 0, 4*len(locks))
	for i := 1; i < len(locks); i++ {
		other, err := s.lockNumber(&locks[i])
		if err != nil {
			return 0, err
		}
		defer s.forgetLock(&locks[i], other)
		others = append(others, byte(other), byte(other>>8), byte(other>>16), byte(other>>24))
	}
	count := s.put(others) / 4
	all := s.module.Xseveral(first, count)
	if all == 0 {
		return 0, s.record(s.module.Xfailure()).err
	}
	return all, nil
}

func (s *session) acquire(ctx context.Context, wait time.Duration, locks []engine.Lock) ([]engine.Lease, error) {
	call, err := s.beginAcquire(wait, locks)
	if err != nil {
		return nil, err
	}
	return s.awaitAcquire(ctx, wait, locks, call)
}

func (s *session) beginAcquire(wait time.Duration, locks []engine.Lock) (pending, error) {
	var refused error
	call := s.begin(func(call uint32, now float64) {
		lock, err := s.describeAll(locks)
		if err != nil {
			refused = err
			delete(s.calls, call)
			return
		}
		if len(locks) == 1 && locks[0].Linger != nil {
			if lease := s.module.Xtake_lingering(lock, now); lease != 0 {
				taken := told{kind: kindAcquired, detail: uint32(lease), number: s.module.Xfence(lease)}
				s.calls[call] <- taken
				delete(s.calls, call)
				s.forgetLock(&locks[0], lock)
				return
			}
		}
		s.module.Xacquire(lock, int32(call), millis(wait), now)
		if len(locks) > 1 {
			s.module.Xforget_lock(lock)
		} else {
			s.forgetLock(&locks[0], lock)
		}
	})
	return call, refused
}

// awaitAcquire waits for an acquire on its caller's goroutine, which may run long after the grant. If the module doesn't
// accept the lease then, because it is only an offer or has ended, the acquire is resumed within its time limit.
func (s *session) awaitAcquire(
	ctx context.Context, wait time.Duration, locks []engine.Lock, call pending,
) ([]engine.Lease, error) {
	var finish func(result told) ([]engine.Lease, error)
	finish = func(result told) ([]engine.Lease, error) {
		if result.err != nil {
			return nil, result.err
		}
		lease, isAccepted := int32(result.detail), false
		s.run(func(now float64) { isAccepted = s.module.Xaccept(lease, now) != 0 })
		if isAccepted {
			return s.granted(result, locks), nil
		}
		resumed := s.begin(func(call uint32, now float64) { s.module.Xresume(lease, int32(call), now) })
		if ctx.Err() != nil {
			// An overdue acquire is finished only once, so its resumption must not become overdue too.
			return finish(s.cancelAcquire(resumed, locks[0].Name))
		}
		return s.awaitAcquire(ctx, wait, locks, resumed)
	}
	call.wait(ctx)
	return engine.AwaitAcquire(ctx, wait, call.done, func() told { return s.cancelAcquire(call, locks[0].Name) }, finish)
}

// cancelAcquire ends an acquire at once, and returns its result.
func (s *session) cancelAcquire(call pending, name string) told {
	s.run(func(now float64) {
		// Otherwise the result came at the last moment.
		if _, isWaiting := s.calls[call.number]; isWaiting {
			delete(s.calls, call.number)
			what := fmt.Sprintf("lock %q: the wait was cancelled; acquire again if still wanted", name)
			call.done <- told{err: &engine.Failure{Code: engine.Cancelled, Message: what, Lock: name}}
			s.module.Xgive_up(int32(call.number), now)
		}
	})
	return <-call.done
}

// granted gives the leases of locks that were taken together, given the event of the first one.
func (s *session) granted(first told, locks []engine.Lock) []engine.Lease {
	leases := make([]engine.Lease, len(locks))
	leases[0] = &lease{
		session: s, number: int32(first.detail), fence: uint64(first.number), waited: first.waited,
		name: locks[0].Name,
	}
	for i := 1; i < len(locks); i++ {
		next := &lease{session: s, name: locks[i].Name}
		look(s, 0, func(float64) int {
			next.number = s.module.Xnext(int32(first.detail))
			next.fence = uint64(s.module.Xfence(next.number))
			next.waited = s.waited(next.number)
			return 0
		})
		leases[i] = next
	}
	return leases
}

// waited is asked at the grant, as the module forgets a lease at its release.
func (s *session) waited(lease int32) time.Duration {
	return duration(s.module.Xwaited(lease))
}

type lease struct {
	session *session
	// Its number in the module; nobody's after the release.
	number int32
	fence  uint64
	waited time.Duration
	name   string
	// Whether its release is over for the holder.
	isReleased atomic.Bool
	seen       atomic.Pointer[validity]
}

// validity is the module's answer to how long a lease lasts. It stands until the session's next turn.
type validity struct {
	turn   uint64
	expiry time.Time
}

func (l *lease) Fence() uint64 { return l.fence }

func (l *lease) Waited() time.Duration { return l.waited }

func (l *lease) Slot() int {
	return look(l.session, 0, func(float64) int { return int(l.session.module.Xslot(l.number)) })
}

func (l *lease) Replicas() int {
	return look(l.session, 0, func(float64) int { return int(l.session.module.Xreplicas(l.number)) })
}

func (l *lease) IsDone() bool {
	return look(l.session, false, func(float64) bool { return l.session.module.Xis_done(l.number) != 0 })
}

// IsHeld doesn't lock the session while the last answer stands. Workers call it in loops, and one that is preempted with
// the session locked holds up all renewals until it runs again.
func (l *lease) IsHeld() bool {
	s := l.session
	if seen := l.seen.Load(); seen != nil && seen.turn == s.turns.Load() && !engine.IsPast(seen.expiry) {
		return true
	}
	asked := time.Now()
	return look(s, false, func(now float64) bool {
		remaining := duration(s.module.Xremaining(l.number, now))
		l.seen.Store(&validity{turn: s.turns.Load(), expiry: asked.Add(remaining)})
		return s.module.Xis_held(l.number, now) != 0
	})
}

func (l *lease) Remaining() time.Duration {
	return look(l.session, 0, func(now float64) time.Duration {
		return duration(l.session.module.Xremaining(l.number, now))
	})
}

func (l *lease) Check() error {
	if l.IsHeld() {
		return nil
	}
	s := l.session
	return look(s, s.lost(), func(now float64) error {
		checked := s.record(s.module.Xcheck(l.number, now))
		if failure, isOurs := checked.err.(*engine.Failure); isOurs && failure.Lock == "" {
			// The module has forgotten it.
			return s.record(s.module.Xreleased(s.put([]byte(l.name)))).err
		}
		return checked.err
	})
}

func (l *lease) Renew(ctx context.Context) error {
	_, err := l.session.call(ctx, func(call uint32, now float64) { l.session.module.Xrenew(l.number, int32(call), now) })
	return err
}

func (l *lease) MarkDone(ctx context.Context) error {
	_, err := l.session.call(ctx, func(call uint32, now float64) {
		l.session.module.Xmark_done(l.number, int32(call), now)
	})
	return err
}

func (l *lease) Release(ctx context.Context) func() error {
	s := l.session
	call := s.begin(func(call uint32, now float64) {
		s.module.Xrelease(l.number, int32(call), never, now)
	})
	return func() error {
		call.wait(ctx)
		result, ok := engine.Await(ctx, call.done)
		if !ok {
			s.forget(call.number)
			return engine.GaveUp(engine.InBackground)
		}
		err := result.err
		l.isReleased.Store(err == nil)
		if failure, isOurs := err.(*engine.Failure); isOurs && failure.Lock == "" && failure.Code == engine.NotHeld {
			// The module has forgotten it.
			return l.Check()
		}
		return err
	}
}

func (l *lease) Leave(ctx context.Context) func() error {
	hasLeft := false
	l.session.run(func(now float64) { hasLeft = l.session.module.Xleave(l.number, now) != 0 })
	if !hasLeft {
		return l.Release(ctx)
	}
	l.isReleased.Store(true)
	return engine.Answered
}

func (l *lease) Watch(lost func(error)) {
	l.session.mutex.Lock()
	defer l.session.mutex.Unlock()
	if !l.session.ended {
		l.session.watched[uint32(l.number)] = lost
	}
}

func (l *lease) Unwatch() {
	l.session.mutex.Lock()
	defer l.session.mutex.Unlock()
	delete(l.session.watched, uint32(l.number))
}

func (l *lease) OwnerToken() string {
	s := l.session
	return look(s, "", func(float64) string { return string(s.record(s.module.Xowner_token(l.number)).text) })
}

func (l *lease) Abandon() { l.Forget() }

func (l *lease) Forget() {
	if l.isReleased.Swap(true) {
		return
	}
	l.session.run(func(now float64) {
		delete(l.session.watched, uint32(l.number))
		l.session.module.Xdiscard(l.number, now)
	})
}
