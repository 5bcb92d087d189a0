package engine

import (
	"testing"
	"time"
)

func TestAnAlarmFiresAgainWhileItsFirstCallbackIsBlocked(t *testing.T) {
	rings := make(chan struct{})
	alarm := NewAlarm(func() {
		select {
		case rings <- struct{}{}:
			<-t.Context().Done()
		case <-t.Context().Done():
		}
	})
	alarm.Reset(time.Millisecond)
	defer alarm.Stop()
	for count := range 2 {
		select {
		case <-rings:
		case <-time.After(30 * time.Second):
			t.Fatalf("the alarm rang %d times", count)
		}
	}
}
