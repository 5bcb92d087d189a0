package wasm

import (
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

func TestRepeatedChecksOfALeaseDoNotLockTheSession(t *testing.T) {
	s, err := newSession(&engine.ClientOptions{URL: testredis.Start(t).URL()})
	testredis.Must(t, err)
	defer s.stop()
	ttl := time.Hour
	leases, err := s.acquire(t.Context(), engine.Forever, []engine.Lock{{Name: "a", Options: []engine.Option{engine.TimeOption("ttl", ttl)}}})
	testredis.Must(t, err)
	held := leases[0]

	// A call of the module between the first check and the lock invalidates the cache, so the test retries.
	testredis.Eventually(t, "a check returns while the session is locked", func() bool {
		testredis.Must(t, held.Check())
		s.mutex.Lock()
		defer s.mutex.Unlock()
		checked := make(chan bool, 1)
		go func() { checked <- held.IsHeld() && held.Check() == nil }()
		select {
		case isHeld := <-checked:
			return isHeld
		case <-time.After(time.Second):
			return false
		}
	})
	answer := held.Release(t.Context())
	if held.IsHeld() || held.Check() == nil {
		t.Error("[broken promise] the lease counts as held after its release has begun")
	}
	testredis.Must(t, answer())
}

func TestALeaseThatEndsBeforeItsCallerRunsIsNotReturned(t *testing.T) {
	url := testredis.Start(t).URL()
	connect := func() *session {
		s, err := newSession(&engine.ClientOptions{URL: url})
		testredis.Must(t, err)
		t.Cleanup(s.stop)
		return s
	}
	slow, other := connect(), connect()
	ttl, renews := 500*time.Millisecond, false
	for _, lock := range []engine.Lock{
		{Name: "lease", Options: []engine.Option{engine.TimeOption("ttl", ttl), engine.FlagOption("renew", renews)}},
		{Name: "fixed", Options: []engine.Option{engine.TimeOption("expiry", ttl)}},
	} {
		locks := []engine.Lock{lock}
		call, err := slow.beginAcquire(engine.Forever, locks)
		testredis.Must(t, err)
		testredis.Eventually(t, "the grant arrives", func() bool { return len(call.done) == 1 })

		// This acquire waits for the expiry of that grant.
		between, err := other.acquire(t.Context(), engine.Forever, []engine.Lock{{Name: lock.Name}})
		testredis.Must(t, err)
		testredis.Must(t, between[0].Release(t.Context())())

		leases, err := slow.awaitAcquire(t.Context(), engine.Forever, locks, call)
		testredis.Must(t, err)
		if leases[0].Fence() <= between[0].Fence() {
			t.Errorf("[broken promise] %s: fence %d was returned after %d", lock.Name, leases[0].Fence(), between[0].Fence())
		}
	}
}
