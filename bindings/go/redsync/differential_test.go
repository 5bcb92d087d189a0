package redsync_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/fencelock/fencelock/bindings/go/redsync"
	original "github.com/go-redsync/redsync/v4"
)

const (
	seeds, stepsPerSeed = 24, 80
	// tolerance allows for the time between the two libraries' steps. It is far below the gaps between the expiries, and
	// below the drift of the shortest.
	tolerance = testredis.HangLimit
)

var expiries = []time.Duration{3 * time.Hour, 9 * time.Hour, 25 * time.Hour, 400 * 24 * time.Hour}

// fullMutex has all calls that a step can make.
type fullMutex interface {
	mutex
	TryLockContext(context.Context) error
	UnlockContext(context.Context) (bool, error)
	ExtendContext(context.Context) (bool, error)
	ValidContext(context.Context) (bool, error)
}

// settings are the options of a mutex, for either library.
type settings struct {
	expiry        time.Duration
	drift         float64
	tries         int
	choosesValue  bool
	locksOnExtend bool
}

func randomSettings(random *rand.Rand) settings {
	chooses := random.IntN(2) == 0
	return settings{
		expiry: expiries[random.IntN(len(expiries))], drift: []float64{0.01, 0.2}[random.IntN(2)], tries: random.IntN(4),
		// WithSetNXOnExtend is only compared with chosen values, as the drop-in replaces a generated value and redsync doesn't.
		choosesValue: chooses, locksOnExtend: chooses && random.IntN(2) == 0,
	}
}

// subject is one of the two compared libraries, with its own key and mutexes.
type subject struct {
	fixture
	key     string
	isOurs  bool
	mutexes [3]fullMutex
	values  int
	// waiterUntil is the Until of the latest mutex that has waited.
	waiterUntil time.Time
}

func (w *subject) nextValue() (string, error) {
	w.values++
	return fmt.Sprint("chosen ", w.values), nil
}

func (w *subject) newMutex(with settings, value string) fullMutex {
	const delay = 2 * time.Millisecond
	if with.locksOnExtend {
		value, _ = w.nextValue()
	}
	ours := []redsync.Option{
		redsync.WithExpiry(with.expiry), redsync.WithDriftFactor(with.drift), redsync.WithTries(with.tries),
		redsync.WithRetryDelay(delay), redsync.WithValue(value),
	}
	theirs := []original.Option{
		original.WithExpiry(with.expiry), original.WithDriftFactor(with.drift), original.WithTries(with.tries),
		original.WithRetryDelay(delay), original.WithValue(value),
	}
	if with.choosesValue {
		ours, theirs = append(ours, redsync.WithGenValueFunc(w.nextValue)), append(theirs, original.WithGenValueFunc(w.nextValue))
	}
	if with.locksOnExtend {
		ours, theirs = append(ours, redsync.WithSetNXOnExtend()), append(theirs, original.WithSetNXOnExtend())
	}
	if w.isOurs {
		return w.ours.NewMutex(w.key, ours...)
	}
	return w.theirs.NewMutex(w.key, theirs...)
}

// step is one action, with random arguments that it may use.
type step struct {
	action       string
	mutex, other int
	with         settings
}

// actions lists the possible steps. An action that appears twice is twice as likely.
var actions = strings.Fields(`lock lock try try unlock unlock extend extend extend valid new inherit wait
	cancelled-lock cancelled-try cancelled-unlock cancelled-extend cancelled-valid
	pause-until-expiry delete overwrite pexpire persist redsync-try redsync-extend redsync-unlock`)

