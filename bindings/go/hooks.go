package fencelock

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
)

// hooks is a copy-on-write list of the application's callbacks. Readers take no lock, so a hook may remove itself.
type hooks[F any] struct {
	// mutex serializes writers, each of which replaces the whole list.
	mutex sync.Mutex
	list  atomic.Pointer[[]*F]
}

// all returns the current hooks, or nil if there are none.
func (h *hooks[F]) all() []*F {
	if list := h.list.Load(); list != nil {
		return *list
	}
	return nil
}

// add registers a hook. The returned function removes it, and may be called more than once.
func (h *hooks[F]) add(hook F) (remove func()) {
	h.update(func(list []*F) []*F { return append(list, &hook) })
	return func() {
		h.update(func(list []*F) []*F { return slices.DeleteFunc(list, func(one *F) bool { return one == &hook }) })
	}
}

func (h *hooks[F]) update(transform func([]*F) []*F) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if list := transform(slices.Clone(h.all())); len(list) > 0 {
		h.list.Store(&list)
	} else {
		h.list.Store(nil)
	}
}

// callLoggingPanic calls an application's hook, and logs its panic. The panic must neither crash the collector goroutine
// nor cost a caller its lease.
func callLoggingPanic(observe func()) {
	defer func() {
		if recovered := recover(); recovered != nil {
			logger().Error("fencelock: a function that observes locks has panicked", "panic", fmt.Sprint(recovered))
		}
	}()
	observe()
}
