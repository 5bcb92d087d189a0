package goredis

import (
	"context"
	"reflect"
	"sync"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/goredisfencelock"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/redis/go-redis/v9"
)

// closeCheckInterval is how often a companion checks whether it can close. goleak waits only 0.4 s for goroutines to end.
var closeCheckInterval = 100 * time.Millisecond

// companion is the fencelock client of one go-redis client. A program can only close the latter, and go-redis has no hook
// for that. So a companion stays open while it is in use or go-redis has a connection. A later call makes a new one.
type companion struct {
	delegate redis.UniversalClient
	client   *fencelock.Client
	// calls counts the running calls that use the client. companionsMutex guards it.
	calls int
	keys  dropin.KeyCheck
	// checkNow asks the companion to check at once whether it can close.
	checkNow chan struct{}
}

var (
	companionsMutex sync.Mutex
	// companions has the Value of each client as its key, as the type of a wrapper may be unhashable.
	companions = map[reflect.Value]*companion{}
)

// borrow returns the companion's client, which stays open until done is called.
func borrow(delegate redis.UniversalClient) (client *fencelock.Client, done func(), err error) {
	companionsMutex.Lock()
	defer companionsMutex.Unlock()
	c := companions[reflect.ValueOf(delegate)]
	if c == nil {
		client, err := goredisfencelock.Connect(context.Background(), settingsOf(delegate), fencelock.Lazy())
		if err != nil {
			return nil, nil, err
		}
		// Ask the other companions to close now if they can. A program with a go-redis client for each request may close
		// thousands of those within one closeCheckInterval.
		for _, other := range companions {
			select {
			case other.checkNow <- struct{}{}:
			default:
			}
		}
		c = &companion{
			delegate: delegate, client: client, keys: dropin.NewKeyCheck(delegate, client),
			checkNow: make(chan struct{}, 1),
		}
		companions[reflect.ValueOf(delegate)] = c
		go c.closeWhenUnused()
	}
	c.calls++
	return c.client, c.endCall, nil
}

// checkKeys checks the keys of a go-redis client whose companion the caller has borrowed.
func checkKeys(ctx context.Context, delegate redis.UniversalClient, name string) error {
	companionsMutex.Lock()
	c := companions[reflect.ValueOf(delegate)]
	companionsMutex.Unlock()
	return c.keys.Verify(ctx, name)
}

// settingsOf returns the options of a plain client, and any other client unchanged. Given only options,
// goredisfencelock.Connect doesn't ask the server for the selected database.
func settingsOf(delegate redis.UniversalClient) any {
	if plain, isPlain := delegate.(*redis.Client); isPlain && plain != nil {
		return plain.Options()
	}
	return delegate
}

func (c *companion) endCall() {
	companionsMutex.Lock()
	defer companionsMutex.Unlock()
	c.calls--
}

// closeWhenUnused closes the client once it is unused and go-redis has no connection.
func (c *companion) closeWhenUnused() {
	hasPinged := false
	for ticks := time.Tick(closeCheckInterval); ; {
		select {
		case <-ticks:
		case <-c.checkNow:
		}
		// A program may use go-redis only for locks, and for none that needs a probe. The ping then opens the connection
		// that redsync would have opened. It must not occupy an open one: the probe would get a new connection, which has
		// not run the program's SELECT.
		if !hasPinged && c.delegate.PoolStats().TotalConns == 0 {
			hasPinged = true
			c.delegate.Ping(context.Background())
		}
		if c.delegate.PoolStats().TotalConns == 0 && c.removeIfUnused() {
			// The client holds no lease, so a failure loses nothing.
			_ = c.client.Close()
			return
		}
	}
}

func (c *companion) removeIfUnused() bool {
	companionsMutex.Lock()
	defer companionsMutex.Unlock()
	if c.calls == 0 {
		delete(companions, reflect.ValueOf(c.delegate))
	}
	return c.calls == 0
}
