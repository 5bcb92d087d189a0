package fencelock

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

// pausable is a client and its private server, which a test can pause. The client's own timeouts never fire.
type pausable struct {
	*Client
	t     *testing.T
	redis *testredis.Server
}

func connectPausable(t *testing.T) pausable {
	return connectClosedBy(t, func(closeClient func()) { closeClient() })
}

// connectClosedBy is connectPausable, but passes the final Close to run. Close takes up to 1 s, as the server is stopped.
func connectClosedBy(t *testing.T, run func(func())) pausable {
	redis := testredis.Start(t)
	client, err := Connect(t.Context(), redis.URL(), ResponseTimeout(time.Hour))
	expect(t, err, nil)
	t.Cleanup(func() {
		redis.Stop()
		run(func() { _ = client.Close() })
	})
	return pausable{client, t, redis}
}

// command sends a command to the server, and returns the first line of its reply.
func (p pausable) command(line string) string {
	operator, err := net.Dial("tcp", p.redis.Address)
	expect(p.t, err, nil)
	defer operator.Close()
	fmt.Fprint(operator, line, "\r\n")
	reply, err := bufio.NewReader(operator).ReadString('\n')
	expect(p.t, err, nil)
	return reply
}

// scriptCalls returns how many scripts the server has run.
func (p pausable) scriptCalls() (count int) {
	operator, err := net.Dial("tcp", p.redis.Address)
	expect(p.t, err, nil)
	defer operator.Close()
	fmt.Fprint(operator, "INFO commandstats\r\nQUIT\r\n")
	for lines := bufio.NewScanner(operator); lines.Scan(); {
		for _, format := range []string{"cmdstat_eval:calls=%d", "cmdstat_evalsha:calls=%d"} {
			var calls int
			if _, err := fmt.Sscanf(lines.Text(), format, &calls); err == nil {
				count += calls
			}
		}
	}
	return count
}

// pause stalls every script until resume. It lasts longer than any wait of a test.
func (p pausable) pause()  { p.command("CLIENT PAUSE 3600000 WRITE") }
func (p pausable) resume() { p.command("CLIENT UNPAUSE") }

// withDeadline makes a call with a short deadline, and fails the test if the call doesn't return.
func withDeadline(t *testing.T, name string, call func(context.Context) error) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- call(ctx) }()
	return testredis.Receive(t, name+" returns", done)
}

// contextCall is a call that takes a context.
type contextCall = func(context.Context) error

// silence stops the server from responding to any command.
func (p pausable) silence() { p.command("CLIENT PAUSE 3600000 ALL") }

// silenceAfter returns work for WithLock or Once that silences the server, and then waits for its context to end.
func (p pausable) silenceAfter(result contextCall) func(context.Context, *Lease) error {
	return func(ctx context.Context, _ *Lease) error {
		p.silence()
		<-ctx.Done()
		return result(ctx)
	}
}

func onlyError[T any](_ T, err error) error { return err }

