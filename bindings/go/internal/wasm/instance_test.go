package wasm

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

func inMemory(t *testing.T, store string) *session {
	s, err := newSession(&engine.ClientOptions{URL: "memory:" + t.Name() + store})
	testredis.Must(t, err)
	t.Cleanup(s.stop)
	return s
}

func TestClientsInMemoryShareAStoreByItsName(t *testing.T) {
	one, two, apart := inMemory(t, "a"), inMemory(t, "a"), inMemory(t, "b")
	// No renewal and no poll is due during the test, so only the other client can wake a waiter.
	ttl := time.Hour
	locks := []engine.Lock{{Name: "x", Options: []engine.Option{engine.TimeOption("ttl", ttl)}}}
	first, err := one.acquire(t.Context(), 0, locks)
	testredis.Must(t, err)
	_, err = apart.acquire(t.Context(), 0, locks)
	testredis.Must(t, err)

	waiting, err := two.beginAcquire(engine.Forever, locks)
	testredis.Must(t, err)
	if len(waiting.done) != 0 {
		t.Fatal("[broken promise] the acquire of a taken lock has ended")
	}
	testredis.Must(t, first[0].Release(t.Context())())
	if len(waiting.done) != 1 {
		t.Fatal("the release did not wake the other client")
	}
}

func TestClientsInMemoryExcludeEachOtherAcrossGoroutines(t *testing.T) {
	const clients, rounds = 8, 200
	var group sync.WaitGroup
	var count int
	for number := range clients {
		s, label := inMemory(t, ""), fmt.Sprint(number)
		group.Go(func() {
			for range rounds {
				lock := engine.Lock{Name: "x", Options: []engine.Option{engine.TextOption("label", label)}}
				leases, err := s.acquire(t.Context(), testredis.HangLimit, []engine.Lock{lock})
				if err == nil {
					count++
					err = leases[0].Release(t.Context())()
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
	if count != clients*rounds && !t.Failed() {
		t.Errorf("[broken promise] %d of %d updates remain", count, clients*rounds)
	}
}
