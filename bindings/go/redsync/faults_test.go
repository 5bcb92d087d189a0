package redsync_test

import (
	"context"
	"errors"
	"io"
	"net"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/fencelock/fencelock/bindings/go/redsync"
	"github.com/fencelock/fencelock/bindings/go/redsync/redis/goredis/v9"
	original "github.com/go-redsync/redsync/v4"
	"github.com/redis/go-redis/v9"
)

// proxy is a TCP proxy that can delay, block or drop the server's responses.
type proxy struct {
	address string
	delay   atomic.Int64
	// While isCut is true, responses are dropped.
	isCut atomic.Bool
	// While held is locked, responses are blocked.
	held sync.RWMutex
}

func startProxy(t *testing.T, server *testredis.Server) *proxy {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	l := &proxy{address: listener.Addr().String()}
	go func() {
		for near, err := listener.Accept(); err == nil; near, err = listener.Accept() {
			go l.serve(near, server.Address)
		}
	}()
	return l
}

func (l *proxy) serve(near net.Conn, address string) {
	defer near.Close()
	far, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	go func() { _, _ = io.Copy(far, near); far.Close() }()
	resultKind := make([]byte, 1<<16)
	for length, err := far.Read(resultKind); err == nil; length, err = far.Read(resultKind) {
		time.Sleep(time.Duration(l.delay.Load()))
		l.held.RLock()
		if !l.isCut.Load() {
			_, _ = near.Write(resultKind[:length])
		}
		l.held.RUnlock()
	}
}

func connect(t *testing.T, address string) (*fencelock.Client, *redsync.Redsync) {
	return connectTo(t, "redis://"+address+"/1")
}

func connectTo(t *testing.T, url string) (*fencelock.Client, *redsync.Redsync) {
	client, err := fencelock.Connect(t.Context(), url, fencelock.ConnectTimeout(testredis.HangLimit), fencelock.ResponseTimeout(testredis.HangLimit))
	must(t, err)
	t.Cleanup(func() { client.Close() })
	return client, redsync.New(redsync.NewPool(client))
}

func TestAShortWaitDoesNotCutASlowAnswerShort(t *testing.T) {
	t.Parallel()
	far := startProxy(t, start(t).server)
	_, rs := connect(t, far.address)
	far.delay.Store(int64(200 * time.Millisecond))
	lock := func(wait time.Duration) string {
		return errorKind(rs.NewMutex("a", redsync.WithExpiry(time.Hour), redsync.WithTries(2), redsync.WithRetryDelay(wait)).Lock())
	}
	// The last wait leaves less than a round trip for the queue.
	expectResults(t, []string{lock(20 * time.Millisecond), lock(20 * time.Millisecond), lock(250 * time.Millisecond)}, "nil taken taken")
}

func TestAWaiterGetsALongExpiryOnlyAfterItHasSeenItsGrant(t *testing.T) {
	t.Parallel()
	s := start(t)
	far := startProxy(t, s.server)
	direct, near := connect(t, s.server.Address)
	for name, address := range map[string]string{"awake": s.server.Address, "cut off": far.address} {
		_, rs := connect(t, address)
		holder, done := near.NewMutex(name, redsync.WithExpiry(time.Hour)), make(chan error, 1)
		waiter := rs.NewMutex(name, redsync.WithExpiry(time.Hour), redsync.WithRetryDelay(time.Minute))
		must(t, holder.Lock())
		go func() { done <- waiter.LockContext(t.Context()) }()
		testredis.Eventually(t, "a waiter", func() bool {
			seen, _ := direct.Inspect(t.Context(), name)
			return seen.Waiters == 1
		})
		far.isCut.Store(name == "cut off")
		expectResults(t, []string{resultKind(holder.Unlock())}, "nil")
		if name == "awake" {
			must(t, <-done)
			if left, valid := s.rdb.PTTL(t.Context(), name).Val(), time.Until(waiter.Until()); valid < 58*time.Minute || valid > left {
				t.Error(name, left, valid)
			}
		} else if left := s.rdb.PTTL(t.Context(), name).Val(); left > 10*time.Second {
			t.Error(name, left)
		}
		far.isCut.Store(false)
	}
}

