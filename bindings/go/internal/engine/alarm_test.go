package engine

import (
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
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
	for range 2 {
		testredis.Receive(t, "the alarm rings", rings)
	}
}
