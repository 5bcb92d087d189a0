package wasm

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// registerLock returns the module's number for a lock, which the caller must pass to Xforget_lock.
func (s *session) registerLock(lock *engine.Lock) (int32, error) {
	number := s.module.Xlock_with(int32(len(lock.Options)), s.putLock(lock))
	if number == 0 {
		return 0, s.readRecord(s.module.Xfailure()).err
	}
	return number, nil
}

// registerLocks returns one module number that stands for all the locks of an acquire.
func (s *session) registerLocks(locks []engine.Lock) (int32, error) {
	first, err := s.registerLock(&locks[0])
	if err != nil || len(locks) == 1 {
		return first, err
	}
	defer s.module.Xforget_lock(first)
	others := make([]byte, 0, 4*len(locks))
	for i := 1; i < len(locks); i++ {
		other, err := s.registerLock(&locks[i])
		if err != nil {
			return 0, err
		}
		defer s.module.Xforget_lock(other)
		others = append(others, byte(other), byte(other>>8), byte(other>>16), byte(other>>24))
	}
	count := s.writeInput(others) / 4
	all := s.module.Xseveral(first, count)
	if all == 0 {
		return 0, s.readRecord(s.module.Xfailure()).err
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

func (s *session) beginAcquire(wait time.Duration, locks []engine.Lock) (pendingCall, error) {
	var refused error
	call := s.begin(func(call uint32, now float64) {
		lock, err := s.registerLocks(locks)
		if err != nil {
			refused = err
			delete(s.calls, call)
			return
		}
		defer s.module.Xforget_lock(lock)
		// The module takes a lingering lock this way only for an acquire that would wait.
		if wait != 0 && !locks[0].IsTry && len(locks) == 1 && locks[0].Has("linger") {
			if lease := s.module.Xtake_lingering(lock, now); lease != 0 {
				taken := record{kind: kindAcquired, detail: uint32(lease), numericValue: s.module.Xfence(lease)}
				s.calls[call] <- taken
				delete(s.calls, call)
				return
			}
		}
		if locks[0].IsTry {
			s.module.Xtry_acquire(lock, int32(call), never, now)
		} else {
			s.module.Xacquire(lock, int32(call), millis(wait), now)
		}
	})
	return call, refused
}

// awaitAcquire waits for an acquire on its caller's goroutine, which may run long after the grant. If the module doesn't
// accept the lease then, because it is only an offer or has ended, the acquire is resumed within its time limit.
func (s *session) awaitAcquire(
	ctx context.Context, wait time.Duration, locks []engine.Lock, call pendingCall,
) ([]engine.Lease, error) {
	var finish func(result record) ([]engine.Lease, error)
	finish = func(result record) ([]engine.Lease, error) {
		if result.err != nil {
			return nil, result.err
		}
		if result.kind == kindBusy {
			return nil, &engine.Failure{Code: engine.Timeout, Message: "the lock is taken", Lock: locks[0].Name, Retryable: true}
		}
		lease, isAccepted := int32(result.detail), false
		s.run(func(now float64) { isAccepted = s.module.Xaccept(lease, now) != 0 })
		if isAccepted {
			return s.collectLeases(result, locks), nil
		}
		resumed := s.begin(func(call uint32, now float64) { s.module.Xresume(lease, int32(call), now) })
		if ctx.Err() != nil {
			// Cancel the resumed acquire at once: the caller has timed out, and Overdue.Finish is not called again.
			return finish(s.cancelAcquire(resumed, locks[0].Name))
		}
		return s.awaitAcquire(ctx, wait, locks, resumed)
	}
	call.wait(ctx)
	return engine.AwaitAcquire(ctx, wait, call.done, func() record { return s.cancelAcquire(call, locks[0].Name) }, finish)
}

// cancelAcquire ends an acquire at once, and returns its result.
func (s *session) cancelAcquire(call pendingCall, name string) record {
	s.run(func(now float64) {
		// If the call is no longer registered, its result is already in the channel.
		if _, isWaiting := s.calls[call.number]; isWaiting {
			delete(s.calls, call.number)
			what := fmt.Sprintf("lock %q: the wait was cancelled; acquire again if still wanted", name)
			call.done <- record{err: &engine.Failure{Code: engine.Cancelled, Message: what, Lock: name}}
			s.module.Xgive_up(int32(call.number), now)
		}
	})
	return <-call.done
}

// collectLeases returns the leases of one acquire, given the record of the first lease.
func (s *session) collectLeases(first record, locks []engine.Lock) []engine.Lease {
	leases := make([]engine.Lease, len(locks))
	leases[0] = &lease{
		session: s, number: int32(first.detail), fence: uint64(first.numericValue), waited: first.waited,
		name: locks[0].Name,
	}
	for i := 1; i < len(locks); i++ {
		next := &lease{session: s, name: locks[i].Name}
		query(s, 0, func(float64) int {
			next.number = s.module.Xnext(int32(first.detail))
			next.fence = uint64(s.module.Xfence(next.number))
			next.waited = s.waited(next.number)
			return 0
		})
		leases[i] = next
	}
	return leases
}

// waited returns a lease's time in the queue. It must be read at the grant, as the module forgets a released lease.
func (s *session) waited(lease int32) time.Duration {
	return duration(s.module.Xwaited(lease))
}

type lease struct {
	session *session
	// number identifies the lease in the module, and is invalid after the release.
	number int32
	fence  uint64
	waited time.Duration
	name   string
	// isReleased is true once the module has dropped the lease, so that Forget has nothing left to do.
	isReleased     atomic.Bool
	cachedValidity atomic.Pointer[validity]
}

// validity caches the module's expiry of a lease. It applies until the next call that may change the module's state.
type validity struct {
	// callCount is the value of session.moduleCalls when expiry was read. The cache is stale once they differ.
	callCount uint64
	expiry    time.Time
}

func (l *lease) Fence() uint64 { return l.fence }

func (l *lease) Waited() time.Duration { return l.waited }

func (l *lease) Slot() int {
	return query(l.session, 0, func(float64) int { return int(l.session.module.Xslot(l.number)) })
}

func (l *lease) Replicas() int {
	return query(l.session, 0, func(float64) int { return int(l.session.module.Xreplicas(l.number)) })
}

func (l *lease) IsDone() bool {
	return query(l.session, false, func(float64) bool { return l.session.module.Xis_done(l.number) != 0 })
}

// IsHeld avoids locking the session while the cached validity applies. Workers call it in loops, and a worker that is
// preempted with the session locked would block all renewals until it runs again.
func (l *lease) IsHeld() bool {
	s := l.session
	if cached := l.cachedValidity.Load(); cached != nil && cached.callCount == s.moduleCalls.Load() && !engine.IsPast(cached.expiry) {
		return true
	}
	queriedAt := time.Now()
	return query(s, false, func(now float64) bool {
		remaining := duration(s.module.Xremaining(l.number, now))
		l.cachedValidity.Store(&validity{callCount: s.moduleCalls.Load(), expiry: queriedAt.Add(remaining)})
		return s.module.Xis_held(l.number, now) != 0
	})
}

func (l *lease) Remaining() time.Duration {
	return query(l.session, 0, func(now float64) time.Duration {
		return duration(l.session.module.Xremaining(l.number, now))
	})
}

func (l *lease) Check() error {
	if l.IsHeld() {
		return nil
	}
	s := l.session
	return query(s, s.lostError(), func(now float64) error {
		return l.withName(s.readRecord(s.module.Xcheck(l.number, now)).err)
	})
}

// withName replaces the error for a released lease, whose lock's name the module has dropped. The session must be locked.
func (l *lease) withName(err error) error {
	s := l.session
	if failure, isFailure := err.(*engine.Failure); isFailure && failure.Lock == "" {
		return s.readRecord(s.module.Xreleased(s.writeInput([]byte(l.name)))).err
	}
	return err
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
		err := s.awaitRelease(ctx, call)
		if err == nil {
			l.isReleased.Store(true)
		}
		if failure, isFailure := err.(*engine.Failure); isFailure && failure.Lock == "" && failure.Code == engine.NotHeld {
			// The module has dropped the released lease, so its error lacks the lock's name. Check adds the name.
			return l.Check()
		}
		return err
	}
}

// awaitRelease waits for the result of a release. If ctx ends first, the release continues.
func (s *session) awaitRelease(ctx context.Context, call pendingCall) error {
	call.wait(ctx)
	result, ok := engine.Await(ctx, call.done)
	if !ok {
		s.forget(call.number)
		return engine.CancelledByContext(engine.ReleaseContinuesMessage)
	}
	return result.err
}

func (l *lease) Leave(ctx context.Context) func() error {
	hasLeft := false
	var connections []*connection
	l.session.run(func(now float64) {
		if hasLeft = l.session.module.Xleave(l.number, now) != 0; hasLeft {
			connections = slices.Collect(maps.Values(l.session.connections))
		}
	})
	if !hasLeft {
		return l.Release(ctx)
	}
	// The release must be written before the scope ends, as the process may be killed next.
	for _, connection := range connections {
		connection.awaitWriter()
	}
	l.isReleased.Store(true)
	return engine.NothingToAwait
}

func (l *lease) Watch(onLoss func(error)) {
	l.session.mutex.Lock()
	defer l.session.mutex.Unlock()
	if !l.session.ended {
		l.session.lossCallbacks[uint32(l.number)] = onLoss
	}
}

func (l *lease) Unwatch() {
	l.session.mutex.Lock()
	defer l.session.mutex.Unlock()
	delete(l.session.lossCallbacks, uint32(l.number))
}

func (l *lease) OwnerToken() string {
	s := l.session
	return query(s, "", func(float64) string { return string(s.readRecord(s.module.Xowner_token(l.number)).text) })
}

func (l *lease) Abandon() {
	l.drop(func(now float64) { l.session.module.Xdiscard(l.number, now) })
}

func (l *lease) Forget() {
	l.drop(func(now float64) { l.session.module.Xforget(l.number, now) })
}

// drop runs call, which makes the module free the lease's number. It does nothing if that number was already freed.
func (l *lease) drop(call func(now float64)) {
	if l.isReleased.Swap(true) {
		return
	}
	l.session.run(func(now float64) {
		delete(l.session.lossCallbacks, uint32(l.number))
		call(now)
	})
}
