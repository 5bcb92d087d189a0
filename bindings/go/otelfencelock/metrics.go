package otelfencelock

import (
	"context"
	"errors"
	"sync/atomic"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
)

// metrics holds fencelock's instruments of one meter, by name. All are created up front: a collection holds the SDK's
// lock while it waits for record, so creating one in record would deadlock.
type metrics struct {
	counters     map[string]metric.Int64Counter
	histograms   map[string]metric.Float64Histogram
	levels       map[string]metric.Int64ObservableUpDownCounter
	registration metric.Registration
	// levelValues holds the levels from the latest call of record, for observe.
	levelValues atomic.Pointer[[]levelValue]
}

type levelValue struct {
	level      metric.Int64ObservableUpDownCounter
	attributes metric.MeasurementOption
	value      int64
}

func newMetrics(meter metric.Meter) (*metrics, error) {
	m := &metrics{
		counters:   map[string]metric.Int64Counter{},
		histograms: map[string]metric.Float64Histogram{},
		levels:     map[string]metric.Int64ObservableUpDownCounter{},
	}
	m.levelValues.Store(&[]levelValue{})
	var observed []metric.Observable
	for _, one := range fencelock.Instruments() {
		var err error
		unit, description := metric.WithUnit(one.Unit), metric.WithDescription(one.Description)
		switch one.Kind {
		case fencelock.Counter:
			m.counters[one.Name], err = meter.Int64Counter(one.Name, unit, description)
		case fencelock.Histogram:
			buckets := metric.WithExplicitBucketBoundaries(one.Buckets...)
			m.histograms[one.Name], err = meter.Float64Histogram(one.Name, unit, description, buckets)
		case fencelock.Level:
			m.levels[one.Name], err = meter.Int64ObservableUpDownCounter(one.Name, unit, description)
			observed = append(observed, m.levels[one.Name])
		}
		if err != nil {
			return nil, err
		}
	}
	var err error
	m.registration, err = meter.RegisterCallback(m.observe, observed...)
	return m, err
}

// record is the listener of SubscribeMeasurements. The series belong to no request, so their context has no span.
func (m *metrics) record(all []fencelock.Series) {
	ctx := context.Background()
	var levelValues []levelValue
	for _, series := range all {
		pairs := make([]attribute.KeyValue, 0, len(series.Attributes))
		for key, value := range series.Attributes {
			pairs = append(pairs, attribute.String(key, value))
		}
		attributes := metric.WithAttributeSet(attribute.NewSet(pairs...))
		if counter, is := m.counters[series.Name]; is {
			counter.Add(ctx, int64(series.Values[0]), attributes)
		} else if level, is := m.levels[series.Name]; is {
			levelValues = append(levelValues, levelValue{level, attributes, int64(series.Values[0])})
		} else if histogram, is := m.histograms[series.Name]; is {
			for _, value := range series.Values {
				histogram.Record(ctx, value, attributes)
			}
		}
	}
	m.levelValues.Store(&levelValues)
}

// observe is the SDK's callback for the levels. Its flush also updates counters and histograms, which the SDK reads later.
func (m *metrics) observe(ctx context.Context, observer metric.Observer) error {
	err := fencelock.FlushMeasurements(ctx)
	for _, levelValue := range *m.levelValues.Load() {
		observer.ObserveInt64(levelValue.level, levelValue.value, levelValue.attributes)
	}
	return err
}

// end flushes the remaining measurements for a later export, and unregisters the callback.
func (m *metrics) end() {
	if err := errors.Join(fencelock.FlushMeasurements(context.Background()), m.registration.Unregister()); err != nil {
		otel.Handle(err)
	}
}