// The test is not parallel, as it measures the heap of the process.
func TestAMutexThatIsNeverUnlockedLeavesLittleMemory(t *testing.T) {
	const count = 3000
	_, rs := connect(t, start(t).server.Address)
	objects := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapObjects)
	}
	before := objects()
	for i := range count {
		must(t, rs.NewMutex(strconv.Itoa(i), redsync.WithExpiry(time.Hour)).Lock())
	}
	testredis.Eventually(t, "no object is left of each mutex", func() bool { return objects()-before < count/2 })
	runtime.KeepAlive(rs)
}

func TestCallsOutlastARestartOfTheServer(t *testing.T) {
	t.Parallel()
	server := testredis.Start(t, "appendonly yes", "appendfsync always")
	_, rs := connect(t, server.Address)
	newMutex := func(name string) *redsync.Mutex {
		return rs.NewMutex(name, redsync.WithExpiry(time.Hour), redsync.WithRetryDelay(time.Second))
	}
	released, extended, answers := newMutex("a"), newMutex("b"), make(chan string)
	must(t, errors.Join(released.Lock(), extended.Lock()))
	server.Stop()
	go func() { answers <- resultKind(released.Unlock()) }()
	go func() { answers <- resultKind(extended.Extend()) }()
	go func() { answers <- errorKind(newMutex("c").Lock()) }()
	time.Sleep(300 * time.Millisecond)
	server.Resume()
	expectResults(t, []string{<-answers, <-answers, <-answers, errorKind(newMutex("a").Lock())}, "nil nil nil nil")
}

func TestASilentServerIsNotReportedAsACancellation(t *testing.T) {
	t.Parallel()
	far := startProxy(t, start(t).server)
	_, rs := connect(t, far.address)
	far.isCut.Store(true)
	err := rs.NewMutex("a", redsync.WithExpiry(time.Second)).TryLock()
	if errorKind(err) != "redis" || !errors.Is(err, context.DeadlineExceeded) ||
		!strings.Contains(err.Error(), "did not answer") || !strings.Contains(err.Error(), "WithTimeoutFactor") {
		t.Fatal(err)
	}
}

func TestTheFirstPauseOfAServerFailsNoTry(t *testing.T) {
	t.Parallel()
	s := start(t)
	// A lazy client meets the pause of 1.1 s in its try, which gets 1 s.
	client, err := fencelock.Connect(t.Context(), s.server.URL(), fencelock.Lazy())
	must(t, err)
	defer client.Close()
	must(t, s.rdb.ScriptFlush(t.Context()).Err())
	began := time.Now()
	must(t, redsync.New(redsync.NewPool(client)).NewMutex("a", redsync.WithExpiry(20*time.Second)).TryLock())
	if time.Since(began) < time.Second {
		t.Fatal("there was no pause")
	}
}

func TestAWaiterWhoseOfferExpiresKeepsWaiting(t *testing.T) {
	t.Parallel()
	s := start(t)
	far := startProxy(t, s.server)
	direct, near := connect(t, s.server.Address)
	_, rs := connect(t, far.address)
	holder, done := near.NewMutex("a", redsync.WithExpiry(time.Hour)), make(chan error, 1)
	waiter := rs.NewMutex("a", redsync.WithExpiry(time.Hour), redsync.WithRetryDelay(time.Minute))
	hasWaiter := func() bool {
		seen, _ := direct.Inspect(t.Context(), "a")
		return seen.Waiters == 1
	}
	must(t, holder.Lock())
	go func() { done <- waiter.LockContext(t.Context()) }()
	testredis.Eventually(t, "a waiter", hasWaiter)

	// The offer expires, and another client takes the lock, before the waiter receives the offer.
	far.held.Lock()
	expectResults(t, []string{resultKind(holder.Unlock())}, "nil")
	must(t, s.rdb.Set(t.Context(), "a", "another", time.Hour).Err())
	far.held.Unlock()
	testredis.Eventually(t, "the waiter is back in the queue", func() bool { return len(done) > 0 || hasWaiter() })
	if len(done) > 0 {
		t.Fatal("the wait has ended with:", <-done)
	}
	expectResults(t, []string{resultKind(near.NewMutex("a", redsync.WithExpiry(time.Hour), redsync.WithValue("another")).Unlock()), errorKind(<-done)}, "nil nil")
	if left := s.rdb.PTTL(t.Context(), "a").Val(); left < 59*time.Minute {
		t.Error("the lock expires in", left)
	}
}

