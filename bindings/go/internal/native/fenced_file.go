//go:build cgo && fencelock_native

package native

// #include "native.h"
import "C"

import "github.com/fencelock/fencelock/bindings/go/internal/engine"

type file struct {
	native *C.fencelock_fenced_file
}

func (library) OpenFile(path string, fence uint64) (engine.File, error) {
	var opened *C.fencelock_fenced_file
	var cErr *C.fencelock_error
	if status := C.fencelock_fenced_file_open(cString(path), C.uint64_t(fence), &opened, &cErr); status != C.FENCELOCK_OK {
		return nil, takeError(status, cErr)
	}
	return file{opened}, nil
}

func (l *lease) OpenFile(path string) (engine.File, error) {
	var opened *C.fencelock_fenced_file
	var cErr *C.fencelock_error
	if status := C.fencelock_lease_fenced_file(l.native, cString(path), &opened, &cErr); status != C.FENCELOCK_OK {
		return nil, takeError(status, cErr)
	}
	return file{opened}, nil
}

func (f file) Read() ([]byte, error) {
	var content *C.fencelock_buffer
	var cErr *C.fencelock_error
	if status := C.fencelock_fenced_file_read(f.native, &content, &cErr); status != C.FENCELOCK_OK || content == nil {
		return nil, takeError(status, cErr)
	}
	defer C.fencelock_buffer_free(content)
	return append([]byte{}, bufferBytes(content)...), nil
}

func (f file) Replace(content []byte) error {
	var cErr *C.fencelock_error
	return takeError(C.fencelock_fenced_file_replace(f.native, cBytes(content), C.size_t(len(content)), &cErr), cErr)
}

func (f file) Free() { C.fencelock_fenced_file_free(f.native) }
