package fencelock

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/tally"
)

// InstrumentKind says what the values of a [Series] mean.
type InstrumentKind string

const (
	// Counter is a total that only grows. Its series has one value: the growth since the last collection, which may be 0.
	Counter InstrumentKind = engine.Counter
	// Level is a number that rises and falls. Its series is in every collection, and has one value: the current level.
	Level InstrumentKind = engine.Level
	// Histogram is a distribution. Its series has the values since the last collection, or a random sample of 2,000.
	Histogram InstrumentKind = engine.Histogram
)

// Instrument describes a metric that fencelock measures.
type Instrument struct {
	// Name follows OpenTelemetry's conventions, such as fencelock.wait.duration.
	Name string
	// Kind says what its values mean.
	Kind InstrumentKind
	// Unit is "s" for seconds, "1" for a ratio, or the counted thing in braces.
	Unit string
	// Description explains the metric in one sentence.
	Description string
	// Buckets are the upper bounds that suit a histogram, in its unit; empty for other kinds.
	Buckets []float64
}

// Series holds the values of one instrument for one set of attributes, from all clients of this process.
type Series struct {
	// Name is the name of the series' [Instrument].
	Name string
	// Attributes has keys such as fencelock.group and fencelock.outcome. An instrument always has the same keys.
	Attributes map[string]string
	// Values are in the instrument's unit. Its [InstrumentKind] says what they mean.
	Values []float64
}

// collectInterval is how often measurements are collected and passed to the listeners.
const collectInterval = time.Second

var instruments = sync.OnceValue(func() []engine.Instrument { return engines()[0].Instruments() })

// Instruments lists every metric that fencelock can measure.
func Instruments() []Instrument {
	var all []Instrument
	for _, one := range instruments() {
		all = append(all, Instrument{one.Name, InstrumentKind(one.Kind), one.Unit, one.Description, slices.Clone(one.Buckets)})
	}
	return all
}

var (
	listeners hooks[func([]Series)]
	// measuringMutex guards stopCollector, and keeps measuring on exactly while there are listeners.
	measuringMutex sync.Mutex
	stopCollector  context.CancelFunc
	// collectSlot is a mutex that a context can interrupt. A collection holds it until every listener has returned, so
	// that levels arrive in order.
	collectSlot = make(chan struct{}, 1)
	// totals is guarded by collectSlot.
	totals tally.Tally
)

// SubscribeMeasurements passes the measurements of all clients in this process to a listener, every second and at each
// [FlushMeasurements]. Nothing is measured without a listener, so subscribe before the first lock. For OpenTelemetry,
// use the module otelfencelock.
//
// Listeners run one at a time, and share the series: they must not change them. A listener's panic is logged. After
// unsubscribe, only a collection that is already running can still call the listener.
func SubscribeMeasurements(listener func([]Series)) (unsubscribe func()) {
	if listener == nil {
		panic("fencelock: SubscribeMeasurements was given nil; pass a function")
	}
	defer updateMeasuring()
	remove := listeners.add(listener)
	return func() {
		remove()
		updateMeasuring()
	}
}

// updateMeasuring starts measuring and the collector goroutine for the first listener, and stops both after the last.
func updateMeasuring() {
	measuringMutex.Lock()
	defer measuringMutex.Unlock()
	isWanted := listeners.all() != nil
	if isWanted == (stopCollector != nil) {
		return
	}
	for _, engine := range engines() {
		engine.Measure(isWanted)
	}
	if isWanted {
		var ctx context.Context
		ctx, stopCollector = context.WithCancel(context.Background())
		go collectUntil(ctx)
	} else {
		stopCollector()
		stopCollector = nil
	}
}

func collectUntil(ctx context.Context) {
	ticker := time.NewTicker(collectInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			_ = FlushMeasurements(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// FlushMeasurements passes all pending measurements to the listeners, and waits until they have returned. Call it before
// the program ends, and before a scrape that has to be current.
//
// It first waits for a collection that is already running, so a listener must not call it. If ctx is done before the
// listeners have returned, it fails with ctx's error.
func FlushMeasurements(ctx context.Context) error {
	select {
	case collectSlot <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	taken := make(chan struct{})
	go func() {
		defer close(taken)
		defer func() { <-collectSlot }()
		collectMeasurements()
	}()
	select {
	case <-taken:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func collectMeasurements() {
	all := listeners.all()
	if all == nil {
		return
	}
	var parts []engine.Series
	for _, engine := range engines() {
		parts = append(parts, engine.TakeMeasurements()...)
	}
	var taken []Series
	for _, series := range totals.Sum(instruments(), parts) {
		taken = append(taken, Series(series))
	}
	if len(taken) > 0 {
		for _, listener := range all {
			callLoggingPanic(func() { (*listener)(taken) })
		}
	}
}
