package redsync

import (
	"strings"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
)

// holding is what a mutex knows of its latest lock. It never changes, as goroutines may share a mutex.
type holding struct {
	value string
	// Both are zero for a value from WithValue.
	fence uint64
	until time.Time
	// The lease, and the timer that abandons it; nil if only the value is known.
	lease *fencelock.Lease
	timer *time.Timer
}

// hold keeps a lease until shortly before its end. An expiry is usual for a mutex, and must not be logged as a loss.
// The lease is not abandoned at once, as its own release is quicker than one by the value, and is measured.
func hold(lease *fencelock.Lease, remaining time.Duration, until time.Time) *holding {
	value := dropin.OwnerToken(lease)
	timer := time.AfterFunc(max(remaining/2, remaining-time.Second), func() { dropin.Abandon(lease) })
	return &holding{value: value, fence: lease.Fence(), until: until, lease: lease, timer: timer}
}

// takeLease returns the lease to one caller, unless it is abandoned. All others get nil, and go by the value.
func (h *holding) takeLease() *fencelock.Lease {
	if h.timer != nil && h.timer.Stop() {
		return h.lease
	}
	return nil
}

// isForeign says whether the value is one of redsync's own, whose lock only redsync can end.
func (h *holding) isForeign() bool { return h.value != "" && !strings.HasPrefix(h.value, "fl1-") }
