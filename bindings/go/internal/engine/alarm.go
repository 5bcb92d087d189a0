package engine

import "time"

// alarmDelays are the offsets from an alarm's due time at which its timers fire. Go runs due timers between time slices
// of 10 to 20 ms, so each timer fires in a different slice.
var alarmDelays = [...]time.Duration{0, 25 * time.Millisecond, 60 * time.Millisecond, 150 * time.Millisecond}

// Alarm is a [time.AfterFunc] for a busy program. Of the timers that are due together, Go runs only the last one's
// goroutine next. The others queue behind the busy goroutines, maybe for seconds. So an alarm repeats itself a few
// times, until it is reset or stopped.
type Alarm struct {
	timers   [len(alarmDelays)]*time.Timer
	callback func()
}

// NewAlarm returns an alarm that is not set yet. callback must tolerate spurious and concurrent calls.
func NewAlarm(callback func()) *Alarm { return &Alarm{callback: callback} }

// Reset sets the alarm. It must not run at the same time as another Reset or Stop.
func (a *Alarm) Reset(after time.Duration) {
	for i, delay := range alarmDelays {
		// max guards against an overflow of the sum.
		due := max(after, after+delay)
		if a.timers[i] == nil {
			a.timers[i] = time.AfterFunc(due, a.callback)
		} else {
			a.timers[i].Reset(due)
		}
	}
}

// Stop cancels the alarm's pending timers.
func (a *Alarm) Stop() {
	for _, timer := range a.timers {
		if timer != nil {
			timer.Stop()
		}
	}
}
