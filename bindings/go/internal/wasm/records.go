package wasm

import (
	"encoding/binary"
	"encoding/json"
	"math"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// What the module tells, by a record's kind.
const (
	kindConnect = iota + 1
	kindClose
	kindWrite
	kindAcquired
	kindDone
	kindBusy
	kindFailed
	kindLost
	kindTold
	kindLog
)

const recordSize = 32

func (s *session) u32(at uint32) uint32 { return binary.LittleEndian.Uint32((*s.memory)[at:]) }

func (s *session) f64(at uint32) float64 {
	return math.Float64frombits(binary.LittleEndian.Uint64((*s.memory)[at:]))
}

// text is what a record points to; it is valid until the next call.
func (s *session) text(at uint32) []byte {
	from := s.u32(at + 20)
	return (*s.memory)[from:][:s.u32(at+24)]
}

// record reads one that is kept.
func (s *session) record(at int32) told {
	from := uint32(at)
	said := told{kind: s.u32(from + 8), detail: s.u32(from + 16), more: s.u32(from + 28), number: s.f64(from)}
	text := s.text(from)
	if said.kind == kindFailed {
		said.err = failure(&said, text)
	} else if len(text) > 0 {
		said.text = append([]byte(nil), text...)
	}
	return said
}

// failure is the error in a record: its message, and behind that the lock's name.
func failure(said *told, text []byte) error {
	split := len(text) - int(said.number)
	return &engine.Failure{
		Code:      int(said.detail),
		Message:   string(text[:split]),
		Lock:      string(text[split:]),
		Loss:      int(said.more >> 8),
		Retryable: said.more&1 != 0,
		Ambiguous: said.more&2 != 0,
	}
}

// carryOut does what the module asks for.
func (s *session) carryOut() {
	turn := uint32(s.module.Xturn())
	wakeAt, from, count := s.f64(turn), s.u32(turn+8), s.u32(turn+12)
	for at := from; at < from+count*recordSize; at += recordSize {
		kind, of := s.u32(at+8), s.u32(at+12)
		switch kind {
		case kindWrite:
			if connection := s.connections[of]; connection != nil {
				connection.add(s.text(at))
				s.toWrite = append(s.toWrite, connection)
			}
		case kindConnect:
			s.connections[of] = s.dial(of, s.text(at))
		case kindClose:
			if connection := s.connections[of]; connection != nil {
				delete(s.connections, of)
				connection.close()
			}
		case kindLost:
			if lost := s.watched[of]; lost != nil {
				delete(s.watched, of)
				loss := s.record(s.module.Xcheck(int32(of), s.now()))
				s.losses = append(s.losses, func() { lost(loss.err) })
			}
		case kindLog:
			s.lines = append(s.lines, s.record(int32(at)))
		default:
			if done := s.calls[of]; done != nil {
				delete(s.calls, of)
				said := s.record(int32(at))
				if kind == kindAcquired {
					said.waited = s.waited(int32(said.detail))
				}
				done <- said
				s.hasAnswered = true
			} else if kind == kindAcquired {
				// Nobody waits for it any more.
				s.module.Xdiscard(int32(s.u32(at+16)), s.now())
			}
		}
	}
	if wakeAt < s.timerAt {
		s.timerAt = wakeAt
		s.timer.Reset(time.Duration(max(0, wakeAt-s.now()) * float64(time.Millisecond)))
	}
}

// put writes bytes where the next call reads them; how many.
func (s *session) put(bytes []byte) int32 {
	at := uint32(s.module.Xbuffer(int32(len(bytes))))
	copy((*s.memory)[at:], bytes)
	return int32(len(bytes))
}

// description is numbers, and behind them texts whose lengths are among them.
type description struct {
	numbers []float64
	texts   []byte
}

var missing = math.NaN()

func number[T any](d *description, given *T, as func(T) float64) {
	value := missing
	if given != nil {
		value = as(*given)
	}
	d.numbers = append(d.numbers, value)
}

func (d *description) text(given *string) {
	if given == nil {
		d.numbers = append(d.numbers, missing)
		return
	}
	d.numbers = append(d.numbers, float64(len(*given)))
	d.texts = append(d.texts, *given...)
}

func (s *session) describe(d *description) int32 {
	bytes := make([]byte, 0, 8*len(d.numbers)+len(d.texts))
	for _, number := range d.numbers {
		bytes = binary.LittleEndian.AppendUint64(bytes, math.Float64bits(number))
	}
	return s.put(append(bytes, d.texts...))
}

func flag(is bool) float64 {
	if is {
		return 1
	}
	return 0
}

// millis gives a time without limit as infinity.
func millis(time_ time.Duration) float64 {
	if time_ == engine.Forever {
		return never
	}
	return float64(time_) / float64(time.Millisecond)
}

// duration is the inverse of millis. A time that doesn't fit is [engine.Forever].
func duration(ms float64) time.Duration {
	if nanos := ms * float64(time.Millisecond); nanos < float64(engine.Forever) {
		return time.Duration(nanos)
	}
	return engine.Forever
}

func count(number int) float64 { return float64(number) }

func (s *session) putClient(options *engine.ClientOptions) int32 {
	var d description
	number(&d, options.ConnectTimeout, millis)
	number(&d, options.ResponseTimeout, millis)
	var accept *bool
	if options.AcceptInvalidCerts {
		accept = &options.AcceptInvalidCerts
	}
	number(&d, accept, flag)
	var url *string
	if options.URL != "" {
		url = &options.URL
	}
	d.text(url)
	variable := environment()
	d.text(&variable)
	d.text(options.Prefix)
	d.text(options.TLSServerName)
	d.text(options.TLSMinVersion)
	for _, pem := range []*string{options.TLSCA, options.TLSCert, options.TLSKey, nil, nil, nil} {
		d.text(pem)
	}
	return s.describe(&d)
}

func (s *session) putLock(lock *engine.Lock) int32 {
	var d description
	number(&d, lock.TTL, millis)
	number(&d, lock.Renew, flag)
	number(&d, lock.MaxHold, millis)
	number(&d, lock.MinReplicas, count)
	number(&d, lock.Shared, flag)
	number(&d, lock.Slots, count)
	number(&d, lock.Linger, millis)
	number(&d, lock.ConfirmRelease, flag)
	var keep *time.Duration
	if lock.Keep > 0 {
		keep = &lock.Keep
	}
	number(&d, keep, millis)
	d.text(&lock.Name)
	d.text(lock.Label)
	d.text(lock.Tick)
	d.text(lock.Group)
	return s.describe(&d)
}

// putFixedExpiry writes the input of the module's drop_in. The outage and the replaced holder keep their defaults.
func (s *session) putFixedExpiry(lock *engine.Lock) int32 {
	d := description{numbers: []float64{millis(*lock.Expiry), missing}}
	d.text(lock.Token)
	d.text(nil)
	return s.describe(&d)
}

func readInspection(text []byte) (engine.Inspection, error) {
	var seen struct {
		Holders []struct {
			ID             string  `json:"id"`
			Label          string  `json:"label"`
			Fence          uint64  `json:"fence"`
			TTL, Remaining float64 // ms
			Slot           int     `json:"slot"`
			Foreign        bool    `json:"foreign"`
		} `json:"holders"`
		Waiters int `json:"waiters"`
	}
	if err := json.Unmarshal(text, &seen); err != nil {
		return engine.Inspection{}, internal("what the module tells of a lock can't be read: " + err.Error())
	}
	inspection := engine.Inspection{Waiters: seen.Waiters}
	for _, h := range seen.Holders {
		inspection.Holders = append(inspection.Holders, engine.Holder{
			ID: h.ID, Label: h.Label, Fence: h.Fence, TTL: duration(h.TTL), Remaining: duration(h.Remaining),
			Slot: h.Slot, Foreign: h.Foreign,
		})
	}
	return inspection, nil
}

func writeLog(line told) {
	var said struct {
		Message string      `json:"message"`
		Fields  [][2]string `json:"fields"`
	}
	if json.Unmarshal(line.text, &said) != nil {
		return
	}
	fields := make([]any, 0, 2*len(said.Fields))
	for _, field := range said.Fields {
		fields = append(fields, field[0], engine.LogValue(field[0], field[1]))
	}
	engine.Log(int(line.detail), said.Message, fields...)
}
