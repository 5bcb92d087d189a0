//go:build cgo && fencelock_native

package native

// #include "native.h"
import "C"

import (
	"unsafe"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// takeError converts a C error to an [engine.Failure], and frees the C error. It returns nil for FENCELOCK_OK.
func takeError(status C.int32_t, native *C.fencelock_error) error {
	if status == C.FENCELOCK_OK {
		return nil
	}
	defer C.fencelock_error_free(native)
	var retryable, ambiguous, isServerFull, loss C.int32_t
	var lock *C.char
	var lockLen C.size_t
	C.fencelock_error_retryable(native, &retryable)
	C.fencelock_error_ambiguous(native, &ambiguous)
	C.fencelock_internal_error_server_full(native, &isServerFull)
	C.fencelock_error_loss(native, &loss)
	C.fencelock_error_lock(native, &lock, &lockLen)
	var seen *C.fencelock_inspection
	var holder *engine.Holder
	if C.fencelock_error_holder(native, &seen); seen != nil {
		holder = &takeInspection(seen).Holders[0]
	}
	return &engine.Failure{
		Code:         int(status),
		Message:      C.GoString(C.fencelock_error_message(native)),
		Lock:         string(unsafe.Slice((*byte)(unsafe.Pointer(lock)), int(lockLen))),
		Loss:         int(loss),
		Retryable:    retryable != 0,
		Ambiguous:    ambiguous != 0,
		IsServerFull: isServerFull != 0,
		Holder:       holder,
	}
}
