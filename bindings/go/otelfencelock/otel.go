// Package otelfencelock reports the metrics and spans of all fencelock clients in this process to OpenTelemetry.
//
//	undo, err := otelfencelock.Instrument()
//	if err != nil { … }
//	defer undo()
//
// It is a module of its own, so that fencelock itself has no dependencies.
package otelfencelock

import (
	"fmt"
	"sync"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"
)

// ScopeName is the name of the instrumentation scope, in every language.
const ScopeName = "fencelock"

// Version is the version of the instrumentation scope.
const Version = "0.1.0"

// Option is an option of [Instrument].
type Option struct{ set func(*providers) }

type providers struct {
	meter  metric.MeterProvider
	tracer trace.TracerProvider
}

// WithMeterProvider sets the provider for metrics. Default, and for nil: the global one.
func WithMeterProvider(provider metric.MeterProvider) Option {
	return Option{func(p *providers) { p.meter = provider }}
}

// WithTracerProvider sets the provider for spans. Default, and for nil: the global one.
func WithTracerProvider(provider trace.TracerProvider) Option {
	return Option{func(p *providers) { p.tracer = provider }}
}

var (
	// mutex guards undoLast. Neither a listener nor a callback of the SDK waits for it.
	mutex    sync.Mutex
	undoLast = func() {}
)

// Instrument records fencelock's metrics, and a span fencelock.acquire for each acquire, until undo is called. Call it
// before the first lock. A further call replaces the earlier one, so nothing is counted twice.
//
// Measurements are flushed whenever the SDK collects, including at the provider's Shutdown, so exports are up to date.
// Instrument fails if the meter provider refuses an instrument; the earlier call then stays in effect.
func Instrument(options ...Option) (undo func(), err error) {
	var chosen providers
	for _, option := range options {
		if option.set != nil {
			option.set(&chosen)
		}
	}
	if chosen.meter == nil {
		chosen.meter = otel.GetMeterProvider()
	}
	if chosen.tracer == nil {
		chosen.tracer = otel.GetTracerProvider()
	}
	mutex.Lock()
	defer mutex.Unlock()
	metrics, err := newMetrics(chosen.meter.Meter(ScopeName, metric.WithInstrumentationVersion(Version)))
	if err != nil {
		return func() {}, fmt.Errorf("otelfencelock: the meter provider refused an instrument: %w", err)
	}
	undoLast()
	unsubscribe := fencelock.SubscribeMeasurements(metrics.record)
	untrace := fencelock.TraceAcquires(newSpanHook(chosen.tracer.Tracer(ScopeName, trace.WithInstrumentationVersion(Version))))
	undoLast = sync.OnceFunc(func() {
		untrace()
		metrics.end()
		unsubscribe()
	})
	return undoLast, nil
}
