// Package shop pays each invoice once.
package shop

import (
	"context"

	"github.com/redis/go-redis/v9"

	fencelock "github.com/fencelock/fencelock/bindings/go"
)

// Shop keeps its data and its locks in Redis.
type Shop struct {
	rdb   *redis.Client
	locks *fencelock.Client
}

// Open connects the locks.
func Open(ctx context.Context, rdb *redis.Client) (*Shop, error) {
	locks, err := fencelock.Connect(ctx, "redis://"+rdb.Options().Addr)
	return &Shop{rdb, locks}, err
}

// Close releases the locks.
func (s *Shop) Close() error { return s.locks.Close() }

// Pay charges the customer, unless the invoice is paid.
func (s *Shop) Pay(ctx context.Context, invoice string, charge func()) error {
	return s.locks.WithLock(ctx, "invoice-"+invoice, func(ctx context.Context, _ *fencelock.Lease) error {
		if paid, err := s.rdb.SIsMember(ctx, "paid", invoice).Result(); paid || err != nil {
			return err
		}
		charge()
		return s.rdb.SAdd(ctx, "paid", invoice).Err()
	})
}
