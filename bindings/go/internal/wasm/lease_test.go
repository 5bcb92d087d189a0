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
	leases, err := s.acquire(t.Context(), engine.Forever, []engine.Lock{{Name: "a", TTL: &ttl}})
	testredis.Must(t, err)
	held := leases[0]

	// A turn between the first check and the lock makes an attempt fail.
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
