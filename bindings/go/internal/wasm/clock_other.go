//go:build !linux

package wasm

import "time"

type clock struct{ begun time.Time }

func newClock() clock { return clock{time.Now()} }

// now returns the module's time in ms. Go's monotonic clock may stop while the machine sleeps, so the module corrects it
// by the wall clock.
func (s *session) now() float64 {
	now := time.Now()
	day := float64(now.UnixNano()) / float64(time.Millisecond)
	return s.module.Xtime(float64(now.Sub(s.clock.begun))/float64(time.Millisecond), day)
}
