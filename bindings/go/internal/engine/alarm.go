package engine

import "time"

// alarmDelays are the times after which an alarm's timers fire. Go runs due timers between time slices of 10 to 20 ms,
// so each of these falls into another slice.
var alarmDelays = [...]time.Duration{0, 25 * time.Millisecond, 60 * time.Millisecond, 150 * time.Millisecond}

// Alarm is a [time.AfterFunc] for a busy program. Of the timers that are due together, Go runs only the last one's
// goroutine next. The others queue behind the busy goroutines, maybe for seconds. So an alarm repeats itself a few
// times, until it is reset or stopped.
type Alarm struct {
	timers [len(alarmDelays)]*time.Timer
	ring   func()
}

// NewAlarm makes an alarm that is not set. ring may be called too often, and by several goroutines at once.
func NewAlarm(ring func()) *Alarm { return &Alarm{ring: ring} }

// Reset sets the alarm. It must not run at the same time as another Reset or Stop.
func (a *Alarm) Reset(after time.Duration) {
	for i, delay := range alarmDelays {
		// The sum may overflow.
		due := max(after, after+delay)
		if a.timers[i] == nil {
			a.timers[i] = time.AfterFunc(due, a.ring)
		} else {
			a.timers[i].Reset(due)
		}
	}
}

// Stop keeps the alarm from ringing again.
func (a *Alarm) Stop() {
	for _, timer := range a.timers {
		if timer != nil {
			timer.Stop()
		}
	}
}
