//go:build cgo

package native

// #include "native.h"
import "C"

import (
	"sync"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// mostKnown is how many sets of options a client keeps. Further ones are made for each call.
const mostKnown = 64

// knownOptions keeps C's options for the sets that a program uses, as each option takes a call of C.
type knownOptions struct {
	mutex sync.RWMutex
	all   map[optionValues]*C.fencelock_options
}

// optionValues are the options of a lock in a form that can be compared.
type optionValues struct {
	ttl, maxHold, linger, expiry  given[time.Duration]
	renew, shared, confirmRelease given[bool]
	minReplicas, slots            given[int]
	label, group                  given[string]
}

// given is an option that may be left out.
type given[T comparable] struct {
	value T
	isSet bool
}

func valueOf[T comparable](option *T) given[T] {
	if option == nil {
		return given[T]{}
	}
	return given[T]{*option, true}
}

func valuesOf(lock *engine.Lock) optionValues {
	return optionValues{
		valueOf(lock.TTL), valueOf(lock.MaxHold), valueOf(lock.Linger), valueOf(lock.Expiry),
		valueOf(lock.Renew), valueOf(lock.Shared), valueOf(lock.ConfirmRelease),
		valueOf(lock.MinReplicas), valueOf(lock.Slots),
		valueOf(lock.Label), valueOf(lock.Group),
	}
}

// of returns C's options for a lock without a tick or a token; nil for the defaults. The caller frees them if they are
// its own.
func (k *knownOptions) of(lock *engine.Lock) (options *C.fencelock_options, isOwn bool, err error) {
	values := valuesOf(lock)
	if values == (optionValues{}) {
		return nil, false, nil
	}
	k.mutex.RLock()
	options = k.all[values]
	k.mutex.RUnlock()
	if options != nil {
		return options, false, nil
	}
	if options, err = newOptions(lock); err != nil {
		return nil, false, err
	}
	k.mutex.Lock()
	defer k.mutex.Unlock()
	if k.all[values] != nil || len(k.all) == mostKnown {
		return options, true, nil
	}
	if k.all == nil {
		k.all = map[optionValues]*C.fencelock_options{}
	}
	k.all[values] = options
	return options, false, nil
}

// free frees them all, for a client that nobody has any more.
func (k *knownOptions) free() {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	for _, options := range k.all {
		C.fencelock_options_free(options)
	}
	k.all = nil
}
