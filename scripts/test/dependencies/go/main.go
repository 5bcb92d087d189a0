// Command shop takes a lock through each module that needs another library. Its argument is the URL of a Redis.
package main

import (
	"context"
	"errors"
	"log"
	"os"

	"github.com/fencelock/fencelock/bindings/go/gocronfencelock"
	"github.com/fencelock/fencelock/bindings/go/goredisfencelock"
	"github.com/fencelock/fencelock/bindings/go/otelfencelock"
	"github.com/fencelock/fencelock/bindings/go/redsync"
	"github.com/fencelock/fencelock/bindings/go/redsync/redis/goredis/v9"
	"github.com/go-co-op/gocron/v2"
	"github.com/redis/go-redis/v9"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	ctx := context.Background()
	reader, spans := metric.NewManualReader(), tracetest.NewSpanRecorder()
	must(otelfencelock.Instrument(
		otelfencelock.WithMeterProvider(metric.NewMeterProvider(metric.WithReader(reader))),
		otelfencelock.WithTracerProvider(trace.NewTracerProvider(trace.WithSpanProcessor(spans))),
	))
	server := redis.NewClient(must(redis.ParseURL(os.Args[1])))
	client := must(goredisfencelock.Connect(ctx, server))
	defer client.Close()

	mutex := redsync.New(goredis.NewPool(server)).NewMutex("invoice-17")
	check(mutex.Lock())
	if must(server.Exists(ctx, "invoice-17").Result()) != 1 || !must(mutex.Unlock()) {
		check(errors.New("redsync's mutex did not hold its key"))
	}

	scheduler := must(gocron.NewScheduler(gocron.WithDistributedLocker(gocronfencelock.NewLocker(client))))
	keys := make(chan []string, 1)
	task := gocron.NewTask(func() { keys <- must(server.Keys(ctx, "*report*").Result()) })
	must(scheduler.NewJob(gocron.OneTimeJob(gocron.OneTimeJobStartImmediately()), task, gocron.WithName("report")))
	scheduler.Start()
	if len(<-keys) == 0 {
		check(errors.New("gocron's job ran without a lock"))
	}
	check(scheduler.Shutdown())

	var metrics metricdata.ResourceMetrics
	check(reader.Collect(ctx, &metrics))
	if len(metrics.ScopeMetrics) == 0 || len(spans.Ended()) == 0 {
		log.Panicf("OpenTelemetry got %d scopes of metrics and %d spans", len(metrics.ScopeMetrics), len(spans.Ended()))
	}
}
