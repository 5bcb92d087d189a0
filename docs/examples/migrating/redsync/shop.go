// Package shop withdraws from the accounts of customers.
package shop

import (
	"context"
	"errors"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

// ErrBusy says that another request is using the account.
var ErrBusy = errors.New("the account is busy")

// Accounts keeps balances in Redis.
type Accounts struct {
	rdb   *redis.Client
	locks *redsync.Redsync
}

// NewAccounts uses the same server for balances and locks.
func NewAccounts(rdb *redis.Client) *Accounts {
	return &Accounts{rdb, redsync.New(goredis.NewPool(rdb))}
}

// Withdraw lowers a balance. It tries so often to get the account's lock.
func (a *Accounts) Withdraw(ctx context.Context, account string, amount, tries int) error {
	mutex := a.locks.NewMutex("account-"+account, redsync.WithExpiry(time.Minute), redsync.WithTries(tries))
	err := mutex.LockContext(ctx)
	if taken := (*redsync.ErrTaken)(nil); errors.As(err, &taken) {
		return ErrBusy
	} else if err != nil {
		return err
	}
	defer mutex.UnlockContext(ctx)
	balance, err := a.rdb.HGet(ctx, "balances", account).Int()
	if err != nil {
		return err
	}
	if _, err := mutex.ExtendContext(ctx); err != nil {
		return err
	}
	return a.rdb.HSet(ctx, "balances", account, balance-amount).Err()
}