func TestTheFileBackendSupportsPlainMutexesAndRefusesRedisOnlyOptions(t *testing.T) {
	t.Parallel()
	client, err := fencelock.Connect(t.Context(), "file:"+t.TempDir()+"/locks")
	if errors.Is(err, fencelock.ErrUnsupported) {
		// Only the native library keeps locks in a file.
		return
	}
	must(t, err)
	defer client.Close()
	rs := redsync.New(redsync.NewPool(client))
	holder, other := rs.NewMutex("a", redsync.WithExpiry(time.Hour)), rs.NewMutex("a", redsync.WithExpiry(time.Hour))
	expectResults(t, []string{errorKind(holder.Lock()), errorKind(other.TryLock()), resultKind(holder.Extend()), resultKind(holder.Valid())}, "nil taken nil nil")
	expectResults(t, []string{resultKind(other.Unlock()), resultKind(holder.Unlock()), resultKind(holder.Unlock())}, "taken nil expired")
	for _, option := range []redsync.Option{
		redsync.WithExpiry(25 * time.Hour), redsync.WithGenValueFunc(func() (string, error) { return "mine", nil }),
	} {
		if err := rs.NewMutex("a", option).Lock(); !errors.Is(err, fencelock.ErrUnsupported) {
			t.Error(err)
		}
	}
}

func TestZooKeeperIsRefusedBeforeAnythingIsLocked(t *testing.T) {
	t.Parallel()
	client, err := fencelock.Connect(t.Context(), "zookeeper://"+start(t).server.Address+"/locks", fencelock.Lazy())
	if errors.Is(err, fencelock.ErrUnsupported) {
		// Without the native library, no client of ZooKeeper exists.
		return
	}
	must(t, err)
	defer client.Close()
	if err := redsync.New(redsync.NewPool(client)).NewMutex("a").TryLock(); !errors.Is(err, fencelock.ErrInvalidArgument) {
		t.Fatal(err)
	}
}

func TestAFullServerCausesTheErrorOfGoRedisWhichIsAlsoOurs(t *testing.T) {
	t.Parallel()
	rdb := redis.NewClient(&redis.Options{Addr: testredis.Start(t, "maxmemory 1").Address})
	defer rdb.Close()
	pool := goredis.NewPool(rdb)
	theirs := original.New(pool).NewMutex("a", original.WithExpiry(time.Hour), original.WithTries(2))
	ours := redsync.New(pool).NewMutex("a", redsync.WithExpiry(time.Hour), redsync.WithTries(2))
	for i, err := range []error{theirs.TryLock(), theirs.Lock(), ours.TryLock(), ours.Lock()} {
		var failed *redsync.RedisError
		if !errors.As(err, &failed) || !redis.IsOOMError(err) || !redis.HasErrorPrefix(err, "OOM") ||
			!strings.HasPrefix(failed.Error(), "node #0: OOM command not allowed when used memory > 'maxmemory'.") ||
			errors.Is(err, fencelock.ErrUnavailable) != (i >= 2) {
			t.Error(i, err)
		}
	}
}

func TestAShorterExpiryLowersUntilAlthoughTheResponseIsLost(t *testing.T) {
	t.Parallel()
	s := start(t)
	far := startProxy(t, s.server)
	_, rs := connect(t, far.address)
	mutex := rs.NewMutex("a", redsync.WithExpiry(10*time.Hour))
	must(t, mutex.Lock())
	// The server needs to know the script before its responses are cut off.
	expectResults(t, []string{resultKind(mutex.Extend())}, "nil")
	redsync.WithExpiry(time.Hour).Apply(mutex)
	far.isCut.Store(true)
	defer far.isCut.Store(false)
	ctx, cancel := context.WithCancel(t.Context())
	extended := make(chan bool)
	go func() {
		isExtended, _ := mutex.ExtendContext(ctx)
		extended <- isExtended
	}()
	testredis.Eventually(t, "the key is shortened", func() bool { return s.rdb.PTTL(t.Context(), "a").Val() <= time.Hour })
	cancel()
	isExtended := <-extended
	if left, valid := s.rdb.PTTL(t.Context(), "a").Val(), time.Until(mutex.Until()); isExtended || valid > left || valid < left/2 {
		t.Error(isExtended, left, valid)
	}
}
