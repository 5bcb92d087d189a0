package fencelock

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

// pausable is a client whose own limits are too long to end a call, and its server.
type pausable struct {
	*Client
	t     *testing.T
	redis *testredis.Server
}

func connectPausable(t *testing.T) pausable {
	redis := testredis.Start(t)
	client, err := Connect(t.Context(), redis.URL(), ResponseTimeout(time.Hour))
	expect(t, err, nil)
	t.Cleanup(func() {
		redis.Stop()
		_ = client.Close()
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

// pause stalls every script until resume. It lasts longer than any wait of a test.
func (p pausable) pause()  { p.command("CLIENT PAUSE 120000 WRITE") }
func (p pausable) resume() { p.command("CLIENT UNPAUSE") }

// withDeadline makes a call with a short deadline, and fails the test if the call doesn't return.
func withDeadline(t *testing.T, name string, call func(context.Context) error) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- call(ctx) }()
	select {
	case err := <-done:
		return err
	case <-time.After(10 * time.Second):
		t.Fatalf("[timing] %s has not returned 10 s after its deadline", name)
		return nil
	}
}

func TestEveryCallEndsByItsDeadlineWhileTheServerStalls(t *testing.T) {
	client, long := connectPausable(t), TTL(time.Hour)
	renewed, released := locked(t, client.Client, "renewed", long), locked(t, client.Client, "released", long)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	expect(t, err, nil)
	defer silent.Close()
	client.pause()
	for name, call := range map[string]func(context.Context) error{
		"Connect": func(ctx context.Context) error {
			_, err := Connect(ctx, "redis://"+silent.Addr().String(), ConnectTimeout(time.Hour))
			return err
		},
		"Lock":         func(ctx context.Context) error { _, err := client.Lock(ctx, "a", long); return err },
		"LockAll":      func(ctx context.Context) error { _, err := client.LockAll(ctx, []string{"b", "c"}, long); return err },
		"TryLock":      func(ctx context.Context) error { _, _, err := client.TryLock(ctx, "d", long); return err },
		"ForceRelease": func(ctx context.Context) error { _, err := client.ForceRelease(ctx, "e"); return err },
		"Renew":        renewed.Renew,
		"Unlock":       released.Unlock,
	} {
		expect(t, withDeadline(t, name, call), context.DeadlineExceeded)
	}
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

// slowGrants is a client that gets each lock only after its caller has left.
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
