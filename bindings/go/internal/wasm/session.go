package wasm

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/module"
)

// version is that of the module's interface for which this host is written.
const version = 3

// never is the wake-up time of a module that waits for nothing.
var never = math.Inf(1)

// session is one running module: a client, with its connections.
type session struct {
	// The program's own settings for TLS; nil if it gave none.
	tls *tls.Config
	// Counts the calls that may have changed the module. It grows only while the session is locked.
	turns atomic.Uint64
	// One goroutine calls the module at a time. The fields below belong to it.
	mutex  sync.Mutex
	module *module.Module
	memory *[]byte
	// What waits for the end of a call, by the call's number.
	calls map[uint32]chan told
	last  uint32
	// What hears of the loss of a lease.
	watched     map[uint32]func(error)
	connections map[uint32]*connection
	// Plain locks that the module knows.
	locks   map[string]uint32
	clock   clock
	timer   *engine.Alarm
	timerAt float64
	logRank int32
	// Losses to report, connections with something to write, and lines for the log: done when the module is not locked
	// any more. Cancelling a context calls its parent, which may be that of another lease, and may call the module.
	losses  []func()
	toWrite []*connection
	lines   []told
	// Whether calls have ended since the module was locked.
	hasAnswered bool
	// What the bug said that has ended the module.
	panic string
	ended bool
}

// told is what the module says of a call.
type told struct {
	kind, detail, more uint32
	number             float64
	text               []byte
	// How long the caller of a lease was in the queue.
	waited time.Duration
	err    error
}

func newSession(options *engine.ClientOptions) (*session, error) {
	s := &session{
		tls:         options.TLSConfig,
		calls:       map[uint32]chan told{},
		watched:     map[uint32]func(error){},
		connections: map[uint32]*connection{},
		locks:       map[string]uint32{},
		clock:       newClock(),
		timerAt:     never,
		logRank:     -1,
	}
	s.module = module.New(s)
	s.memory = s.module.Xmemory().Slice()
	if is := s.module.Xversion(); is != version {
		return nil, internal(fmt.Sprintf("the module speaks version %d of its interface, and this package %d", is, version))
	}
	s.timer = engine.NewAlarm(s.wake)
	var made told
	s.run(func(now float64) {
		made = s.record(s.module.Xclient(s.putClient(options), now))
	})
	if s.ended {
		return nil, s.over()
	}
	if made.err != nil {
		s.timer.Stop()
		if refusal, isOurs := made.err.(*engine.Failure); isOurs {
			// No server was contacted yet, so only the backend can be unsupported.
			refusal.NeedsNative = refusal.Code == engine.Unsupported
		}
		return nil, made.err
	}
	s.enrol()
	return s, nil
}

// run calls the module, and does what follows from that.
func (s *session) run(call func(now float64)) { s.runBy(nil, call) }

// runBy is run for the goroutine that reads this connection.
func (s *session) runBy(reader *connection, call func(now float64)) {
	s.mutex.Lock()
	if !s.ended {
		s.turn(call)
	}
	if s.hasAnswered {
		// A caller that reads would not see that its call has ended.
		for _, connection := range s.connections {
			if connection != reader {
				connection.interrupt()
			}
		}
	}
	s.hasAnswered = false
	losses, toWrite, lines := s.losses, s.toWrite, s.lines
	s.losses, s.toWrite, s.lines = nil, nil, nil
	s.mutex.Unlock()
	for _, report := range losses {
		report()
	}
	for _, connection := range toWrite {
		connection.flush()
	}
	for _, line := range lines {
		writeLog(line)
	}
}

// turn is the part of run for which the module is locked.
func (s *session) turn(call func(now float64)) {
	// Only a bug in the module gets here.
	defer func() {
		if bug := recover(); bug != nil {
			s.end(bug)
		}
	}()
	s.turns.Add(1)
	if rank := logRank.Load(); rank != s.logRank {
		s.logRank = rank
		s.module.Xlog(rank)
	}
	call(s.now())
	s.carryOut()
}

