//go:build cgo

package native

// #include "native.h"
import "C"

import (
	"context"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// longestBlock is how long fencelock_acquire_or_begin and fencelock_release_or_begin block at most.
const longestBlock = 300 * time.Millisecond

// outcome is the content of an event.
type outcome struct {
	lease *C.fencelock_lease
	fence uint64
	err   error
}

// calls are the calls of one client that events answer. Goroutines wait for their channels, and one
// goroutine waits for the events.
type calls struct {
	last atomic.Uintptr
	// The number of calls without an answer.
	underWay atomic.Int32
	// Guards the two maps.
	mutex sync.Mutex
	// The functions that wait for the event of a call, by its number.
	waiting map[uintptr]func(outcome)
	// Outcomes that came before the caller waited. Callers enter late, as most calls need no event.
	early map[uintptr]outcome
}

func newCalls() *calls {
	return &calls{waiting: map[uintptr]func(outcome){}, early: map[uintptr]outcome{}}
}

// number returns the number of the next call.
func (c *calls) number() uintptr { return c.last.Add(1) }

// on passes the outcome of a call to a function, which must not block.
func (c *calls) on(number uintptr, told func(outcome)) {
	c.mutex.Lock()
	out, isHere := c.early[number]
	if isHere {
		delete(c.early, number)
	} else {
		c.waiting[number] = told
	}
	c.mutex.Unlock()
	if isHere {
		told(out)
	}
}

// wait returns a channel for the outcome of a call.
func (c *calls) wait(number uintptr) <-chan outcome {
	done := make(chan outcome, 1)
	c.on(number, func(out outcome) { done <- out })
	return done
}

// forget ends the watch for a loss.
func (c *calls) forget(number uintptr) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	delete(c.waiting, number)
}

func (c *calls) tell(number uintptr, isLoss bool, out outcome) {
	c.mutex.Lock()
	told, isAwaited := c.waiting[number]
	delete(c.waiting, number)
	if !isAwaited && !isLoss {
		c.early[number] = out
	}
	c.mutex.Unlock()
	if isAwaited {
		told(out)
	}
}

// serve passes on the events of a client until the client is closed and has no more. Go's own poller waits for
// them. Go would take a thread that waits in C for a busy one, which costs each call more than the server does.
func (c *calls) serve(client *C.fencelock_client) {
	err := c.serveByPoller(client)
	if err == nil {
		return
	}
	engine.Log(C.FENCELOCK_LOG_DEBUG, "a thread waits for events", "reason", err)
	for c.passOn(client, C.FENCELOCK_FOREVER) {
	}
}

func (c *calls) serveByPoller(client *C.fencelock_client) error {
	var fd C.int
	var failed *C.fencelock_error
	if err := taken(C.fencelock_client_fd(client, &fd, &failed), failed); err != nil {
		return err
	}
	// The library closes its own descriptor.
	own, err := syscall.Dup(int(fd))
	if err != nil {
		return err
	}
	syscall.CloseOnExec(own)
	if err := syscall.SetNonblock(own, true); err != nil {
		return err
	}
	readable := os.NewFile(uintptr(own), "fencelock's events")
	defer readable.Close()
	poller, err := readable.SyscallConn()
	if err != nil {
		return err
	}
	return poller.Read(func(uintptr) bool { return !c.passOn(client, 0) })
}

// passOn passes on all events. If there is none, it waits up to so many ms. It returns false once no more events
// can come.
func (c *calls) passOn(client *C.fencelock_client, wait C.uint64_t) bool {
	for {
		var event C.fencelock_outcome
		var failed *C.fencelock_error
		if status := C.fencelock_wait_event(client, wait, &event, &failed); status != C.FENCELOCK_OK {
			err := taken(status, failed)
			if status != C.FENCELOCK_CLOSED && status != C.FENCELOCK_INVALID_ARGUMENT {
				engine.Log(C.FENCELOCK_LOG_ERROR, "events are not told any more", "error", err)
			}
			return false
		}
		if event.kind == 0 {
			return true
		}
		told := outcome{lease: event.lease, fence: uint64(event.fence), err: taken(event.status, event.error)}
		c.tell(uintptr(event.userdata), event.kind == C.FENCELOCK_EVENT_LOST, told)
	}
}

// begin counts a call until end. Its caller defers end.
func (c *calls) begin() { c.underWay.Add(1) }

// mayBlock says whether a call may block its thread for a moment. That is fastest if no other call is under way.
// Many calls at once are faster on one connection, and need no threads. Nothing interrupts the blocked thread, so the
// deadline must leave time for it.
func (c *calls) mayBlock(ctx context.Context) C.int32_t {
	deadline, has := ctx.Deadline()
	return flag(c.underWay.Load() == 1 && (!has || time.Until(deadline) > longestBlock))
}

func (c *calls) end() { c.underWay.Add(-1) }
