//go:build cgo && fencelock_native

package native

// #include "native.h"
import "C"

import (
	"context"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

func (library) DetachedName(text string) (string, error) {
	var name *C.fencelock_buffer
	var cErr *C.fencelock_error
	bytes, length := cText(text)
	if status := C.fencelock_detached_name(bytes, length, &name, &cErr); status != C.FENCELOCK_OK {
		return "", takeError(status, cErr)
	}
	defer C.fencelock_buffer_free(name)
	return string(bufferBytes(name)), nil
}

func (l *lease) Detach(keep time.Duration) (func(context.Context) (string, error), error) {
	id := l.calls.nextID()
	var buffer *C.fencelock_buffer
	var cErr *C.fencelock_error
	if status := C.fencelock_go_detach(l.native, millis(keep), C.uintptr_t(id), &buffer, &cErr); status != C.FENCELOCK_OK {
		return nil, takeError(status, cErr)
	}
	type result struct {
		text string
		err  error
	}
	done := make(chan result, 1)
	// The callback frees the buffer, as the caller may have stopped waiting.
	l.calls.onOutcome(id, func(out outcome) {
		defer C.fencelock_buffer_free(buffer)
		if out.err != nil {
			done <- result{err: out.err}
		} else {
			done <- result{text: string(bufferBytes(buffer))}
		}
	})
	return func(ctx context.Context) (string, error) {
		if got, ok := engine.Await(ctx, done); ok {
			return got.text, got.err
		}
		return "", engine.CancelledByContext(engine.DetachContinuesMessage)
	}, nil
}
