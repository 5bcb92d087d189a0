package otelfencelock

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect returns a client of a store that is private to this test.
func connect(t *testing.T) *fencelock.Client {
	t.Helper()
	client, err := fencelock.Connect(t.Context(), "memory:"+t.Name())
	check(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func instrument(t *testing.T, options ...Option) (undo func()) {
	t.Helper()
	undo, err := Instrument(options...)
	check(t, err)
	t.Cleanup(undo)
	return undo
}

func doNothing(context.Context, *fencelock.Lease) error { return nil }

func lockAndRelease(t *testing.T, client *fencelock.Client) {
	t.Helper()
	check(t, client.WithLock(t.Context(), "section", doNothing, fencelock.Group(t.Name())))
}

func collect(t *testing.T, reader metric.Reader) metricdata.ResourceMetrics {
	t.Helper()
	var all metricdata.ResourceMetrics
	check(t, reader.Collect(t.Context(), &all))
	return all
}

func find(all metricdata.ResourceMetrics, name string) metricdata.Metrics {
	for _, scope := range all.ScopeMetrics {
		for _, one := range scope.Metrics {
			if one.Name == name && scope.Scope.Name == "fencelock" && scope.Scope.Version == Version {
				return one
			}
		}
	}
	return metricdata.Metrics{}
}

// total adds up a counter or a level in the group of this test.
func total(t *testing.T, all metricdata.ResourceMetrics, name string) (sum int64) {
	data, _ := find(all, name).Data.(metricdata.Sum[int64])
	for _, point := range data.DataPoints {
		if group, _ := point.Attributes.Value("fencelock.group"); group.AsString() == t.Name() {
			sum += point.Value
		}
	}
	return sum
}

func TestEachCollectionIsCurrentForEveryReader(t *testing.T) {
	readers := []metric.Reader{metric.NewManualReader(), metric.NewManualReader()}
	instrument(t, WithMeterProvider(metric.NewMeterProvider(metric.WithReader(readers[0]), metric.WithReader(readers[1]))))
	client := connect(t)
	lockAndRelease(t, client)
	lease, err := client.Lock(t.Context(), "a", fencelock.Group(t.Name()))
	check(t, err)
	for _, reader := range readers {
		all := collect(t, reader)
		if total(t, all, "fencelock.acquires") != 2 || total(t, all, "fencelock.lease.active") != 1 {
			t.Fatal(all)
		}
	}
	check(t, lease.Close())
	all := collect(t, readers[0])
	level := find(all, "fencelock.lease.active").Data.(metricdata.Sum[int64])
	if total(t, all, "fencelock.lease.active") != 0 || level.IsMonotonic || find(all, "fencelock.losses").Data == nil {
		t.Fatal(all)
	}
	holds := find(all, "fencelock.hold.duration")
	point := holds.Data.(metricdata.Histogram[float64]).DataPoints[0]
	if holds.Unit != "s" || holds.Description == "" || point.Count != 2 || point.Bounds[0] != 0.0001 {
		t.Fatal(holds)
	}
}

func TestInstrumentingTwiceCountsOnceAndUndoStopsIt(t *testing.T) {
	reader, recorder := metric.NewManualReader(), tracetest.NewSpanRecorder()
	options := []Option{
		WithMeterProvider(metric.NewMeterProvider(metric.WithReader(reader))),
		WithTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder))),
	}
	client := connect(t)
	replaced := instrument(t, options...)
	lockAndRelease(t, client)
	undo := instrument(t, options...)
	lockAndRelease(t, client)
	replaced()
	lockAndRelease(t, client)
	undo()
	lockAndRelease(t, client)
	if acquires := total(t, collect(t, reader), "fencelock.acquires"); acquires != 3 || len(recorder.Ended()) != 3 {
		t.Fatal(acquires, recorder.Ended())
	}
}

