//go:build cgo && fencelock_native

package native

// #include "native.h"
import "C"

import (
	"context"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

type leaderWatch struct {
	calls  *calls
	native *C.fencelock_leader_watch
}

func (c *client) WatchLeader(name string) (engine.LeaderWatch, error) {
	var watch *C.fencelock_leader_watch
	var cErr *C.fencelock_error
	bytes, length := cText(name)
	if status := C.fencelock_leader_watch_new(c.native, bytes, length, &watch, &cErr); status != C.FENCELOCK_OK {
		return nil, takeError(status, cErr)
	}
	return &leaderWatch{calls: c.calls, native: watch}, nil
}

func (w *leaderWatch) Next(ctx context.Context) (engine.Inspection, error) {
	id := w.calls.nextID()
	var cancel *C.fencelock_cancel
	var cErr *C.fencelock_error
	C.fencelock_cancel_new(&cancel, nil)
	defer C.fencelock_cancel_free(cancel)
	if status := C.fencelock_go_next_leader(w.native, cancel, C.uintptr_t(id), &cErr); status != C.FENCELOCK_OK {
		return engine.Inspection{}, takeError(status, cErr)
	}
	var result outcome
	done := w.calls.wait(id)
	select {
	case result = <-done:
	case <-ctx.Done():
		C.fencelock_cancel_fire(cancel, nil)
		result = <-done
	}
	if result.err != nil {
		return engine.Inspection{}, result.err
	}
	var seen *C.fencelock_inspection
	if status := C.fencelock_leader_watch_last(w.native, &seen, &cErr); status != C.FENCELOCK_OK {
		return engine.Inspection{}, takeError(status, cErr)
	}
	return takeInspection(seen), nil
}

func (w *leaderWatch) Free() { C.fencelock_leader_watch_free(w.native) }
