package wasm

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"math"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// version is the version of the module's interface that this host implements.
const version = 7

// never is the wake-up time of a module that has no timer running.
var never = math.Inf(1)

// session is one client of an instance, with its connections.
type session struct {
	*instance
	// The client's number in the module.
	number int32
	// tls is the application's TLS configuration; nil if it gave none.
	tls *tls.Config
	// login is nil without a credentials function.
	login *engine.Login
	// moduleCalls counts the calls that may have changed the module's state. It grows only while the session is locked.
	moduleCalls atomic.Uint64

	// The instance's mutex guards the fields below.

	// calls holds the result channel of each pending call, by the call's number.
	calls    map[uint32]chan record
	lastCall uint32
	// lossCallbacks holds the callback of each watched lease, by the lease's number.
	lossCallbacks map[uint32]func(error)
	// setCallbacks holds the callback of each watched set, by the set's number.
	setCallbacks map[uint32]func(error)
	connections  map[uint32]*connection
	// input is reused for each description that is passed to the module.
	input        inputBuilder
	timer        *engine.Alarm
	timerAt      float64
	logVerbosity int32
	// Losses to report, connections to flush and records to log. They are handled after the session is unlocked:
	// cancelling a context calls its parent, which may belong to another lease and call the module.
	losses     []func()
	toWrite    []*connection
	logRecords []record
	// toWake lists other clients of the instance that have work to do. They are also woken after the unlock.
	toWake []*session
	// hasCompletedCalls is true if a call has completed since the session was locked.
	hasCompletedCalls bool
	// ended is true once a bug in the module has ended the session.
	ended bool
}

// record is a copy of one of the module's output records. bindings/wasm/README.md describes the fields of each kind.
type record struct {
	kind, detail, more uint32
	// numericValue is the record's field `number`. Its meaning depends on kind: for kindAcquired, it is the fence.
	numericValue float64
	text         []byte
	// waited is the time that the acquire spent in the queue, for kindAcquired.
	waited time.Duration
	err    error
}

// newSession creates a client in a new instance, or in the shared instance if the module reports a memory: URL.
func newSession(options *engine.ClientOptions) (*session, error) {
	own := newInstance()
	if is := own.module.Xversion(); is != version {
		return nil, internalError(fmt.Sprintf("the module speaks version %d of its interface, and this package %d", is, version))
	}
	s, isShared, err := own.addSession(options)
	if err == nil && isShared {
		if shared := sharedInstanceOr(own); shared != own {
			s.timer.Stop()
			s, _, err = shared.addSession(options)
		}
	}
	if err != nil {
		return nil, err
	}
	if isShared {
		runtime.AddCleanup(s, s.instance.forget, s.number)
	}
	s.registerForMeasurements()
	return s, nil
}

func (i *instance) addSession(options *engine.ClientOptions) (s *session, isShared bool, err error) {
	s = &session{
		instance:      i,
		tls:           options.TLSConfig,
		login:         options.Login,
		calls:         map[uint32]chan record{},
		lossCallbacks: map[uint32]func(error){},
		setCallbacks:  map[uint32]func(error){},
		connections:   map[uint32]*connection{},
		timerAt:       never,
		logVerbosity:  -1,
	}
	s.timer = engine.NewAlarm(s.wake)
	var result record
	var info struct {
		Number int32        `json:"number"`
		Shared bool         `json:"shared"`
		TLS    *tlsSettings `json:"tls"`
	}
	s.run(func(now float64) {
		result = s.readRecord(s.module.Xclient(s.putClient(options), now))
		if result.err == nil {
			if err := json.Unmarshal(result.text, &info); err != nil {
				panic(err)
			}
			s.number = info.Number
			i.sessions[uint32(s.number)] = s
		}
	})
	if s.hasEnded() {
		return nil, false, s.endedError()
	}
	if result.err != nil {
		s.timer.Stop()
		if refusal, isFailure := result.err.(*engine.Failure); isFailure {
			// No server was contacted yet, so Unsupported means a backend that only the C library has.
			refusal.NeedsNative = refusal.Code == engine.Unsupported
		}
		return nil, false, result.err
	}
	if err := checkTLS(info.TLS); err != nil {
		s.timer.Stop()
		return nil, false, err
	}
	return s, info.Shared, nil
}

// run locks the session, calls the module, and handles the module's output.
func (s *session) run(call func(now float64)) { s.runFromReader(nil, call) }

// runFromReader is run for the goroutine that reads the connection reader, which needs no interrupt. reader may be nil.
func (s *session) runFromReader(reader *connection, call func(now float64)) {
	s.mutex.Lock()
	if !s.ended {
		s.callModule(call)
	}
	if s.hasCompletedCalls {
		// A caller that is blocked reading a connection would not notice that its call has completed.
		for _, connection := range s.connections {
			if connection != reader {
				connection.interrupt()
			}
		}
	}
	s.hasCompletedCalls = false
	losses, toWrite, logRecords, toWake := s.losses, s.toWrite, s.logRecords, s.toWake
	s.losses, s.toWrite, s.logRecords, s.toWake = nil, nil, nil, nil
	s.mutex.Unlock()
	for _, report := range losses {
		report()
	}
	for _, connection := range toWrite {
		connection.flush()
	}
	for _, line := range logRecords {
		writeLog(line)
	}
	for _, other := range toWake {
		other.wake()
	}
}

