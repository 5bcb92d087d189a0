//go:build cgo && fencelock_native

package native

// #include "native.h"
import "C"

import (
	"context"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

type lease struct {
	calls  *calls
	native *C.fencelock_lease
	fence  uint64
	// watch is the call ID under which a loss of the lease is reported; 0 before Watch.
	watch uintptr
}

func (l *lease) Fence() uint64 { return l.fence }

func (l *lease) Slot() int {
	var slot C.uint32_t
	C.fencelock_lease_slot(l.native, &slot, nil)
	return int(slot)
}

func (l *lease) Replicas() int {
	var replicas C.uint32_t
	C.fencelock_lease_replicas(l.native, &replicas, nil)
	return int(replicas)
}

func (l *lease) Waited() time.Duration {
	var waited C.uint64_t
	C.fencelock_lease_waited_us(l.native, &waited, nil)
	return time.Duration(waited) * time.Microsecond
}

func (l *lease) IsDone() bool {
	var isDone C.int32_t
	C.fencelock_lease_is_done(l.native, &isDone, nil)
	return isDone != 0
}

func (l *lease) IsHeld() bool {
	var held C.int32_t
	C.fencelock_lease_is_held(l.native, &held, nil)
	return held != 0
}

func (l *lease) Remaining() time.Duration {
	var remaining C.uint64_t
	C.fencelock_lease_remaining_ms(l.native, &remaining, nil)
	return duration(remaining)
}

func (l *lease) Check() error {
	var cErr *C.fencelock_error
	return takeError(C.fencelock_lease_check(l.native, &cErr), cErr)
}

func (l *lease) Renew(ctx context.Context) error {
	return l.runBlocking(ctx, func() error {
		var cErr *C.fencelock_error
		return takeError(C.fencelock_lease_renew(l.native, &cErr), cErr)
	})
}

func (l *lease) MarkDone(ctx context.Context) error {
	return l.runBlocking(ctx, func() error {
		var cErr *C.fencelock_error
		return takeError(C.fencelock_lease_mark_done(l.native, &cErr), cErr)
	})
}

func (l *lease) runBlocking(ctx context.Context, call func() error) error {
	_, err := runBlocking(ctx, func() (struct{}, error) { return struct{}{}, call() })
	return err
}

func (l *lease) Release(ctx context.Context) func() error { return l.release(ctx, false) }

func (l *lease) Leave(ctx context.Context) func() error { return l.release(ctx, true) }

func (l *lease) release(ctx context.Context, isScopeEnd bool) func() error {
	id := l.calls.nextID()
	var done C.int32_t
	var cErr *C.fencelock_error
	l.calls.begin()
	status := C.fencelock_go_release(l.native, cBool(isScopeEnd), l.calls.mayBlock(ctx), C.uintptr_t(id), &done, &cErr)
	if status == C.FENCELOCK_OK && done != 0 {
		l.calls.end()
		return engine.NothingToAwait
	}
	return func() error {
		defer l.calls.end()
		if status != C.FENCELOCK_OK {
			return takeError(status, cErr)
		}
		if result, ok := engine.Await(ctx, l.calls.wait(id)); ok {
			return result.err
		}
		return engine.CancelledByContext(engine.ReleaseContinuesMessage)
	}
}

func (l *lease) Watch(onLoss func(error)) {
	l.watch = l.calls.nextID()
	l.calls.onOutcome(l.watch, func(result outcome) { onLoss(result.err) })
	C.fencelock_go_watch(l.native, C.uintptr_t(l.watch), nil)
}

func (l *lease) Unwatch() { l.calls.forget(l.watch) }

func (l *lease) OwnerToken() string {
	var token C.fencelock_owner_token
	C.fencelock_lease_owner_token(l.native, &token, nil)
	return C.GoString(&token.text[0])
}

func (l *lease) Abandon() { C.fencelock_lease_abandon(l.native, nil) }

func (l *lease) Forget() {
	l.Unwatch()
	C.fencelock_lease_forget(l.native, nil)
	C.fencelock_lease_free(l.native)
}
