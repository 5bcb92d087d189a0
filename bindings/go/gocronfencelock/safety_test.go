package gocronfencelock

import (
	"testing"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

func TestJobsRunOnAnEvictingServer(t *testing.T) {
	t.Parallel()
	client := connect(t, testredis.Start(t, "maxmemory 100mb", "maxmemory-policy allkeys-lru"))
	lock, err := NewLocker(client).Lock(t.Context(), "report")
	must(t, err)
	must(t, lock.Unlock(t.Context()))
	must(t, NewElector(client, "leader").IsLeader(t.Context()))
}
