package shop

import (
	"os"
	"sync"
	"testing"
	"time"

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

func TestNoWithdrawalIsLost(t *testing.T) {
	rdb := connect(t)
	rdb.HSet(t.Context(), "balances", "7", 100)
	var hosts sync.WaitGroup
	for range 10 {
		accounts := NewAccounts(connect(t))
		hosts.Go(func() {
			if err := accounts.Withdraw(t.Context(), "7", 3, 200); err != nil {
				t.Error(err)
			}
		})
	}
	hosts.Wait()
	if balance := rdb.HGet(t.Context(), "balances", "7").Val(); balance != "70" {
		t.Fatal(balance)
	}
}

func TestALockedAccountIsBusy(t *testing.T) {
	accounts := NewAccounts(connect(t))
	accounts.rdb.Set(t.Context(), "account-8", "another host", time.Minute)
	if err := accounts.Withdraw(t.Context(), "8", 3, 2); err != ErrBusy {
		t.Fatal(err)
	}
}