// callModule calls the module and processes its records. The session must be locked.
func (s *session) callModule(call func(now float64)) {
	// Only a bug in the module can panic here.
	defer func() {
		if bug := recover(); bug != nil {
			s.end(bug)
		}
	}()
	s.moduleCalls.Add(1)
	s.module.Xselect(s.number)
	if verbosity := logVerbosity.Load(); verbosity != s.logVerbosity {
		s.logVerbosity = verbosity
		s.module.Xlog(verbosity)
	}
	call(s.now())
	s.handleOutput()
}

// query calls module functions that produce no output records. It returns fallback if a bug has ended the session.
func query[T any](s *session, fallback T, read func(now float64) T) (answer T) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.ended {
		return fallback
	}
	defer func() {
		if bug := recover(); bug != nil {
			s.end(bug)
			answer = fallback
		}
	}()
	s.module.Xselect(s.number)
	return read(s.now())
}

// pendingCall is a call of the module whose result arrives on done.
type pendingCall struct {
	number uint32
	done   chan record
	// soleConnection is the connection that the caller may read itself: set if there is only one, and no other call.
	soleConnection *connection
}

// call starts a call, and waits for its result or the end of ctx.
func (s *session) call(ctx context.Context, begin func(call uint32, now float64)) (record, error) {
	call := s.begin(begin)
	call.wait(ctx)
	select {
	case result := <-call.done:
		return result, result.err
	case <-ctx.Done():
		s.forget(call.number)
		return record{}, engine.CancelledByContext(engine.NoResponseMessage)
	}
}

// callOrGiveUp is like call, but also cancels the call in the module if ctx ends first.
func (s *session) callOrGiveUp(ctx context.Context, begin func(call uint32, now float64)) (record, error) {
	var number int32
	result, err := s.call(ctx, func(call uint32, now float64) {
		number = int32(call)
		begin(call, now)
	})
	if err != nil && ctx.Err() != nil {
		s.run(func(now float64) { s.module.Xgive_up(number, now) })
	}
	return result, err
}

// begin allocates a call number, and passes it to a function that starts the call in the module.
func (s *session) begin(begin func(call uint32, now float64)) pendingCall {
	call := pendingCall{done: make(chan record, 1)}
	s.run(func(now float64) {
		s.lastCall++
		if s.lastCall == 0 {
			s.lastCall = 1
		}
		call.number = s.lastCall
		s.calls[call.number] = call.done
		begin(call.number, now)
		if len(s.calls) == 1 && len(s.connections) == 1 {
			for _, connection := range s.connections {
				if connection.isOpen {
					call.soleConnection = connection
				}
			}
		}
		if call.soleConnection == nil {
			for _, connection := range s.connections {
				connection.resumeBackgroundReader()
			}
		}
	})
	if call.number == 0 {
		call.done <- record{err: s.endedError()}
	}
	return call
}

// forget unregisters a call, so that its result is dropped.
func (s *session) forget(number uint32) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	delete(s.calls, number)
}

// wake runs the module's timers. It first delivers the replies that have arrived, or the module would consider the server
// unresponsive, and drop the connection. In a busy program they can be seconds old: Go runs a timer's goroutine next, but
// a goroutine that the network wakes only after all others. So a renewal needs no goroutine but the timer's.
func (s *session) wake() {
	s.run(func(now float64) {
		for _, connection := range s.connections {
			connection.catchUp(now)
			// No caller reads the responses to what the timers send.
			connection.resumeBackgroundReader()
		}
		s.timerAt = never
		s.module.Xwake(now)
	})
}

func (s *session) hasEnded() bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.ended
}

// end shuts the session down after a panic in the module. Every pending call fails, and every lease is lost.
func (s *session) end(bug any) {
	s.ended = true
	s.moduleCalls.Add(1)
	if s.panic == "" {
		s.panic = fmt.Sprint(bug)
	}
	s.timer.Stop()
	for _, connection := range s.connections {
		connection.reset()
	}
	for number, done := range s.calls {
		delete(s.calls, number)
		done <- record{err: s.endedError()}
	}
	for _, callbacks := range []map[uint32]func(error){s.lossCallbacks, s.setCallbacks} {
		for _, onLoss := range callbacks {
			go onLoss(s.lostError())
		}
		clear(callbacks)
	}
}

// stop closes a session that was never handed to a caller, without waiting for the result.
func (s *session) stop() {
	s.begin(func(call uint32, now float64) { s.module.Xclose(int32(call), 0, now) })
	s.retire()
}

func (s *session) endedError() error {
	return internalError("the client came to an end: " + s.panic)
}

func (s *session) lostError() error {
	return &engine.Failure{
		Code: engine.Lost, Message: "the lease was lost, since its client came to an end by a bug in fencelock", Loss: 1,
	}
}

func internalError(what string) error {
	return &engine.Failure{Code: engine.Internal, Message: what + "; this is a bug in fencelock, please report it"}
}
