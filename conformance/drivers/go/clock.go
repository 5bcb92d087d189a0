package main

import (
	"syscall"
	"time"
	"unsafe"
)

const clockBootTime = 7

// bootTime reads CLOCK_BOOTTIME, which all drivers use for their timestamps.
func bootTime() time.Duration {
	var now syscall.Timespec
	_, _, failed := syscall.Syscall(syscall.SYS_CLOCK_GETTIME, clockBootTime, uintptr(unsafe.Pointer(&now)), 0)
	if failed != 0 {
		panic(failed)
	}
	return time.Duration(now.Nano())
}
