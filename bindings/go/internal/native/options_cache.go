//go:build cgo && fencelock_native

package native

// #include "native.h"
import "C"

import (
	"encoding/binary"
	"math"
	"sync"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// maxCachedOptions is how many sets of options a client caches. Further sets are built for each call.
const maxCachedOptions = 64

// optionsCache caches the C options for each set of values that a program uses, as each option costs a cgo call.
type optionsCache struct {
	mutex    sync.RWMutex
	byValues map[string]*C.fencelock_options
}

// appendKey encodes options as a key of the cache. The length of each text keeps different options apart.
func appendKey(key []byte, options []engine.Option) []byte {
	for _, option := range options {
		key = append(append(key, option.Name...), 0)
		key = binary.LittleEndian.AppendUint64(key, math.Float64bits(option.Number))
		key = append(binary.AppendUvarint(key, uint64(len(option.Text))), option.Text...)
	}
	return key
}

// get returns the C options for a lock without a tick, a token or a text to adopt; nil for the defaults. If callerFrees
// is true, they are not cached, and the caller must free them.
func (cache *optionsCache) get(lock *engine.Lock) (options *C.fencelock_options, callerFrees bool, err error) {
	if len(lock.Options) == 0 {
		return nil, false, nil
	}
	// The buffer stays on the stack, so a lookup allocates nothing.
	key := appendKey(make([]byte, 0, 256), lock.Options)
	cache.mutex.RLock()
	options = cache.byValues[string(key)]
	cache.mutex.RUnlock()
	if options != nil {
		return options, false, nil
	}
	if options, err = newOptions(lock); err != nil {
		return nil, false, err
	}
	cache.mutex.Lock()
	defer cache.mutex.Unlock()
	if cache.byValues[string(key)] != nil || len(cache.byValues) == maxCachedOptions {
		return options, true, nil
	}
	if cache.byValues == nil {
		cache.byValues = map[string]*C.fencelock_options{}
	}
	cache.byValues[string(key)] = options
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
