// Command lock acquires a lock, works under it, and releases it.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	client, err := fencelock.Connect(ctx, "") // the URL is in FENCELOCK_URL
	if err != nil {
		return err
	}
	defer client.Close()

	waiting, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	lease, err := client.Lock(waiting, "invoice-17") // after 5 s: errors.Is(err, fencelock.ErrTimeout)
	if err != nil {
		return err
	}
	defer lease.Unlock(ctx)

	fmt.Println("writing with fencing token", lease.Fence())
	return lease.Err() // ErrLost if the lease was lost
}