// contextCalls has every exported call that takes a context. Each entry prepares its call, and silences the server.
// The TTLs are long, as they also limit the wait for a response.
var contextCalls = map[string]func(p pausable) contextCall{
	"Connect": func(p pausable) contextCall {
		p.silence()
		return func(ctx context.Context) error {
			return onlyError(Connect(ctx, p.redis.URL(), ConnectTimeout(time.Hour), ResponseTimeout(time.Hour)))
		}
	},
	"Client.Lock": func(p pausable) contextCall {
		p.silence()
		return func(ctx context.Context) error { return onlyError(p.Lock(ctx, "a", TTL(time.Hour))) }
	},
	"Client.LockAll": func(p pausable) contextCall {
		p.silence()
		return func(ctx context.Context) error { return onlyError(p.LockAll(ctx, []string{"a", "b"}, TTL(time.Hour))) }
	},
	"Client.TryLockAll": func(p pausable) contextCall {
		p.silence()
		return func(ctx context.Context) error {
			_, _, err := p.TryLockAll(ctx, []string{"a", "b"}, TTL(time.Hour))
			return err
		}
	},
	"Client.WithLocks": func(p pausable) contextCall {
		work := func(ctx context.Context, _ Leases) error { return p.silenceAfter(context.Context.Err)(ctx, nil) }
		return func(ctx context.Context) error { return p.WithLocks(ctx, []string{"a", "b"}, work, TTL(time.Hour)) }
	},
	"Leases.Unlock": func(p pausable) contextCall {
		defer p.silence()
		return mustLockAll(p.t, p.Client, "a", "b").Unlock
	},
	"Client.TryLock": func(p pausable) contextCall {
		p.silence()
		return func(ctx context.Context) error { _, _, err := p.TryLock(ctx, "a", TTL(time.Hour)); return err }
	},
	"Client.Inspect": func(p pausable) contextCall {
		p.silence()
		return func(ctx context.Context) error { return onlyError(p.Inspect(ctx, "a")) }
	},
	"Client.List": func(p pausable) contextCall {
		p.silence()
		return func(ctx context.Context) error { return onlyError(p.List(ctx, "*", 0)) }
	},
	"Client.ForceRelease": func(p pausable) contextCall {
		p.silence()
		return func(ctx context.Context) error { return onlyError(p.ForceRelease(ctx, "a")) }
	},
	"Client.Shutdown": func(p pausable) contextCall {
		lease := mustLock(p.t, p.Client, "a", TTL(time.Hour))
		p.silence()
		return func(ctx context.Context) error { defer runtime.KeepAlive(lease); return p.Shutdown(ctx) }
	},
	"Client.WithLock": func(p pausable) contextCall {
		return func(ctx context.Context) error {
			return p.WithLock(ctx, "a", p.silenceAfter(context.Context.Err), TTL(time.Hour))
		}
	},
	"Client.Once": func(p pausable) contextCall {
		finished := p.silenceAfter(func(context.Context) error { return nil })
		return func(ctx context.Context) error { return onlyError(p.Once(ctx, "a", "1", finished, TTL(time.Hour))) }
	},
	"Client.Every": func(p pausable) contextCall {
		finished := p.silenceAfter(func(context.Context) error { return nil })
		return func(ctx context.Context) error {
			return onlyError(p.Every(ctx, "a", time.Hour, finished, TTL(time.Hour)))
		}
	},
	"Election.Campaign": func(p pausable) contextCall {
		p.silence()
		return func(ctx context.Context) error { return onlyError(p.Election("a", TTL(time.Hour)).Campaign(ctx)) }
	},
	"Election.Leader": func(p pausable) contextCall {
		p.silence()
		return func(ctx context.Context) error { return onlyError(p.Election("a").Leader(ctx)) }
	},
	"Election.Watch": func(p pausable) contextCall {
		p.silence()
		return func(ctx context.Context) (err error) {
			for _, err = range p.Election("a").Watch(ctx) {
			}
			return err
		}
	},
	"Client.Adopt": func(p pausable) contextCall {
		text, err := mustLock(p.t, p.Client, "a", TTL(time.Hour)).Detach(p.t.Context(), 0)
		expect(p.t, err, nil)
		p.silence()
		return func(ctx context.Context) error { return onlyError(p.Adopt(ctx, text, TTL(time.Hour))) }
	},
	"Lease.Detach": func(p pausable) contextCall {
		lease := mustLock(p.t, p.Client, "a", TTL(time.Hour))
		p.silence()
		return func(ctx context.Context) error { return onlyError(lease.Detach(ctx, 0)) }
	},
	"Lease.Renew": func(p pausable) contextCall {
		defer p.silence()
		return mustLock(p.t, p.Client, "a", TTL(time.Hour)).Renew
	},
	"Lease.Unlock": func(p pausable) contextCall {
		defer p.silence()
		return mustLock(p.t, p.Client, "a", TTL(time.Hour)).Unlock
	},
	// FlushMeasurements sends no request, but waits for listeners.
	"FlushMeasurements": func(p pausable) contextCall {
		p.t.Cleanup(SubscribeMeasurements(func([]Series) { <-p.t.Context().Done() }))
		expect(p.t, mustLock(p.t, p.Client, "a", TTL(time.Hour)).Close(), nil)
		return FlushMeasurements
	},
}

