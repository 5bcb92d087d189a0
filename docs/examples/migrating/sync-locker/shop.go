// Package shop sells from a stock. Its mutex protects the stock within one process only.
package shop

import (
	"context"
	"sync"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/redis/go-redis/v9"
)

// Stock counts the items in Redis.
type Stock struct {
	rdb   *redis.Client
	mutex sync.Locker
}

// NewStock takes the program's two clients.
func NewStock(rdb *redis.Client, client *fencelock.Client) *Stock {
	var mutex sync.Locker = &sync.Mutex{}
	return &Stock{rdb, mutex}
}

// Sell takes one item, and returns whether there was one.
func (s *Stock) Sell(ctx context.Context) (bool, error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	left, err := s.rdb.Get(ctx, "items").Int()
	if err != nil || left == 0 {
		return false, err
	}
	return true, s.rdb.Set(ctx, "items", left-1, 0).Err()
}
