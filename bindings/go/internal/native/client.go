//go:build cgo && fencelock_native

package native

// #include "native.h"
import "C"

import (
	"context"
	"math"
	"runtime"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

type client struct {
	native        *C.fencelock_client
	calls         *calls
	cachedOptions optionsCache
}

// Connect connects on another goroutine, so that it returns as soon as ctx is done. The library itself takes up to
// 50 ms to notice a cancellation.
func (library) Connect(ctx context.Context, from *engine.ClientOptions) (engine.Client, error) {
	type result struct {
		client engine.Client
		err    error
	}
	done := make(chan result)
	go func() {
		client, err := connect(ctx, from)
		select {
		case done <- result{client, err}:
		case <-ctx.Done():
			if err == nil {
				client.Free()
			}
		}
	}()
	select {
	case connected := <-done:
		return connected.client, connected.err
	case <-ctx.Done():
		return nil, engine.CancelledByContext(engine.NoResponseMessage)
	}
}

func connect(ctx context.Context, from *engine.ClientOptions) (engine.Client, error) {
	var options *C.fencelock_client_options
	var cancel *C.fencelock_cancel
	C.fencelock_client_options_new(&options, nil)
	defer C.fencelock_client_options_free(options)
	C.fencelock_cancel_new(&cancel, nil)
	defer C.fencelock_cancel_free(cancel)
	if err := setClientOptions(options, from); err != nil {
		return nil, err
	}
	C.fencelock_client_options_set_cancel(options, cancel, nil)
	defer context.AfterFunc(ctx, func() { C.fencelock_cancel_fire(cancel, nil) })()

	var url *C.char
	if from.URL != "" {
		url = cString(from.URL)
	}
	var connected *C.fencelock_client
	var cErr *C.fencelock_error
	if status := C.fencelock_connect(url, options, &connected, &cErr); status != C.FENCELOCK_OK {
		return nil, takeError(status, cErr)
	}
	c := &client{native: connected, calls: newCalls()}
	go c.calls.serve(connected)
	return c, nil
}

func (c *client) Free() {
	c.cachedOptions.free()
	C.fencelock_client_free(c.native)
}

func (c *client) Close(grace time.Duration) error {
	var cErr *C.fencelock_error
	if grace == 0 {
		return takeError(C.fencelock_client_close(c.native, &cErr), cErr)
	}
	return takeError(C.fencelock_client_close_within(c.native, millis(grace), &cErr), cErr)
}

func (c *client) Acquire(ctx context.Context, wait time.Duration, locks []engine.Lock) ([]engine.Lease, error) {
	options, callerFrees, err := c.lockOptions(locks)
	if err != nil {
		return nil, err
	}
	if callerFrees {
		defer C.fencelock_options_free(options)
	}
	id := c.calls.nextID()
	var out C.fencelock_outcome
	var cErr *C.fencelock_error
	bytes, length := cText(locks[0].Name)
	c.calls.begin()
	defer c.calls.end()
	// Yield, so that other goroutines can start their acquires and the requests are batched. Besides, Go keeps sending
	// preemption signals to a goroutine that calls C for 10 ms without yielding.
	runtime.Gosched()
	status := C.fencelock_go_acquire(
		c.native, bytes, length, millis(wait), cBool(locks[0].IsTry), options, c.calls.mayBlock(ctx), C.uintptr_t(id), &out, &cErr)
	if status != C.FENCELOCK_OK {
		return nil, takeError(status, cErr)
	}
	if out.lease != nil {
		return c.collectLeases(outcome{lease: out.lease, fence: uint64(out.fence)}, len(locks)), nil
	}
	done, token := c.calls.wait(id), out.cancel
	cancel := func() outcome {
		C.fencelock_cancel_fire(token, nil)
		return <-done
	}
	return engine.AwaitAcquire(ctx, wait, done, cancel, func(result outcome) ([]engine.Lease, error) {
		C.fencelock_cancel_free(token)
		if result.err != nil {
			return nil, result.err
		}
		return c.collectLeases(result, len(locks)), nil
	})
}

// collectLeases returns the count leases of one acquire, given the outcome that holds the first.
func (c *client) collectLeases(result outcome, count int) []engine.Lease {
	leases := make([]engine.Lease, 0, count)
	first := result.lease
	for {
		leases = append(leases, &lease{calls: c.calls, native: result.lease, fence: result.fence})
		if len(leases) == count {
			return leases
		}
		var next *C.fencelock_lease
		var fence C.uint64_t
		C.fencelock_lease_next(first, &next, nil)
		C.fencelock_lease_fence(next, &fence, nil)
		result = outcome{lease: next, fence: uint64(fence)}
	}
}

func (c *client) Inspect(ctx context.Context, name string) (engine.Inspection, error) {
	return runBlocking(ctx, func() (engine.Inspection, error) {
		var seen *C.fencelock_inspection
		var cErr *C.fencelock_error
		bytes, length := cText(name)
		if status := C.fencelock_inspect(c.native, bytes, length, &seen, &cErr); status != 0 {
			return engine.Inspection{}, takeError(status, cErr)
		}
		return takeInspection(seen), nil
	})
}

func (c *client) List(ctx context.Context, pattern string, limit int32) ([]engine.Inspection, error) {
	return runBlocking(ctx, func() ([]engine.Inspection, error) {
		var listing *C.fencelock_listing
		var count C.size_t
		var cErr *C.fencelock_error
		bytes, length := cText(pattern)
		if status := C.fencelock_list(c.native, bytes, length, C.size_t(limit), &listing, &count, &cErr); status != 0 {
			return nil, takeError(status, cErr)
		}
		defer C.fencelock_listing_free(listing)
		locks := make([]engine.Inspection, count)
		for i := range locks {
			var seen *C.fencelock_inspection
			if status := C.fencelock_listing_get(listing, C.size_t(i), &seen, &cErr); status != 0 {
				return nil, takeError(status, cErr)
			}
			locks[i] = takeInspection(seen)
		}
		return locks, nil
	})
}

// takeInspection converts a C inspection, and frees it.
func takeInspection(seen *C.fencelock_inspection) engine.Inspection {
	defer C.fencelock_inspection_free(seen)
	var waiters C.uint64_t
	var name *C.char
	var holders, nameLen C.size_t
	C.fencelock_inspection_name(seen, &name, &nameLen, nil)
	C.fencelock_inspection_waiters(seen, &waiters, nil)
	C.fencelock_inspection_holders(seen, &holders, nil)
	inspection := engine.Inspection{Name: C.GoStringN(name, C.int(nameLen)), Waiters: int(waiters)}
	for index := C.size_t(0); index < holders; index++ {
		inspection.Holders = append(inspection.Holders, readHolder(seen, index))
	}
	return inspection
}

func readHolder(seen *C.fencelock_inspection, index C.size_t) engine.Holder {
	var fence, ttl, remaining C.uint64_t
	var foreign C.int32_t
	var slot C.uint32_t
	var label, id *C.char
	var labelLen, idLen C.size_t
	C.fencelock_inspection_holder_fence(seen, index, &fence, nil)
	C.fencelock_inspection_holder_ttl_ms(seen, index, &ttl, nil)
	C.fencelock_inspection_holder_remaining_ms(seen, index, &remaining, nil)
	C.fencelock_inspection_holder_foreign(seen, index, &foreign, nil)
	C.fencelock_inspection_holder_slot(seen, index, &slot, nil)
	C.fencelock_inspection_holder_label(seen, index, &label, &labelLen, nil)
	C.fencelock_inspection_holder_id(seen, index, &id, &idLen, nil)
	return engine.Holder{
		ID:        C.GoStringN(id, C.int(idLen)),
		Label:     C.GoStringN(label, C.int(labelLen)),
		Fence:     uint64(fence),
		TTL:       duration(ttl),
		Remaining: duration(remaining),
		Slot:      int(slot),
		Foreign:   foreign != 0,
	}
}

func (c *client) ForceRelease(ctx context.Context, name string) (bool, error) {
	return runBlocking(ctx, func() (bool, error) {
		var wasHeld C.int32_t
		var cErr *C.fencelock_error
		bytes, length := cText(name)
		status := C.fencelock_force_release(c.native, bytes, length, &wasHeld, &cErr)
		return wasHeld != 0, takeError(status, cErr)
	})
}

func (c *client) ActOnToken(
	ctx context.Context, name, token string, action engine.TokenAction, expiry time.Duration,
) (engine.Validity, error) {
	return runBlocking(ctx, func() (engine.Validity, error) {
		var wasHeld C.int32_t
		var remaining C.uint64_t
		var cErr *C.fencelock_error
		nameBytes, nameLength := cText(name)
		tokenBytes, tokenLength := cText(token)
		status := C.fencelock_token_action(c.native, nameBytes, nameLength, tokenBytes, tokenLength, C.int32_t(action),
			C.int64_t(min(millis(expiry), math.MaxInt64)), 0, &wasHeld, &remaining, &cErr)
		return engine.Validity{WasHeld: wasHeld != 0, Remaining: duration(remaining)}, takeError(status, cErr)
	})
}

// runBlocking runs a blocking call on another goroutine, and returns early if ctx is done.
func runBlocking[T any](ctx context.Context, call func() (T, error)) (T, error) {
	type response struct {
		value T
		err   error
	}
	done := make(chan response, 1)
	go func() {
		value, err := call()
		done <- response{value, err}
	}()
	select {
	case got := <-done:
		return got.value, got.err
	case <-ctx.Done():
		var none T
		return none, engine.CancelledByContext(engine.NoResponseMessage)
	}
}
