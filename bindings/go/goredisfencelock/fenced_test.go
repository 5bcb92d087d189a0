package goredisfencelock

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/redis/go-redis/v9"
)

func lockOn(t *testing.T, from any) (*fencelock.Client, *fencelock.Lease) {
	t.Helper()
	client, err := Connect(t.Context(), from, fencelock.Prefix("shop:"))
	must(t, err)
	t.Cleanup(func() { client.Close() })
	lease, err := client.Lock(t.Context(), "a", fencelock.TTL(time.Hour))
	must(t, err)
	return client, lease
}

func startSentinel(t *testing.T, primary *testredis.Server, lines ...string) *testredis.Server {
	monitor := "sentinel monitor locks " + strings.Replace(primary.Address, ":", " ", 1) + " 1"
	return testredis.Start(t, append([]string{monitor}, lines...)...)
}

// expectFenced checks that rdb runs commands for a holder, and none after its lock was taken away.
func expectFenced(t *testing.T, rdb redis.UniversalClient, from any) {
	t.Helper()
	ctx, key := t.Context(), "{shop:a}:value"
	client, lease := lockOn(t, from)
	replies, err := Fenced(rdb, lease).Run(ctx,
		fencelock.Command{"SET", key, []byte("\x00\xff")}, fencelock.Command{"GET", key + "-missing"}, fencelock.Command{"MGET", key})
	if !reflect.DeepEqual(replies, []any{"OK", nil, []any{"\x00\xff"}}) {
		t.Fatalf("%q, %v", replies, err)
	}
	told := FencedWithFence(rdb, "shop:a", lease.Fence())
	_, err = told.Run(ctx, fencelock.Command{"LLEN", key}, fencelock.Command{"SET", key, 1})
	if failed := (*fencelock.Error)(nil); !errors.As(err, &failed) || failed.Kind != fencelock.ErrBackend || failed.Replies[1] != "OK" {
		t.Fatal(err)
	}
	_, err = client.ForceRelease(ctx, "a")
	must(t, err)
	for _, late := range []*FencedClient{told, Fenced(rdb, lease)} {
		if _, err := late.Run(ctx, fencelock.Command{"SET", key, 2}); !errors.Is(err, fencelock.ErrLost) || rdb.Get(ctx, key).Val() != "1" {
			t.Fatalf("[broken promise] a late write gave %v", err)
		}
	}
}

func TestOnlyAHolderWritesByEachKindOfClient(t *testing.T) {
	for _, protocol := range []int{2, 3} {
		rdb := open(t, &redis.Options{Addr: testredis.Start(t).Address, Protocol: protocol})
		expectFenced(t, rdb, rdb)
	}
	options := &redis.FailoverOptions{MasterName: "locks", SentinelAddrs: []string{startSentinel(t, testredis.Start(t)).Address}}
	failover := redis.NewFailoverClient(options)
	defer failover.Close()
	expectFenced(t, failover, options)
}

func TestARefusalMakesTheHolderNoticeItsLoss(t *testing.T) {
	rdb := open(t, &redis.Options{Addr: testredis.Start(t).Address})
	_, lease := lockOn(t, rdb)
	must(t, rdb.Del(t.Context(), "shop:a").Err())
	if _, err := Fenced(rdb, lease).Run(t.Context(), fencelock.Command{"GET", "k"}); !errors.Is(err, fencelock.ErrLost) {
		t.Fatal(err)
	}
	testredis.Eventually(t, "the lease is lost", func() bool { return !lease.Held() })
}