func TestGlobalProvidersMayBeSetLater(t *testing.T) {
	instrument(t)
	reader, recorder := metric.NewManualReader(), tracetest.NewSpanRecorder()
	otel.SetMeterProvider(metric.NewMeterProvider(metric.WithReader(reader)))
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder)))
	lockAndRelease(t, connect(t))
	if acquires := total(t, collect(t, reader), "fencelock.acquires"); acquires != 1 || len(recorder.Ended()) != 1 {
		t.Fatal(acquires, recorder.Ended())
	}
}

func TestConcurrentCollectionsLoseNothing(t *testing.T) {
	reader := metric.NewManualReader()
	instrument(t, WithMeterProvider(metric.NewMeterProvider(metric.WithReader(reader))))
	client := connect(t)
	var running sync.WaitGroup
	for range 4 {
		running.Go(func() {
			for range 25 {
				if err := errors.Join(
					client.WithLock(t.Context(), "a", doNothing, fencelock.Group(t.Name())),
					reader.Collect(t.Context(), &metricdata.ResourceMetrics{}),
					fencelock.FlushMeasurements(t.Context()),
				); err != nil {
					t.Error(err)
				}
			}
		})
	}
	running.Wait()
	if acquires := total(t, collect(t, reader), "fencelock.acquires"); acquires != 100 {
		t.Fatal(acquires)
	}
}

func traced(t *testing.T) (trace.Tracer, *tracetest.SpanRecorder) {
	recorder := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder))
	instrument(t, WithTracerProvider(provider))
	return provider.Tracer("test"), recorder
}

func TestASpanIsAChildOfTheCallersAndNoParentOfItsWork(t *testing.T) {
	tracer, recorder := traced(t)
	client := connect(t)
	_, err := client.Lock(t.Context(), "a", fencelock.MaxHold(500*time.Millisecond))
	check(t, err)
	ctx, parent := tracer.Start(t.Context(), "request")
	var held *fencelock.Lease
	check(t, client.WithLock(ctx, "a", func(ctx context.Context, lease *fencelock.Lease) error {
		if held = lease; trace.SpanFromContext(ctx) != parent || trace.SpanFromContext(lease.Context()) != parent {
			t.Error("the work has another span than the caller's")
		}
		return nil
	}, fencelock.Group("orders")))
	span := recorder.Ended()[1]
	if span.Name() != "fencelock.acquire" || span.SpanKind() != trace.SpanKindClient ||
		!span.Parent().Equal(parent.SpanContext()) || span.EndTime().Sub(span.StartTime()) < held.Waited() {
		t.Fatal(span)
	}
	if !slices.Equal(span.Attributes(), []attribute.KeyValue{
		attribute.String("fencelock.lock.name", "a"),
		attribute.String("fencelock.group", "orders"),
		attribute.String("fencelock.outcome", "acquired"),
		attribute.Int64("fencelock.fence", int64(held.Fence())),
		attribute.Float64("fencelock.wait.duration", held.Waited().Seconds()),
	}) {
		t.Fatal(span.Attributes())
	}
}

func TestOnlyFailuresAreErrorsOfASpan(t *testing.T) {
	client := connect(t)
	lease, err := client.Lock(t.Context(), "a")
	check(t, err)
	defer lease.Close()
	_, recorder := traced(t)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	_, _, _ = client.TryLock(t.Context(), "a")
	_, _ = client.Lock(cancelled, "a")
	_, _ = client.Lock(t.Context(), "a", fencelock.WaitAtMost(300*time.Millisecond))
	_, _ = client.Lock(t.Context(), "\xff")
	for i, want := range []struct{ name, outcome, errorType string }{
		{"a", "busy", ""}, {"a", "cancelled", ""},
		{"a", "acquire_timeout", "acquire_timeout"}, {"\uFFFD", "invalid_argument", "invalid_argument"},
	} {
		span, got := recorder.Ended()[i], map[attribute.Key]string{}
		for _, pair := range span.Attributes() {
			got[pair.Key] = pair.Value.AsString()
		}
		if got["fencelock.lock.name"] != want.name || got["fencelock.outcome"] != want.outcome ||
			got["error.type"] != want.errorType || (span.Status().Code == codes.Error) != (want.errorType != "") {
			t.Error(want, got, span.Status())
		}
	}
}