// look asks the module something that changes nothing outside of it.
func look[T any](s *session, otherwise T, ask func(now float64) T) (answer T) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.ended {
		return otherwise
	}
	defer func() {
		if bug := recover(); bug != nil {
			s.end(bug)
			answer = otherwise
		}
	}()
	return ask(s.now())
}

// pending is a call that has not ended.
type pending struct {
	number uint32
	done   chan told
	// The only connection, if nobody else waits for anything.
	alone *connection
}

// call begins a call, and waits for its end.
func (s *session) call(ctx context.Context, begin func(call uint32, now float64)) (told, error) {
	call := s.begin(begin)
	call.wait(ctx)
	select {
	case told := <-call.done:
		return told, told.err
	case <-ctx.Done():
		s.forget(call.number)
		return told{}, engine.GaveUp(engine.Unanswered)
	}
}

// begin begins a call.
func (s *session) begin(begin func(call uint32, now float64)) pending {
	call := pending{done: make(chan told, 1)}
	s.run(func(now float64) {
		s.last++
		if s.last == 0 {
			s.last = 1
		}
		call.number = s.last
		s.calls[call.number] = call.done
		begin(call.number, now)
		if len(s.calls) == 1 && len(s.connections) == 1 {
			for _, connection := range s.connections {
				if connection.isOpen {
					call.alone = connection
				}
			}
		}
		if call.alone == nil {
			for _, connection := range s.connections {
				connection.haveRead()
			}
		}
	})
	if call.number == 0 {
		call.done <- told{err: s.over()}
	}
	return call
}

// forget drops a call.
func (s *session) forget(number uint32) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	delete(s.calls, number)
}

// wake runs the module's timers. It first passes on the replies that have arrived, or the module would take the server
// for silent, and drop the connection. In a busy program they can be seconds old: Go runs a timer's goroutine next, but
// a goroutine that the network wakes only after all others. So a renewal needs no goroutine but the timer's.
func (s *session) wake() {
	s.run(func(now float64) {
		for _, connection := range s.connections {
			connection.catchUp(now)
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

// end is called after a bug: no call comes back, and every lease is lost.
func (s *session) end(bug any) {
	s.ended = true
	s.turns.Add(1)
	if s.panic == "" {
		s.panic = fmt.Sprint(bug)
	}
	s.timer.Stop()
	for _, connection := range s.connections {
		connection.close()
	}
	for number, done := range s.calls {
		delete(s.calls, number)
		done <- told{err: s.over()}
	}
	for lease, lost := range s.watched {
		delete(s.watched, lease)
		go lost(s.lost())
	}
}

// stop ends a client that nobody has.
func (s *session) stop() {
	s.begin(func(call uint32, now float64) { s.module.Xclose(int32(call), 0, now) })
	s.retire()
}

func (s *session) over() error {
	return internal("the client came to an end: " + s.panic)
}

func (s *session) lost() error {
	return &engine.Failure{
		Code: engine.Lost, Message: "the lease was lost, since its client came to an end by a bug in fencelock", Loss: 1,
	}
}

func internal(what string) error {
	return &engine.Failure{Code: engine.Internal, Message: what + "; this is a bug in fencelock, please report it"}
}

// What the module asks for.

// Xrandom fills memory with bytes that nobody can guess.
func (s *session) Xrandom(to, count int32) {
	if _, err := rand.Read((*s.memory)[uint32(to):][:count]); err != nil {
		panic(err)
	}
}

// Xread reads the first bytes of a file, or says why it can't.
func (s *session) Xread(path, length, to, room int32) int32 {
	memory := *s.memory
	into := memory[uint32(to):][:room]
	file, err := os.Open(string(memory[uint32(path):][:length]))
	if err == nil {
		defer file.Close()
		count := 0
		for count < len(into) {
			read, failed := file.Read(into[count:])
			count += read
			if read == 0 || failed != nil {
				break
			}
		}
		return int32(count)
	}
	var failed *os.PathError
	if errors.As(err, &failed) {
		err = failed.Err
	}
	return -1 - int32(copy(into, err.Error()))
}

// Xpanicked hears of a bug, before the call comes to its end.
func (s *session) Xpanicked(text, length int32) {
	s.panic = string((*s.memory)[uint32(text):][:length])
}
