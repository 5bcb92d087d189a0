//go:build cgo && fencelock_native

package native

/*
#include "native.h"
extern void fencelockGoSeries(void *list, fencelock_series *series);
extern void fencelockGoInstrument(void *list, fencelock_instrument *instrument);
static inline int32_t fencelock_go_take(void *list) {
  return fencelock_take_measurements((fencelock_series_callback)fencelockGoSeries, list, NULL);
}
static inline int32_t fencelock_go_list(void *list) {
  return fencelock_list_instruments((fencelock_instrument_callback)fencelockGoInstrument, list, NULL);
}
*/
import "C"

import (
	"runtime/cgo"
	"unsafe"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

var kinds = map[C.int32_t]string{
	C.FENCELOCK_INSTRUMENT_COUNTER:   engine.Counter,
	C.FENCELOCK_INSTRUMENT_LEVEL:     engine.Level,
	C.FENCELOCK_INSTRUMENT_HISTOGRAM: engine.Histogram,
}

func (library) Measure(isOn bool) { C.fencelock_measure(cBool(isOn), nil) }

func (library) TakeMeasurements() []engine.Series {
	return collect[engine.Series](func(list unsafe.Pointer) { C.fencelock_go_take(list) })
}

func (library) Instruments() []engine.Instrument {
	return collect[engine.Instrument](func(list unsafe.Pointer) { C.fencelock_go_list(list) })
}

// collect returns the items that the callbacks of one C call append. C gets a cgo.Handle, as it may not keep Go pointers.
func collect[T any](call func(list unsafe.Pointer)) (all []T) {
	handle := cgo.NewHandle(&all)
	defer handle.Delete()
	call(unsafe.Pointer(&handle))
	return all
}

func appendToList[T any](list unsafe.Pointer, one T) {
	all := (*cgo.Handle)(list).Value().(*[]T)
	*all = append(*all, one)
}

//export fencelockGoSeries
func fencelockGoSeries(list unsafe.Pointer, series *C.fencelock_series) {
	attributes := map[string]string{}
	for _, field := range unsafe.Slice(series.attributes, series.attribute_count) {
		attributes[C.GoString(field.name)] = C.GoStringN(field.text, C.int(field.text_len))
	}
	name := C.GoString(series.instrument.name)
	appendToList(list, engine.Series{Name: name, Attributes: attributes, Values: copyDoubles(series.values, series.value_count)})
}

//export fencelockGoInstrument
func fencelockGoInstrument(list unsafe.Pointer, instrument *C.fencelock_instrument) {
	appendToList(list, engine.Instrument{
		Name:        C.GoString(instrument.name),
		Kind:        kinds[instrument.kind],
		Unit:        C.GoString(instrument.unit),
		Description: C.GoString(instrument.description),
		Buckets:     copyDoubles(instrument.buckets, instrument.bucket_count),
	})
}

// copyDoubles copies an array that is only valid during a callback.
func copyDoubles(first *C.double, count C.size_t) []float64 {
	return append([]float64(nil), unsafe.Slice((*float64)(first), count)...)
}
