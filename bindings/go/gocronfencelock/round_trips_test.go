package gocronfencelock

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/redis/go-redis/v9"
)

// countCommands counts the commands for the job "report" that clients send during an action. A script counts as one.
func countCommands(t *testing.T, server *testredis.Server, action func()) (count int) {
	monitor, err := net.Dial("tcp", server.Address)
	must(t, err)
	defer monitor.Close()
	must(t, monitor.SetDeadline(time.Now().Add(testredis.HangLimit)))
	_, err = fmt.Fprint(monitor, "MONITOR\r\n")
	must(t, err)
	lines := bufio.NewReader(monitor)
	next := func() string {
		line, err := lines.ReadString('\n')
		must(t, err)
		return line
	}
	// The first line confirms the command.
	next()
	action()
	rdb := redis.NewClient(&redis.Options{Addr: server.Address})
	defer rdb.Close()
	must(t, rdb.Echo(t.Context(), "the end").Err())
	for line := next(); !strings.Contains(line, "the end"); line = next() {
		if strings.Contains(line, "report") && !strings.Contains(line, " lua] ") {
			count++
		}
	}
	return count
}

func TestAJobTakesTwoRoundTripsAndOneForTheSkew(t *testing.T) {
	t.Parallel()
	server := testredis.Start(t)
	client, longTTL := connect(t, server), WithLockOptions(fencelock.TTL(time.Hour))
	single, first := NewLocker(client, longTTL, WithClockSkew(0)), NewLocker(client, longTTL, WithClockSkew(time.Hour))
	// Two runs of another job load the scripts.
	for range 2 {
		lock, err := first.Lock(t.Context(), "cleanup")
		must(t, err)
		must(t, lock.Unlock(t.Context()))
	}
	for _, step := range []struct {
		name string
		run  func()
		want int
	}{
		{"a run without a skew", func() { must(t, runOnce(t, single)) }, 2},
		{"a run with a skew", func() { must(t, runOnce(t, first)) }, 3},
		{"a second run within the skew", func() { must(t, runOnce(t, first)) }, 3},
		{"a skipped run", func() { expectSkipped(t, runOnce(t, NewLocker(client))) }, 1},
	} {
		if got := countCommands(t, server, step.run); got != step.want {
			t.Errorf("%s takes %d round trips, not %d", step.name, got, step.want)
		}
	}
}
