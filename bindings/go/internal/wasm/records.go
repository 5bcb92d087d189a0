package wasm

import (
	"encoding/binary"
	"encoding/json"
	"math"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// The kinds of the module's output records.
const (
	kindConnect = iota + 1
	kindClose
	kindWrite
	kindAcquired
	kindDone
	kindBusy
	kindFailed
	kindLost
	kindJSON
	kindLog
	kindStartTLS
	kindWake
	kindCredentials
	kindHolder
	kindMemberLost
)

// detailReset marks a close record whose connection must discard its unsent bytes.
const detailReset = 1

const recordSize = 32

func (s *session) readUint32(at uint32) uint32 { return binary.LittleEndian.Uint32((*s.memory)[at:]) }

func (s *session) readFloat64(at uint32) float64 {
	return math.Float64frombits(binary.LittleEndian.Uint64((*s.memory)[at:]))
}

// recordText returns the text of the record at this address. It is valid until the next call of the module.
func (s *session) recordText(at uint32) []byte {
	from := s.readUint32(at + 20)
	return (*s.memory)[from:][:s.readUint32(at+24)]
}

// readRecord copies the record at this address out of the module's memory.
func (s *session) readRecord(at int32) record {
	from := uint32(at)
	result := record{kind: s.readUint32(from + 8), detail: s.readUint32(from + 16), more: s.readUint32(from + 28), numericValue: s.readFloat64(from)}
	text := s.recordText(from)
	if result.kind == kindFailed {
		result.err = decodeFailure(&result, text)
	} else if len(text) > 0 {
		result.text = append([]byte(nil), text...)
	}
	return result
}

// decodeFailure decodes a failed record, whose text is the message followed by the lock's name.
func decodeFailure(result *record, text []byte) error {
	split := len(text) - int(result.numericValue)
	return &engine.Failure{
		Code:         int(result.detail),
		Message:      string(text[:split]),
		Lock:         string(text[split:]),
		Loss:         int(result.more >> 8),
		Retryable:    result.more&1 != 0,
		Ambiguous:    result.more&2 != 0,
		IsServerFull: result.more&128 != 0,
	}
}

// handleOutput processes the records that the module has produced since the last call, and sets the timer. The session
// must be locked.
func (s *session) handleOutput() {
	output := uint32(s.module.Xtake_records())
	wakeAt, from, count := s.readFloat64(output), s.readUint32(output+8), s.readUint32(output+12)
	end := from + count*recordSize
	for at := from; at < end; at += recordSize {
		kind, of := s.readUint32(at+8), s.readUint32(at+12)
		switch kind {
		case kindWrite:
			if connection := s.connections[of]; connection != nil {
				connection.enqueue(s.recordText(at))
				s.toWrite = append(s.toWrite, connection)
			}
		case kindConnect:
			s.connections[of] = s.dial(of, s.recordText(at))
		case kindStartTLS:
			if connection := s.connections[of]; connection != nil {
				s.connections[of] = connection.startTLS(s.recordText(at))
			}
		case kindWake:
			if other := s.sessions[of]; other != nil {
				s.toWake = append(s.toWake, other)
			}
		case kindCredentials:
			go s.supplyCredentials(of)
		case kindClose:
			if connection := s.connections[of]; connection != nil {
				delete(s.connections, of)
				if s.readUint32(at+16) == detailReset {
					connection.reset()
				} else {
					connection.close()
				}
			}
		case kindLost:
			if onLoss := s.lossCallbacks[of]; onLoss != nil {
				delete(s.lossCallbacks, of)
				loss := s.readRecord(s.module.Xcheck(int32(of), s.now()))
				s.losses = append(s.losses, func() { onLoss(loss.err) })
			}
		case kindMemberLost:
			if onLoss := s.setCallbacks[of]; onLoss != nil {
				delete(s.setCallbacks, of)
				loss := s.readRecord(s.module.Xcheck_set(int32(of), s.now()))
				s.losses = append(s.losses, func() { onLoss(loss.err) })
			}
		case kindLog:
			s.logRecords = append(s.logRecords, s.readRecord(int32(at)))
		case kindHolder:
			// This record was read with the failed record before it.
		default:
			if done := s.calls[of]; done != nil {
				delete(s.calls, of)
				result := s.readRecord(int32(at))
				if kind == kindAcquired {
					result.waited = s.waited(int32(result.detail))
				}
				if next := at + recordSize; next < end && s.readUint32(next+8) == kindHolder {
					result.err.(*engine.Failure).Holder = readHolder(s.recordText(next))
				}
				done <- result
				s.hasCompletedCalls = true
			} else if kind == kindAcquired {
				// The caller has stopped waiting, so nothing refers to this lease.
				s.module.Xdiscard(int32(s.readUint32(at+16)), s.now())
			}
		}
	}
	if wakeAt < s.timerAt {
		s.timerAt = wakeAt
		s.timer.Reset(time.Duration(max(0, wakeAt-s.now()) * float64(time.Millisecond)))
	}
}

// writeInput copies bytes into the module's input buffer, and returns their length.
func (s *session) writeInput(bytes []byte) int32 {
	at := uint32(s.module.Xbuffer(int32(len(bytes))))
	copy((*s.memory)[at:], bytes)
	return int32(len(bytes))
}

// inputBuilder builds the module's input format: an array of numbers, followed by the texts whose lengths are among them.
type inputBuilder struct {
	numbers []float64
	texts   []byte
}

// newInput returns the session's builder, emptied. The session must be locked.
func (s *session) newInput() *inputBuilder {
	s.input.numbers, s.input.texts = s.input.numbers[:0], s.input.texts[:0]
	return &s.input
}

var missing = math.NaN()

func addNumber[T any](d *inputBuilder, option *T, as func(T) float64) {
	value := missing
	if option != nil {
		value = as(*option)
	}
	d.numbers = append(d.numbers, value)
}

func (d *inputBuilder) addText(option *string) {
	if option == nil {
		d.numbers = append(d.numbers, missing)
		return
	}
	d.numbers = append(d.numbers, float64(len(*option)))
	d.texts = append(d.texts, *option...)
}

func (s *session) writeBuiltInput(d *inputBuilder) int32 {
	length := int32(8*len(d.numbers) + len(d.texts))
	buffer := s.bytes(s.module.Xbuffer(length), length)
	for i, number := range d.numbers {
		binary.LittleEndian.PutUint64(buffer[8*i:], math.Float64bits(number))
	}
	copy(buffer[8*len(d.numbers):], d.texts)
	return length
}

func boolToFloat(is bool) float64 {
	if is {
		return 1
	}
	return 0
}

// millis converts a duration to ms, and [engine.Forever] to infinity.
func millis(d time.Duration) float64 {
	if d == engine.Forever {
		return never
	}
	return float64(d) / float64(time.Millisecond)
}

// duration is the inverse of millis. A time that doesn't fit is [engine.Forever].
func duration(ms float64) time.Duration {
	if nanos := ms * float64(time.Millisecond); nanos < float64(engine.Forever) {
		return time.Duration(nanos)
	}
	return engine.Forever
}

func (s *session) putClient(options *engine.ClientOptions) int32 {
	var d inputBuilder
	addNumber(&d, options.ConnectTimeout, millis)
	addNumber(&d, options.ResponseTimeout, millis)
	var accept *bool
	if options.AcceptInvalidCerts {
		accept = &options.AcceptInvalidCerts
	}
	addNumber(&d, accept, boolToFloat)
	var url *string
	if options.URL != "" {
		url = &options.URL
	}
	d.addText(url)
	variable := urlFromEnvironment()
	d.addText(&variable)
	d.addText(options.Prefix)
	d.addText(options.TLSServerName)
	d.addText(options.TLSMinVersion)
	for _, pem := range []*string{options.TLSCA, options.TLSCert, options.TLSKey, nil, nil, nil} {
		d.addText(pem)
	}
	d.numbers = append(d.numbers, boolToFloat(options.Login != nil))
	addNumber(&d, options.RecoveryPause, millis)
	d.numbers = append(d.numbers, boolToFloat(options.AcceptUnsafeServer))
	return s.writeBuiltInput(&d)
}

// putLock writes the input of the module's export lock_with.
func (s *session) putLock(lock *engine.Lock) int32 {
	d := s.newInput()
	d.addText(&lock.Name)
	d.addText(lock.Tick)
	var keep *time.Duration
	if lock.Keep > 0 {
		keep = &lock.Keep
	}
	addNumber(d, keep, millis)
	for _, option := range lock.Options {
		d.addText(&option.Name)
		d.numbers = append(d.numbers, option.Number)
		if option.IsText {
			d.addText(&option.Text)
		} else {
			d.addText(nil)
		}
	}
	return s.writeBuiltInput(d)
}

// holderJSON is a holder as the module describes it.
type holderJSON struct {
	ID             string  `json:"id"`
	Label          string  `json:"label"`
	Fence          uint64  `json:"fence"`
	TTL, Remaining float64 // ms
	Slot           int     `json:"slot"`
	Foreign        bool    `json:"foreign"`
}

func (h holderJSON) toHolder() engine.Holder {
	return engine.Holder{
		ID: h.ID, Label: h.Label, Fence: h.Fence, TTL: duration(h.TTL), Remaining: duration(h.Remaining),
		Slot: h.Slot, Foreign: h.Foreign,
	}
}

// readHolder decodes the text of a holder record. It returns nil for a malformed one, so that the timeout is still reported.
func readHolder(text []byte) *engine.Holder {
	var described holderJSON
	if json.Unmarshal(text, &described) != nil {
		return nil
	}
	holder := described.toHolder()
	return &holder
}

func readInspection(text []byte) (engine.Inspection, error) {
	var seen struct {
		Name    string       `json:"name"`
		Holders []holderJSON `json:"holders"`
		Waiters int          `json:"waiters"`
	}
	if err := json.Unmarshal(text, &seen); err != nil {
		return engine.Inspection{}, internalError("what the module tells of a lock can't be read: " + err.Error())
	}
	inspection := engine.Inspection{Name: seen.Name, Waiters: seen.Waiters}
	for _, h := range seen.Holders {
		inspection.Holders = append(inspection.Holders, h.toHolder())
	}
	return inspection, nil
}

func readInspections(text []byte) (locks []engine.Inspection, err error) {
	var each []json.RawMessage
	if err := json.Unmarshal(text, &each); err != nil {
		return nil, internalError("the module's list of locks can't be read: " + err.Error())
	}
	locks = make([]engine.Inspection, len(each))
	for i := range each {
		if locks[i], err = readInspection(each[i]); err != nil {
			return nil, err
		}
	}
	return locks, nil
}

func writeLog(line record) {
	var result struct {
		Message string      `json:"message"`
		Fields  [][2]string `json:"fields"`
	}
	if json.Unmarshal(line.text, &result) != nil {
		return
	}
	fields := make([]any, 0, 2*len(result.Fields))
	for _, field := range result.Fields {
		fields = append(fields, field[0], engine.LogValue(field[0], field[1]))
	}
	engine.Log(int(line.detail), result.Message, fields...)
}
