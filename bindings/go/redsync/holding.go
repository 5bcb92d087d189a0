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
}

// hold abandons a lease, and keeps what the mutex needs of it. Many programs never unlock, and a lease would take memory
// until its expiry.
func (m *Mutex) hold(lease *fencelock.Lease) *holding {
	defer dropin.Abandon(lease)
	until := time.Now().Add(lease.Remaining() - m.share(m.driftFactor-engineDrift))
	return &holding{value: dropin.OwnerToken(lease), fence: lease.Fence(), until: until}
}

// isForeign says whether the value is one of redsync's own, whose lock only redsync can end.
func (h *holding) isForeign() bool { return h.value != "" && !strings.HasPrefix(h.value, "fl1-") }
