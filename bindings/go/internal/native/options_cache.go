//go:build cgo

package native

// #include "native.h"
import "C"

import (
	"sync"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// maxCachedOptions is how many sets of options a client caches. Further sets are built for each call.
const maxCachedOptions = 64

// optionsCache caches the C options for each set of values that a program uses, as each option costs a cgo call.
type optionsCache struct {
	mutex    sync.RWMutex
	byValues map[optionValues]*C.fencelock_options
}

// optionValues holds the options of a lock in a comparable form, for use as a map key.
type optionValues struct {
	ttl, maxHold, linger, expiry  optional[time.Duration]
	renew, shared, confirmRelease optional[bool]
	outlastOutage                 optional[bool]
	minReplicas, slots            optional[int]
	label, group                  optional[string]
}

// optional is a comparable value that may be unset.
type optional[T comparable] struct {
	value T
	isSet bool
}

func valueOf[T comparable](option *T) optional[T] {
	if option == nil {
		return optional[T]{}
	}
	return optional[T]{*option, true}
}

func valuesOf(lock *engine.Lock) optionValues {
	return optionValues{
		valueOf(lock.TTL), valueOf(lock.MaxHold), valueOf(lock.Linger), valueOf(lock.Expiry),
		valueOf(lock.Renew), valueOf(lock.Shared), valueOf(lock.ConfirmRelease), valueOf(lock.OutlastOutage),
		valueOf(lock.MinReplicas), valueOf(lock.Slots),
		valueOf(lock.Label), valueOf(lock.Group),
	}
}

// get returns the C options for a lock without a tick, a token or a text to adopt; nil for the defaults. If callerFrees
// is true, they are not cached, and the caller must free them.
func (cache *optionsCache) get(lock *engine.Lock) (options *C.fencelock_options, callerFrees bool, err error) {
	values := valuesOf(lock)
	if values == (optionValues{}) {
		return nil, false, nil
	}
	cache.mutex.RLock()
	options = cache.byValues[values]
	cache.mutex.RUnlock()
	if options != nil {
		return options, false, nil
	}
	if options, err = newOptions(lock); err != nil {
		return nil, false, err
	}
	cache.mutex.Lock()
	defer cache.mutex.Unlock()
	if cache.byValues[values] != nil || len(cache.byValues) == maxCachedOptions {
		return options, true, nil
	}
	if cache.byValues == nil {
		cache.byValues = map[optionValues]*C.fencelock_options{}
	}
	cache.byValues[values] = options
	return options, false, nil
}

// free frees all cached options, after their client was garbage-collected.
func (cache *optionsCache) free() {
	cache.mutex.Lock()
	defer cache.mutex.Unlock()
	for _, options := range cache.byValues {
		C.fencelock_options_free(options)
	}
	cache.byValues = nil
}
