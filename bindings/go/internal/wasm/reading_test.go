package wasm

import (
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

// connectionReadByCaller returns a new client's connection, with the calling goroutine as its reader.
func connectionReadByCaller(t *testing.T) (c *connection) {
	s, err := newSession(&engine.ClientOptions{URL: testredis.Start(t).URL()})
	testredis.Must(t, err)
	t.Cleanup(s.stop)
	_, err = s.call(t.Context(), func(call uint32, now float64) { s.module.Xconnect(int32(call), now) })
	testredis.Must(t, err)
	s.run(func(float64) {
		for _, only := range s.connections {
			c = only
		}
	})
	testredis.Eventually(t, "the connection has no other reader", func() bool { return c.tryBecomeReader() || c.tryBecomeReader() })
	return c
}

func isReadInBackground(c *connection) bool {
	c.reader.mutex.Lock()
	defer c.reader.mutex.Unlock()
	return c.reader.owner == readByBackground
}

func TestTheIdleCheckResumesTheBackgroundReader(t *testing.T) {
	c := connectionReadByCaller(t)
	c.session.run(func(float64) { c.session.timer.Stop() })
	c.releaseReader()
	testredis.Eventually(t, "the background reader has resumed", func() bool { return isReadInBackground(c) })
}

func TestResponsesToTheModulesTimersDoNotWaitForTheIdleCheck(t *testing.T) {
	c := connectionReadByCaller(t)
	c.reader.mutex.Lock()
	// A timer that is already set keeps releaseReader from starting the idle check.
	c.reader.idle = time.NewTimer(time.Hour)
	c.reader.mutex.Unlock()
	c.releaseReader()
	c.session.wake()
	if !isReadInBackground(c) {
		t.Fatal("the connection has no reader")
	}
}
