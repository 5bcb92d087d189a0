// Command example acquires a lock, and prints its metrics when it ends.
package main

import (
	"context"
	"fmt"
	"log"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/otelfencelock"
	"go.opentelemetry.io/otel/exporters/stdout/stdoutmetric"
	"go.opentelemetry.io/otel/sdk/metric"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	exporter, err := stdoutmetric.New() // or that for OTLP or Prometheus
	if err != nil {
		return err
	}
	provider := metric.NewMeterProvider(metric.WithReader(metric.NewPeriodicReader(exporter)))
	defer provider.Shutdown(ctx)
	if _, err := otelfencelock.Instrument(otelfencelock.WithMeterProvider(provider)); err != nil {
		return err
	}

	client, err := fencelock.Connect(ctx, "")
	if err != nil {
		return err
	}
	defer client.Close()
	return client.WithLock(ctx, "invoice-17", func(_ context.Context, lease *fencelock.Lease) error {
		fmt.Println("writing with fencing token", lease.Fence(), "after", lease.Waited())
		return nil
	}, fencelock.Group("invoices"))
}
