package shop

import (
	"os"
	"testing"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"
)

func connect(t *testing.T) *redis.Client {
	options, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	if err != nil {
		t.Fatal(err)
	}
	rdb := redis.NewClient(options)
	t.Cleanup(func() { rdb.Close() })
	return rdb
}

func TestOneHostOfThreeSendsTheReminders(t *testing.T) {
	outcomes := make(chan string, 3)
	remind := func() {
		outcomes <- "sent"
		<-t.Context().Done()
	}
	skip := gocron.WithEventListeners(gocron.AfterLockError(func(uuid.UUID, string, error) { outcomes <- "skipped" }))
	for range 3 {
		scheduler, err := Schedule(connect(t), gocron.OneTimeJob(gocron.OneTimeJobStartImmediately()), remind, skip)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { scheduler.Shutdown() })
		scheduler.Start()
	}
	counts := map[string]int{}
	for range 3 {
		counts[<-outcomes]++
	}
	if counts["sent"] != 1 {
		t.Fatal(counts)
	}
}
