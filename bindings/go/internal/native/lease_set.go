//go:build cgo && fencelock_native

package native

// #include "native.h"
import "C"

import "github.com/fencelock/fencelock/bindings/go/internal/engine"

// leaseSet is a handle from fencelock_lease_join, which the C library accepts in place of a lease's handle.
type leaseSet struct{ lease }

func (c *client) Join(leases []engine.Lease) engine.Holding {
	handles := make([]*C.fencelock_lease, len(leases))
	for i, each := range leases {
		handles[i] = each.(*lease).native
	}
	var joined *C.fencelock_lease
	// The call fails only if the C library has run out of handles. The set's handle is then nil, so each of its calls
	// fails.
	C.fencelock_lease_join(&handles[0], C.size_t(len(handles)), &joined, nil)
	return &leaseSet{lease{calls: c.calls, native: joined}}
}

func (s *leaseSet) Forget() {
	s.Unwatch()
	C.fencelock_lease_free(s.native)
}