func TestASetWritesOnlyWhileAllOfItsLocksHold(t *testing.T) {
	ctx, rdb := t.Context(), open(t, &redis.Options{Addr: testredis.Start(t).Address})
	client, _ := lockOn(t, rdb)
	leases, err := client.LockAll(ctx, []string{"b", "c", "d"}, fencelock.TTL(time.Hour))
	must(t, err)
	data := FencedAll(rdb, leases)
	if replies, err := data.Run(ctx, fencelock.Command{"INCR", "count"}); !reflect.DeepEqual(replies, []any{int64(1)}) {
		t.Fatal(replies, err)
	}
	if _, err := data.Run(ctx, fencelock.Command{"LLEN", "count"}); !errors.Is(err, fencelock.ErrBackend) {
		t.Fatal(err)
	}
	if _, err := data.WithMark("mark").Run(ctx, fencelock.Command{"INCR", "count"}); !errors.Is(err, fencelock.ErrUnsupported) {
		t.Fatal(err)
	}
	must(t, rdb.Del(ctx, "shop:c").Err())
	_, err = data.Run(ctx, fencelock.Command{"INCR", "count"})
	if lost := (*fencelock.Error)(nil); !errors.As(err, &lost) || lost.Kind != fencelock.ErrLost || lost.Lock != "c" ||
		rdb.Get(ctx, "count").Val() != "1" {
		t.Fatalf("[broken promise] a late write gave %v", err)
	}
	testredis.Eventually(t, "the set is lost", func() bool { return !leases.Held() })
}

func TestAMarkRefusesSmallerTokens(t *testing.T) {
	rdb := open(t, &redis.Options{Addr: testredis.Start(t).Address})
	_, err := FencedWithFence(rdb, "a", 8).WithMark("mark").Run(t.Context(), fencelock.Command{"GET", "k"})
	must(t, err)
	_, err = FencedWithFence(rdb, "a", 7).WithMark("mark").Run(t.Context(), fencelock.Command{"SET", "k", 1})
	if !errors.Is(err, fencelock.ErrLost) {
		t.Fatal(err)
	}
}

func TestARingIsRefusedAndErrorsOfGoRedisPassThrough(t *testing.T) {
	at := testredis.Start(t).Address
	ring, closed := redis.NewRing(&redis.RingOptions{Addrs: map[string]string{"one": at}}), open(t, &redis.Options{Addr: at})
	defer ring.Close()
	closed.Close()
	for rdb, want := range map[redis.UniversalClient]error{
		nil: fencelock.ErrInvalidArgument, ring: fencelock.ErrInvalidArgument, closed: redis.ErrClosed,
	} {
		if _, err := FencedWithFence(rdb, "a", 7).Run(t.Context(), fencelock.Command{"GET", "k"}); !errors.Is(err, want) {
			t.Errorf("a %T gave %v", rdb, err)
		}
	}
}

func TestAReplicasRefusalIsReturnedAlthoughGoRedisRetriesIt(t *testing.T) {
	silentPrimary, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer silentPrimary.Close()
	rdb := open(t, &redis.Options{Addr: testredis.Start(t).Address, MaxRetries: 3})
	must(t, rdb.Do(t.Context(), "REPLICAOF", "127.0.0.1", silentPrimary.Addr().(*net.TCPAddr).Port).Err())
	_, err = FencedWithFence(rdb, "a", 7).WithMark("mark").Run(t.Context(), fencelock.Command{"INCR", "count"})
	if !redis.HasErrorPrefix(err, "READONLY ") {
		t.Fatalf("a write to a replica gave %v", err)
	}
}

// lossyConn loses the reply to an EVALSHA if isArmed is set, and clears it.
type lossyConn struct {
	net.Conn
	isArmed         *atomic.Bool
	loses, isBroken bool
}

func (c *lossyConn) Write(b []byte) (int, error) {
	c.loses = bytes.Contains(b, []byte("evalsha")) && c.isArmed.Swap(false)
	return c.Conn.Write(b)
}

func (c *lossyConn) Read(b []byte) (int, error) {
	// go-redis ignores the error of its first read, which looks for a push message.
	if c.isBroken {
		return 0, io.EOF
	}
	count, err := c.Conn.Read(b)
	if c.isBroken = c.loses && count > 0; c.isBroken {
		return 0, io.EOF
	}
	return count, err
}

