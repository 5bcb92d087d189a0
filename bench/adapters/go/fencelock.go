package main

import (
	"context"

	fencelock "github.com/fencelock/fencelock/bindings/go"
)

func newFencelock(client *fencelock.Client) contender {
	ctx := context.Background()
	return contender{
		name: "fencelock-go",
		fresh: func(name string) error {
			lease, err := client.Lock(ctx, name)
			if err != nil {
				return err
			}
			return lease.Unlock(ctx)
		},
		scope: func(name string) lock {
			return func() (release, error) {
				lease, err := client.Lock(ctx, name, fencelock.ConfirmRelease(false))
				if err != nil {
					return nil, err
				}
				return lease.Close, nil
			}
		},
		describe: func(name string) lock {
			return func() (release, error) {
				lease, err := client.Lock(ctx, name)
				if err != nil {
					return nil, err
				}
				return func() error { return lease.Unlock(ctx) }, nil
			}
		},
	}
}
