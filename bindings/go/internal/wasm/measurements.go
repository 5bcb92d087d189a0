package wasm

import (
	"encoding/json"
	"sync"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// measuredSessions lists every session, as each one measures separately. Lock its mutex before a session's.
var measuredSessions = struct {
	sync.Mutex
	isOn     bool
	sessions map[*session]struct{}
	// retiredSeries holds the uncollected series of sessions that have ended.
	retiredSeries []engine.Series
}{sessions: map[*session]struct{}{}}

func (wasmEngine) Measure(isOn bool) {
	measuredSessions.Lock()
	defer measuredSessions.Unlock()
	measuredSessions.isOn, measuredSessions.retiredSeries = isOn, nil
	for s := range measuredSessions.sessions {
		s.measure(isOn)
	}
}

func (wasmEngine) TakeMeasurements() []engine.Series {
	measuredSessions.Lock()
	defer measuredSessions.Unlock()
	all := measuredSessions.retiredSeries
	measuredSessions.retiredSeries = nil
	for s := range measuredSessions.sessions {
		all = append(all, s.takeMeasurements()...)
	}
	return all
}

func (wasmEngine) Instruments() []engine.Instrument {
	s := &session{instance: newInstance()}
	return decodeJSONList[engine.Instrument](s.readRecord(s.module.Xinstruments()).text)
}

// registerForMeasurements adds a new session to measuredSessions, and turns its measuring on if that is on globally.
func (s *session) registerForMeasurements() {
	measuredSessions.Lock()
	defer measuredSessions.Unlock()
	measuredSessions.sessions[s] = struct{}{}
	if measuredSessions.isOn {
		s.measure(true)
	}
}

// retire unregisters a session that is no longer used, so that it can be garbage-collected, and saves its last
// measurements.
func (s *session) retire() {
	s.mutex.Lock()
	delete(s.sessions, uint32(s.number))
	s.mutex.Unlock()
	measuredSessions.Lock()
	defer measuredSessions.Unlock()
	delete(measuredSessions.sessions, s)
	if measuredSessions.isOn {
		measuredSessions.retiredSeries = append(measuredSessions.retiredSeries, s.takeMeasurements()...)
	}
}

func (s *session) measure(isOn bool) {
	query(s, false, func(float64) bool {
		s.module.Xmeasure(int32(boolToFloat(isOn)))
		return true
	})
}

func (s *session) takeMeasurements() []engine.Series {
	return decodeJSONList[engine.Series](query(s, []byte("[]"), func(float64) []byte {
		return s.readRecord(s.module.Xmeasurements()).text
	}))
}

func decodeJSONList[T any](text []byte) []T {
	var all []T
	if err := json.Unmarshal(text, &all); err != nil {
		engine.Log(1, "measurements can't be read; this is a bug in fencelock, please report it", "error", err)
		return nil
	}
	return all
}
