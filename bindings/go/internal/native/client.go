//go:build cgo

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
	native *C.fencelock_client
	calls  *calls
	known  knownOptions
}

// Connect returns when ctx is done, though the library notices a cancel only after up to 50 ms.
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
		return nil, engine.GaveUp(engine.Unanswered)
	}
}

func connect(ctx context.Context, from *engine.ClientOptions) (engine.Client, error) {
	var options *C.fencelock_client_options
	var cancel *C.fencelock_cancel
	C.fencelock_client_options_new(&options, nil)
	defer C.fencelock_client_options_free(options)
	C.fencelock_cancel_new(&cancel, nil)
	defer C.fencelock_cancel_free(cancel)
	if err := clientOptions(options, from); err != nil {
		return nil, err
	}
	C.fencelock_client_options_set_cancel(options, cancel, nil)
	defer context.AfterFunc(ctx, func() { C.fencelock_cancel_fire(cancel, nil) })()

	var url *C.char
	if from.URL != "" {
		url = withNul(from.URL)
	}
	var connected *C.fencelock_client
	var failed *C.fencelock_error
	if status := C.fencelock_connect(url, options, &connected, &failed); status != C.FENCELOCK_OK {
		return nil, taken(status, failed)
	}
	c := &client{native: connected, calls: newCalls()}
	go c.calls.serve(connected)
	return c, nil
}

func (c *client) Free() {
	c.known.free()
	C.fencelock_client_free(c.native)
}

func (c *client) Close(grace time.Duration) error {
	var failed *C.fencelock_error
	if grace == 0 {
		return taken(C.fencelock_client_close(c.native, &failed), failed)
	}
	return taken(C.fencelock_client_close_within(c.native, millis(grace), &failed), failed)
}

func (c *client) Acquire(ctx context.Context, wait time.Duration, locks []engine.Lock) ([]engine.Lease, error) {
	options, isOwn, err := c.lockOptions(locks)
	if err != nil {
		return nil, err
	}
	if isOwn {
		defer C.fencelock_options_free(options)
	}
	number := c.calls.number()
	var out C.fencelock_outcome
	var failed *C.fencelock_error
	bytes, length := text(locks[0].Name)
	c.calls.begin()
	defer c.calls.end()
	// Others who want a lock at this moment begin, too, and are served together. Besides, Go interrupts by signals,
	// again and again, a goroutine that calls C for 10 ms without letting others run.
	runtime.Gosched()
	status := C.fencelock_go_acquire(
		c.native, bytes, length, millis(wait), options, c.calls.mayBlock(ctx), C.uintptr_t(number), &out, &failed)
	if status != C.FENCELOCK_OK {
		return nil, taken(status, failed)
	}
	if out.lease != nil {
		return c.granted(outcome{lease: out.lease, fence: uint64(out.fence)}, len(locks)), nil
	}
	done, token := c.calls.wait(number), out.cancel
	cancel := func() outcome {
		C.fencelock_cancel_fire(token, nil)
		return <-done
	}
	return engine.AwaitAcquire(ctx, wait, done, cancel, func(told outcome) ([]engine.Lease, error) {
		C.fencelock_cancel_free(token)
		if told.err != nil {
			return nil, told.err
		}
		return c.granted(told, len(locks)), nil
	})
}

// granted gives the leases of locks that were taken together, the first of which C has told.
func (c *client) granted(told outcome, count int) []engine.Lease {
	leases := make([]engine.Lease, 0, count)
	first := told.lease
	for {
		leases = append(leases, &lease{calls: c.calls, native: told.lease, fence: told.fence})
		if len(leases) == count {
			return leases
		}
		var next *C.fencelock_lease
		var fence C.uint64_t
		C.fencelock_lease_next(first, &next, nil)
		C.fencelock_lease_fence(next, &fence, nil)
		told = outcome{lease: next, fence: uint64(fence)}
	}
}

func (c *client) Inspect(ctx context.Context, name string) (engine.Inspection, error) {
	return await(ctx, func() (engine.Inspection, error) {
		var seen *C.fencelock_inspection
		var failed *C.fencelock_error
		bytes, length := text(name)
		if status := C.fencelock_inspect(c.native, bytes, length, &seen, &failed); status != 0 {
			return engine.Inspection{}, taken(status, failed)
		}
		defer C.fencelock_inspection_free(seen)
		var waiters C.uint64_t
		var holders C.size_t
		C.fencelock_inspection_waiters(seen, &waiters, nil)
		C.fencelock_inspection_holders(seen, &holders, nil)
		inspection := engine.Inspection{Waiters: int(waiters)}
		for index := C.size_t(0); index < holders; index++ {
			inspection.Holders = append(inspection.Holders, holder(seen, index))
		}
		return inspection, nil
	})
}

func holder(seen *C.fencelock_inspection, index C.size_t) engine.Holder {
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
	return await(ctx, func() (bool, error) {
		var wasHeld C.int32_t
		var failed *C.fencelock_error
		bytes, length := text(name)
		status := C.fencelock_force_release(c.native, bytes, length, &wasHeld, &failed)
		return wasHeld != 0, taken(status, failed)
	})
}

func (c *client) ActOnToken(
	ctx context.Context, name, token string, action engine.TokenAction, expiry time.Duration,
) (engine.Validity, error) {
	return await(ctx, func() (engine.Validity, error) {
		var wasHeld C.int32_t
		var remaining C.uint64_t
		var failed *C.fencelock_error
		nameBytes, nameLength := text(name)
		tokenBytes, tokenLength := text(token)
		status := C.fencelock_token_action(c.native, nameBytes, nameLength, tokenBytes, tokenLength, C.int32_t(action),
			C.int64_t(min(millis(expiry), math.MaxInt64)), 0, &wasHeld, &remaining, &failed)
		return engine.Validity{WasHeld: wasHeld != 0, Remaining: duration(remaining)}, taken(status, failed)
	})
}

// await has a call that blocks carried out for a caller who may give up sooner.
func await[T any](ctx context.Context, call func() (T, error)) (T, error) {
	type answer struct {
		value T
		err   error
	}
	done := make(chan answer, 1)
	go func() {
		value, err := call()
		done <- answer{value, err}
	}()
	select {
	case got := <-done:
		return got.value, got.err
	case <-ctx.Done():
		var none T
		return none, engine.GaveUp(engine.Unanswered)
	}
}
