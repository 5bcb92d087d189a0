//go:build cgo && fencelock_native

package native

// #include "native.h"
import "C"

import (
	"context"
	"os"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// outcome is the result of an asynchronous call, as the C library's event reports it.
type outcome struct {
	lease *C.fencelock_lease
	fence uint64
	err   error
}

// calls matches the C library's events to the asynchronous calls of one client. One goroutine receives all events, and
// each caller waits on a channel of its own.
type calls struct {
	lastID atomic.Uintptr
	// inFlight counts the acquires and releases that have not returned yet.
	inFlight atomic.Int32
	// mutex guards the two maps.
	mutex sync.Mutex
	// waiting holds the callback of each call that awaits its event, by the call's ID.
	waiting map[uintptr]func(outcome)
	// early holds outcomes that arrived before their callback was registered. Callers register only after starting a
	// call, as most calls complete without an event.
	early map[uintptr]outcome
}

func newCalls() *calls {
	return &calls{waiting: map[uintptr]func(outcome){}, early: map[uintptr]outcome{}}
}

// nextID returns a new call ID.
func (c *calls) nextID() uintptr { return c.lastID.Add(1) }

// onOutcome registers the callback for a call's outcome, or runs it at once if the outcome has arrived. The callback
// must not block.
func (c *calls) onOutcome(id uintptr, callback func(outcome)) {
	c.mutex.Lock()
	out, hasArrived := c.early[id]
	if hasArrived {
		delete(c.early, id)
	} else {
		c.waiting[id] = callback
	}
	c.mutex.Unlock()
	if hasArrived {
		callback(out)
	}
}

// wait returns a channel for the outcome of a call.
func (c *calls) wait(id uintptr) <-chan outcome {
	done := make(chan outcome, 1)
	c.onOutcome(id, func(out outcome) { done <- out })
	return done
}

// forget removes the callback that watches for the loss of a lease.
func (c *calls) forget(id uintptr) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	delete(c.waiting, id)
}

func (c *calls) dispatch(id uintptr, isLoss bool, out outcome) {
	c.mutex.Lock()
	callback, isAwaited := c.waiting[id]
	delete(c.waiting, id)
	if !isAwaited && !isLoss {
		c.early[id] = out
	}
	c.mutex.Unlock()
	if isAwaited {
		callback(out)
	}
}

// serve dispatches a client's events until the client is closed and has none left. It waits in Go's network poller if
// possible: Go treats a thread that blocks in C as busy, which delays each call by more than the server's round trip.
func (c *calls) serve(client *C.fencelock_client) {
	err := c.serveByPoller(client)
	if err == nil {
		return
	}
	engine.Log(C.FENCELOCK_LOG_DEBUG, "a thread waits for events", "reason", err)
	for c.dispatchEvents(client, C.FENCELOCK_FOREVER) {
	}
}

func (c *calls) serveByPoller(client *C.fencelock_client) error {
	var fd C.int
	var cErr *C.fencelock_error
	if err := takeError(C.fencelock_client_fd(client, &fd, &cErr), cErr); err != nil {
		return err
	}
	// Use a duplicate, as the library closes its own descriptor.
	duplicate, err := syscall.Dup(int(fd))
	if err != nil {
		return err
	}
	syscall.CloseOnExec(duplicate)
	if err := syscall.SetNonblock(duplicate, true); err != nil {
		return err
	}
	readable := os.NewFile(uintptr(duplicate), "fencelock's events")
	defer readable.Close()
	poller, err := readable.SyscallConn()
	if err != nil {
		return err
	}
	return poller.Read(func(uintptr) bool { return !c.dispatchEvents(client, 0) })
}

// dispatchEvents dispatches events until none arrives within wait ms. It returns false once no more events can come.
func (c *calls) dispatchEvents(client *C.fencelock_client, wait C.uint64_t) bool {
	for {
		var event C.fencelock_outcome
		var cErr *C.fencelock_error
		if status := C.fencelock_wait_event(client, wait, &event, &cErr); status != C.FENCELOCK_OK {
			err := takeError(status, cErr)
			if status != C.FENCELOCK_CLOSED && status != C.FENCELOCK_INVALID_ARGUMENT {
				engine.Log(C.FENCELOCK_LOG_ERROR, "events are not told any more", "error", err)
			}
			return false
		}
		if event.kind == 0 {
			return true
		}
		out := outcome{lease: event.lease, fence: uint64(event.fence), err: takeError(event.status, event.error)}
		c.dispatch(uintptr(event.userdata), event.kind == C.FENCELOCK_EVENT_LOST, out)
	}
}

// begin counts a call as in flight. The caller must call end afterwards.
func (c *calls) begin() { c.inFlight.Add(1) }

// mayBlock returns 1 if a call may briefly block its thread, which is fastest while no other call is in flight.
// Concurrent calls are faster on the shared connection, where they need no threads. A blocked thread can't be
// interrupted, so the call's context must be one that never ends.
func (c *calls) mayBlock(ctx context.Context) C.int32_t {
	return cBool(c.inFlight.Load() == 1 && ctx.Done() == nil)
}

func (c *calls) end() { c.inFlight.Add(-1) }