func TestEveryCallEndsWithItsContextWhileTheServerIsSilent(t *testing.T) {
	const end = 50 * time.Millisecond
	var closing sync.WaitGroup
	defer closing.Wait()
	for name, prepare := range contextCalls {
		for _, want := range []error{context.DeadlineExceeded, context.Canceled} {
			t.Run(fmt.Sprint(name, "/", want), func(t *testing.T) {
				call := prepare(connectClosedBy(t, closing.Go))
				ctx, cancel := context.WithCancel(t.Context())
				if want == context.Canceled {
					time.AfterFunc(end, cancel)
				} else {
					ctx, cancel = context.WithTimeout(t.Context(), end)
				}
				defer cancel()
				err := withDeadline(t, name, func(context.Context) error { return call(ctx) })
				expect(t, err, want)
			})

		}
	}
}

func TestContextCallsListsEveryCallWithAContext(t *testing.T) {
	names := []string{"Connect", "FlushMeasurements"}
	for _, kind := range []reflect.Type{
		reflect.TypeFor[*Client](), reflect.TypeFor[*Lease](), reflect.TypeFor[*Leases](), reflect.TypeFor[*Election](),
		reflect.TypeFor[*Locker](),
	} {
		for method := range kind.Methods() {
			if method.Type.NumIn() > 1 && method.Type.In(1) == reflect.TypeFor[context.Context]() {
				names = append(names, kind.Elem().Name()+"."+method.Name)
			}
		}
	}
	slices.Sort(names)
	if tested := slices.Sorted(maps.Keys(contextCalls)); !slices.Equal(tested, names) {
		t.Fatal("the table has", tested, "and the package has", names)
	}
}

