//go:build cgo && fencelock_native

// Package native implements the engine interface with fencelock's C library, which it links into the program.
package native

/*
#cgo pkg-config: fencelock-static
#cgo noescape fencelock_go_acquire
#cgo nocallback fencelock_go_acquire
#cgo noescape fencelock_go_release
#cgo nocallback fencelock_go_release
#include "native.h"
*/
import "C"

import (
	"time"
	"unsafe"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// library is the [engine.Engine] of the C library.
type library struct{}

func init() {
	if C.fencelock_abi_version() == C.FENCELOCK_ABI_VERSION {
		engine.Native = library{}
	}
}

// cText returns a string's pointer and length without copying. C may use them only during one call.
func cText(s string) (*C.char, C.size_t) {
	return (*C.char)(unsafe.Pointer(unsafe.StringData(s))), C.size_t(len(s))
}

// millis converts a duration to ms. It rounds up, so that a short duration does not become zero.
func millis(d time.Duration) C.uint64_t {
	switch {
	case d <= 0:
		return 0
	case d == engine.Forever:
		return C.FENCELOCK_FOREVER
	}
	return C.uint64_t((d + time.Millisecond - 1) / time.Millisecond)
}

// cBytes returns a slice's pointer without copying. C may use it only during one call.
func cBytes(b []byte) *C.char {
	return (*C.char)(unsafe.Pointer(unsafe.SliceData(b)))
}

// bufferBytes returns the bytes of a C buffer without copying. They are valid until the buffer is freed.
func bufferBytes(buffer *C.fencelock_buffer) []byte {
	var data *C.char
	var length C.size_t
	C.fencelock_buffer_data(buffer, &data, &length, nil)
	return unsafe.Slice((*byte)(unsafe.Pointer(data)), length)
}

func duration(ms C.uint64_t) time.Duration {
	if uint64(ms) > uint64(1<<63-1)/uint64(time.Millisecond) {
		return 1<<63 - 1
	}
	return time.Duration(ms) * time.Millisecond
}