// run carries out a step, and returns its result.
func (w *subject) run(t *testing.T, s step) string {
	ctx, m := t.Context(), w.mutexes[s.mutex]
	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	// A program that still uses redsync, and has the key's value.
	old := w.theirs.NewMutex(w.key, original.WithExpiry(s.with.expiry), original.WithValue(w.rdb.Get(ctx, w.key).Val()))
	switch s.action {
	case "lock":
		return errorKind(m.Lock())
	case "try":
		return errorKind(m.TryLock())
	case "unlock":
		return resultKind(m.Unlock())
	case "extend":
		return resultKind(m.Extend())
	case "valid":
		return resultKind(m.Valid())
	case "new":
		w.mutexes[s.mutex] = w.newMutex(s.with, "")
	case "inherit":
		w.mutexes[s.mutex] = w.newMutex(s.with, w.mutexes[s.other].Value())
	case "wait":
		return w.waitForExpiry(t, s)
	case "cancelled-lock":
		return errorKind(m.LockContext(cancelled))
	case "cancelled-try":
		return errorKind(m.TryLockContext(cancelled))
	case "cancelled-unlock":
		return resultKind(m.UnlockContext(cancelled))
	case "cancelled-extend":
		return resultKind(m.ExtendContext(cancelled))
	case "cancelled-valid":
		return resultKind(m.ValidContext(cancelled))
	case "pause-until-expiry":
		must(t, w.rdb.PExpire(ctx, w.key, 5*time.Millisecond).Err())
		w.awaitExpiry(t, w.key)
	case "delete":
		must(t, w.rdb.Del(ctx, w.key).Err())
	case "overwrite":
		value, _ := w.nextValue()
		must(t, w.rdb.Set(ctx, w.key, value, s.with.expiry).Err())
	case "pexpire":
		must(t, w.rdb.PExpire(ctx, w.key, s.with.expiry).Err())
	case "persist":
		must(t, w.rdb.Persist(ctx, w.key).Err())
	case "redsync-try":
		return errorKind(old.TryLock())
	case "redsync-extend":
		return resultKind(old.Extend())
	case "redsync-unlock":
		return resultKind(old.Unlock())
	default:
		t.Fatal("unknown action", s.action)
	}
	return ""
}

// waitForExpiry makes the key expire in 20 ms, and acquires it with a mutex that tries 100,000 times. It then replaces the
// step's mutex with one that has the step's options and the acquired value.
func (w *subject) waitForExpiry(t *testing.T, s step) string {
	longWait := s.with
	longWait.tries = 100_000
	waiter := w.newMutex(longWait, "")
	must(t, w.rdb.PExpire(t.Context(), w.key, 20*time.Millisecond).Err())
	err := waiter.Lock()
	w.mutexes[s.mutex] = w.newMutex(s.with, waiter.Value())
	w.waiterUntil = waiter.Until()
	return errorKind(err)
}

// observe returns the state that must be equal for both libraries, and the times that must be close.
func (w *subject) observe(t *testing.T) (state string, times []time.Duration) {
	value, left := w.rdb.Get(t.Context(), w.key).Val(), w.rdb.PTTL(t.Context(), w.key).Val()
	// PTTL is -1 without an expiry, and -2 without a key.
	state, times = fmt.Sprint("key ", int(min(left, 0))), []time.Duration{left, max(time.Until(w.waiterUntil), 0)}
	if strings.HasPrefix(value, "chosen") {
		state += ", " + value
	}
	for i, m := range w.mutexes {
		state += fmt.Sprintf("; mutex %d: value %t, holds %t", i, m.Value() != "", value != "" && m.Value() == value)
		times = append(times, max(time.Until(m.Until()), 0))
	}
	return state, times
}

func TestRandomSequencesGiveTheSameResultsAsRedsync(t *testing.T) {
	t.Parallel()
	s := start(t)
	first, err := strconv.ParseUint(cmp.Or(os.Getenv("FENCELOCK_SEED"), "1"), 10, 64)
	must(t, err)
	for offset := range uint64(seeds) {
		seed := first + offset
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			compareSequence(t, s, seed)
		})
	}
}

func compareSequence(t *testing.T, s fixture, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	ours, theirs := &subject{fixture: s, key: fmt.Sprint("ours ", seed), isOurs: true}, &subject{fixture: s, key: fmt.Sprint("theirs ", seed)}
	for i := range ours.mutexes {
		with := randomSettings(random)
		ours.mutexes[i], theirs.mutexes[i] = ours.newMutex(with, ""), theirs.newMutex(with, "")
		t.Logf("mutex %d: %+v", i, with)
	}
	for range stepsPerSeed {
		next := step{actions[random.IntN(len(actions))], random.IntN(3), random.IntN(3), randomSettings(random)}
		got, want := ours.run(t, next), theirs.run(t, next)
		t.Logf("%+v: %s", next, want)
		gotState, gotTimes := ours.observe(t)
		wantState, wantTimes := theirs.observe(t)
		if got != want || gotState != wantState {
			t.Fatalf("the drop-in: %s; %s\nredsync: %s; %s", got, gotState, want, wantState)
		}
		for i := range gotTimes {
			if (gotTimes[i] - wantTimes[i]).Abs() > tolerance {
				t.Fatalf("the key's expiry, and the Until of the waiter and of each mutex: the drop-in has %v, and redsync %v", gotTimes, wantTimes)
			}
		}
	}
}