func lossyDialer(isArmed *atomic.Bool) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return &lossyConn{Conn: conn, isArmed: isArmed}, err
	}
}

// expectNoResend loses the reply of an increment, and checks that go-redis does not repeat it.
func expectNoResend(t *testing.T, rdb redis.UniversalClient, isArmed *atomic.Bool, want error) {
	t.Helper()
	data, increment := FencedWithFence(rdb, "b", 7).WithMark("{b}:mark"), fencelock.Command{"INCR", "{b}:count"}
	_, err := data.Run(t.Context(), increment)
	must(t, err)
	isArmed.Store(true)
	_, err = data.Run(t.Context(), increment)
	if count := rdb.Get(t.Context(), "{b}:count").Val(); count != "2" || !errors.Is(err, want) {
		t.Fatalf("the count is %s after two calls, and the error %v", count, err)
	}
}

func TestCommandsWhoseReplyIsLostAreNotSentAgain(t *testing.T) {
	var isArmed atomic.Bool
	rdb := open(t, &redis.Options{Addr: testredis.Start(t).Address, Dialer: lossyDialer(&isArmed), MaxRetries: 3})
	expectNoResend(t, rdb, &isArmed, fencelock.ErrUnavailable)
}

// startCluster starts two nodes, of which the first has all slots.
func startCluster(t *testing.T) (first, second *redis.Client) {
	ctx, bus := t.Context(), testredis.FreePort(t)
	start := func(bus string) *redis.Client {
		node := testredis.Start(t, "cluster-enabled yes", "cluster-port "+bus, "cluster-announce-ip 127.0.0.1")
		return open(t, &redis.Options{Addr: node.Address})
	}
	second, first = start(bus), start(testredis.FreePort(t))
	must(t, first.ClusterAddSlotsRange(ctx, 0, 16383).Err())
	host, port, _ := net.SplitHostPort(second.Options().Addr)
	must(t, first.Do(ctx, "CLUSTER", "MEET", host, port, bus).Err())
	testredis.Eventually(t, "the cluster is ready", func() bool {
		return strings.Count(first.ClusterInfo(ctx).Val()+second.ClusterInfo(ctx).Val(), "cluster_state:ok") == 2 &&
			strings.Contains(first.ClusterNodes(ctx).Val(), second.Do(ctx, "CLUSTER", "MYID").Val().(string))
	})
	return first, second
}

func TestAClusterClientFollowsRedirectsButDoesNotResend(t *testing.T) {
	ctx, isArmed := t.Context(), new(atomic.Bool)
	first, second := startCluster(t)
	addresses := []string{first.Options().Addr}
	rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addresses, Dialer: lossyDialer(isArmed)})
	defer rdb.Close()
	expectFenced(t, rdb, &redis.ClusterOptions{Addrs: addresses, CredentialsProvider: func() (_, _ string) { return }})
	expectNoResend(t, rdb, isArmed, io.EOF)

	// While a slot moves, the first node responds with ASK, and afterwards with MOVED.
	slot := first.ClusterKeySlot(ctx, "mark").Val()
	from, to := first.Do(ctx, "CLUSTER", "MYID").Val(), second.Do(ctx, "CLUSTER", "MYID").Val()
	for fence, states := range [][2][]any{{{"IMPORTING", from}, {"MIGRATING", to}}, {{"NODE", to}, {"NODE", to}}} {
		for i, node := range []*redis.Client{second, first} {
			must(t, node.Do(ctx, append([]any{"CLUSTER", "SETSLOT", slot}, states[i]...)...).Err())
		}
		replies, err := FencedWithFence(rdb, "c", uint64(fence+1)).WithMark("mark").Run(ctx, fencelock.Command{"ECHO", "moved"})
		if len(replies) != 1 || replies[0] != "moved" {
			t.Fatal(states, replies, err)
		}
	}
	if mark, err := second.Get(ctx, "mark").Result(); mark != "2" {
		t.Fatal(mark, err)
	}
}