func TestOnceKeepsItsLockUntilALateRecordIsWritten(t *testing.T) {
	client := connectPausable(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var held *Lease
	err := withDeadline(t, "Once", func(context.Context) error {
		return onlyError(client.Once(ctx, "a", "1", func(_ context.Context, lease *Lease) error {
			held = lease
			client.pause()
			cancel()
			return nil
		}, TTL(time.Hour)))
	})
	expect(t, err, context.Canceled)
	expect(t, held.Err(), nil)
	// The job must still be recorded if the program closes its client now.
	time.AfterFunc(100*time.Millisecond, client.resume)
	expect(t, client.Close(), nil)
	other, err := Connect(t.Context(), client.redis.URL())
	expect(t, err, nil)
	defer other.Close()
	ran, err := other.Once(t.Context(), "a", "1", func(context.Context, *Lease) error { return nil })
	if ran || err != nil {
		t.Fatal("[broken promise] the finished job was not skipped:", ran, err)
	}
}

func TestCloseWaitsForTheReleasesOfAShutdown(t *testing.T) {
	client := connectPausable(t)
	lease := mustLock(t, client.Client, "a", TTL(time.Hour))
	client.pause()
	expect(t, withDeadline(t, "Shutdown", client.Shutdown), context.DeadlineExceeded)
	<-lease.Context().Done()
	client.resume()
	expect(t, client.Close(), nil)
	if reply := client.command("EXISTS a"); reply != ":0\r\n" {
		t.Fatal("the lock is still taken:", reply)
	}
}

// stuckClose is a client whose Close blocks until the test ends. A real one gives up after 1 s.
type stuckClose struct {
	engine.Client
	testEnded <-chan struct{}
}

func (c stuckClose) Close(grace time.Duration) error {
	<-c.testEnded
	return c.Client.Close(grace)
}

func TestShutdownDoesNotWaitForTheEngineOnceItsContextIsDone(t *testing.T) {
	client := connect(t)
	client.engine = stuckClose{client.engine, t.Context().Done()}
	expect(t, withDeadline(t, "Shutdown", client.Shutdown), context.DeadlineExceeded)
}

func TestWithLockDoesNotWaitForItsReleaseOnceItsContextIsDone(t *testing.T) {
	client := connectPausable(t)
	err := withDeadline(t, "WithLock", func(deadline context.Context) error {
		// The acquire has no deadline, so that a slow machine reaches the work.
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		return client.WithLock(ctx, "a", func(context.Context, *Lease) error {
			client.pause()
			context.AfterFunc(deadline, cancel)
			return nil
		}, TTL(time.Hour))
	})
	expect(t, err, nil)
	client.resume()
	testredis.Eventually(t, "the lock is released", func() bool { return client.command("EXISTS a") == ":0\r\n" })
}

// lateTimer is a context whose timer has not fired at its deadline.
type lateTimer struct {
	context.Context
	deadline time.Time
}

func (c lateTimer) Deadline() (time.Time, bool) { return c.deadline, true }

func TestAnOutageIsDeadlineExceededEvenIfTheEnginesTimerFiresFirst(t *testing.T) {
	client := connectPausable(t)
	client.redis.Stop()
	_, err := client.Lock(lateTimer{t.Context(), time.Now().Add(50 * time.Millisecond)}, "a")
	expect(t, err, ErrUnavailable, context.DeadlineExceeded)
}

// slowGrants is a client that gets each lock only after its caller has returned.
type slowGrants struct {
	engine.Client
	endContext func()
	granted    chan error
}

func (c slowGrants) Acquire(_ context.Context, _ time.Duration, locks []engine.Lock) ([]engine.Lease, error) {
	c.endContext()
	return nil, &engine.Overdue{Finish: func() ([]engine.Lease, error) {
		leases, err := c.Client.Acquire(context.Background(), engine.Forever, locks)
		c.granted <- err
		return leases, err
	}}
}

func TestALockThatIsGrantedAfterTheDeadlineIsReleased(t *testing.T) {
	client, granted := connectPausable(t), make(chan error, 1)
	ctx, end := context.WithCancelCause(t.Context())
	defer end(nil)
	client.engine = slowGrants{client.engine, func() { end(context.DeadlineExceeded) }, granted}
	_, err := client.LockAll(ctx, []string{"a", "b"}, TTL(time.Hour))
	expect(t, err, ErrTimeout, ErrUnavailable, context.DeadlineExceeded)
	expect(t, <-granted, nil)
	testredis.Eventually(t, "both locks are released", func() bool { return client.command("EXISTS a b") == ":0\r\n" })
}

func TestAConnectionWhoseAcquireTimesOutIsReset(t *testing.T) {
	redis := testredis.Start(t)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	expect(t, err, nil)
	defer silent.Close()
	var wasReset atomic.Bool
	go func() {
		for server, err := silent.Accept(); err == nil; server, err = silent.Accept() {
			go func() {
				defer server.Close()
				upstream, err := net.Dial("tcp", redis.Address)
				if err != nil {
					return
				}
				defer upstream.Close()
				go func() { _, _ = io.Copy(server, upstream) }()
				// Pass the login on, and nothing from the acquire's key on.
				for lines := bufio.NewReader(server); ; {
					line, err := lines.ReadString('\n')
					if err != nil {
						return
					}
					if line == "unanswered\r\n" {
						break
					}
					_, _ = io.WriteString(upstream, line)
				}
				// A normal close ends the copy without an error.
				if _, err := io.Copy(io.Discard, server); err != nil {
					wasReset.Store(true)
				}
			}()
		}
	}()
	const limit = 200 * time.Millisecond
	client, err := Connect(t.Context(), "redis://"+silent.Addr().String(), Lazy(), ResponseTimeout(limit))
	expect(t, err, nil)
	defer client.Close()
	testredis.Eventually(t, "the server sees a reset", func() bool {
		_, _, err := client.TryLock(t.Context(), "unanswered")
		expect(t, err, ErrUnavailable)
		return wasReset.Load()
	})
}
