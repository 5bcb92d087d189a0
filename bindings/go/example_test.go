package fencelock_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
)

func ExampleClient() {
	ctx := context.Background()
	// A memory: store needs no server. In production, use a URL such as redis://localhost:6379/0.
	client, err := fencelock.Connect(ctx, "memory:client-example")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	err = client.WithLock(ctx, "invoice-17", func(ctx context.Context, lease *fencelock.Lease) error {
		// Pass ctx and lease.Fence() to the resource here.
		fmt.Println("working under", lease.Name())
		return nil
	}, fencelock.WaitAtMost(5*time.Second))
	fmt.Println("error:", err)
	// Output:
	// working under invoice-17
	// error: <nil>
}

func ExampleClient_Lock() {
	ctx := context.Background()
	client, err := fencelock.Connect(ctx, "memory:lock-example")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	lease, err := client.Lock(ctx, "invoice-17", fencelock.TTL(30*time.Second))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer lease.Close()

	// The lock is taken, so a second caller waits, and times out.
	_, err = client.Lock(ctx, "invoice-17", fencelock.WaitAtMost(10*time.Millisecond))
	fmt.Println("timed out:", errors.Is(err, fencelock.ErrTimeout))
	// Output: timed out: true
}

func ExampleLease() {
	ctx := context.Background()
	client, err := fencelock.Connect(ctx, "memory:lease-example")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	lease, err := client.Lock(ctx, "invoice-17")
	if err != nil {
		fmt.Println(err)
		return
	}
	held := lease.Context() // cancelled when the lease is lost or unlocked
	fmt.Println("held:", lease.Held(), "- context error:", held.Err())

	if err := lease.Unlock(ctx); err != nil {
		fmt.Println(err) // ErrLost means that the work may have overlapped with another holder's
	}
	fmt.Println("held:", lease.Held(), "- context error:", held.Err())
	// Output:
	// held: true - context error: <nil>
	// held: false - context error: context canceled
}
