package fencelock

import (
	"context"
	"iter"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

func TestAWatchYieldsEachLeaderUntilTheClientIsClosed(t *testing.T) {
	client := connect(t)
	election := client.Election("a", Label("one"), TTL(time.Hour), OutlastOutage(true))
	next, stop := iter.Pull2(election.Watch(t.Context()))
	defer stop()
	if leader, err, ok := next(); leader != nil || err != nil || !ok {
		t.Fatal(leader, err, ok)
	}
	lease, err := election.Campaign(t.Context())
	testredis.Must(t, err)
	if leader, err, _ := next(); leader == nil || leader.Label != "one" || leader.Fence != lease.Fence() {
		t.Fatal(leader, err)
	}
	testredis.Must(t, lease.Close())
	if leader, err, ok := next(); leader != nil || err != nil || !ok {
		t.Fatal(leader, err, ok)
	}
	go client.Close()
	_, err, _ = next()
	expect(t, err, ErrClosed)
	if _, _, ok := next(); ok {
		t.Fatal("the watch goes on after its error")
	}
}

func TestAWatchEndsWithItsContext(t *testing.T) {
	election := connect(t).Election("a")
	lastError := func(ctx context.Context, onItem func()) (last error) {
		for _, last = range election.Watch(ctx) {
			onItem()
		}
		return last
	}
	cancelled, cancel := context.WithCancel(t.Context())
	defer cancel()
	expect(t, lastError(cancelled, func() { go cancel() }), ErrCancelled, context.Canceled)
	late, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	expect(t, lastError(late, func() {}), ErrTimeout, context.DeadlineExceeded)

	for _, name := range []string{"", "\xff"} {
		election.name = name
		expect(t, lastError(t.Context(), func() {}), ErrInvalidArgument)
	}
}
