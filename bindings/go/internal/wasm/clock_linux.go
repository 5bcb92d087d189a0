package wasm

import (
	"syscall"
	"time"
	"unsafe"
)

// clockBootTime is Linux's CLOCK_BOOTTIME, which keeps running while the machine sleeps.
const clockBootTime = 7

// maxClockGap is how far two clock readings may differ, in ns, before a sleep or a pause is assumed.
const maxClockGap = int64(2 * time.Millisecond)

// clock follows CLOCK_BOOTTIME without a system call for each reading. It adds an offset to Go's monotonic clock, and
// measures the offset again only if the wall clock has jumped against the monotonic clock, as it does after a sleep.
type clock struct {
	begun time.Time
	// The offsets of the wall clock and the boot clock from Go's monotonic clock at the last measurement, in ns.
	wallOffset, bootOffset int64
}

func newClock() clock { return clock{begun: time.Now()} }

// now returns the module's time in ms, which includes the time that the machine has slept.
func (s *session) now() float64 {
	c := &s.clock
	now := time.Now()
	monotonic := int64(now.Sub(c.begun))
	if ahead := now.UnixNano() - monotonic - c.wallOffset; ahead > maxClockGap || ahead < -maxClockGap {
		c.wallOffset += ahead
		var boot syscall.Timespec
		_, _, failed := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBootTime, uintptr(unsafe.Pointer(&boot)), 0)
		if failed != 0 {
			panic(failed)
		}
		if time.Since(now) > time.Duration(maxClockGap) {
			// The thread was paused between the two readings, so the offset would be wrong. Measure again.
			c.wallOffset -= ahead
			return s.now()
		}
		c.bootOffset = boot.Nano() - monotonic
	}
	return float64(monotonic+c.bootOffset) / float64(time.Millisecond)
}
