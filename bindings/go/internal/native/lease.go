//go:build cgo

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
	// Number of the call that tells of its loss; 0 if nobody watches it.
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
	var failed *C.fencelock_error
	return taken(C.fencelock_lease_check(l.native, &failed), failed)
}

func (l *lease) Renew(ctx context.Context) error {
	return l.await(ctx, func() error {
		var failed *C.fencelock_error
		return taken(C.fencelock_lease_renew(l.native, &failed), failed)
	})
}

func (l *lease) MarkDone(ctx context.Context) error {
	return l.await(ctx, func() error {
		var failed *C.fencelock_error
		return taken(C.fencelock_lease_mark_done(l.native, &failed), failed)
	})
}

func (l *lease) await(ctx context.Context, call func() error) error {
	_, err := await(ctx, func() (struct{}, error) { return struct{}{}, call() })
	return err
}

func (l *lease) Release(ctx context.Context) func() error { return l.release(ctx, false) }

func (l *lease) Leave(ctx context.Context) func() error { return l.release(ctx, true) }

func (l *lease) release(ctx context.Context, leaves bool) func() error {
	number := l.calls.number()
	var done C.int32_t
	var failed *C.fencelock_error
	l.calls.begin()
	status := C.fencelock_go_release(l.native, flag(leaves), l.calls.mayBlock(ctx), C.uintptr_t(number), &done, &failed)
	if status == C.FENCELOCK_OK && done != 0 {
		l.calls.end()
		return engine.Answered
	}
	return func() error {
		defer l.calls.end()
		if status != C.FENCELOCK_OK {
			return taken(status, failed)
		}
		if told, ok := engine.Await(ctx, l.calls.wait(number)); ok {
			return told.err
		}
		return engine.GaveUp(engine.InBackground)
	}
}

func (l *lease) Watch(lost func(error)) {
	l.watch = l.calls.number()
	l.calls.on(l.watch, func(told outcome) { lost(told.err) })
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
	l.Abandon()
	C.fencelock_lease_free(l.native)
}
