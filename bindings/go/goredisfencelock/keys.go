package goredisfencelock

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/redis/go-redis/v9"
)

const (
	// probeExpiry is the lifetime of a probe: the key that the go-redis client writes, and that fencelock must then
	// find. A probe that fencelock finds is deleted at once.
	probeExpiry = time.Minute
	// probeNameLength is how many bytes of the lock's name begin a probe's key, so that an ACL or a hook treats both alike.
	probeNameLength = 120
)

var databaseField = regexp.MustCompile(`\bdb=(\d+)`)

func init() {
	dropin.NewKeyCheck = func(redisClient, client any) dropin.KeyCheck {
		rdb := redisClient.(redis.UniversalClient)
		return &keyCheck{rdb: rdb, client: client.(*fencelock.Client), named: placeOf(rdb), first: make(chan struct{}, 1)}
	}
}

// keyCheck checks that fencelock sees the keys of a go-redis client. A hook, a wrapper or a SELECT can lead that client
// elsewhere than its options say. A process with the old lock library and one with fencelock's drop-in for it could
// then hold the same lock.
type keyCheck struct {
	rdb    redis.UniversalClient
	client *fencelock.Client
	// named is the server and database that the options of rdb named when client was made from them.
	named place
	// first admits one caller at a time until a check has passed. A concurrent check would make the pool open a new
	// connection, which lacks the program's SELECT, and so would pass wrongly.
	first     chan struct{}
	hasPassed atomic.Bool
	// isUncheckable is true for a mock, and if an ACL forbids the probe.
	isUncheckable atomic.Bool
	connect       sync.Once
}

// place is the server and the database in a client's options.
type place struct {
	address  string
	database int
}

// placeOf returns the server and database in a client's options. It returns the zero value for a cluster client, and
// for a wrapper that hides its options.
func placeOf(rdb redis.UniversalClient) place {
	if single, ok := rdb.(interface{ Options() *redis.Options }); ok {
		return place{single.Options().Addr, single.Options().DB}
	}
	return place{}
}

func (k *keyCheck) Verify(ctx context.Context, name string) error {
	if !k.hasPassed.Load() {
		select {
		case k.first <- struct{}{}:
			defer func() { <-k.first }()
		case <-ctx.Done():
			return unansweredError(name, ctx.Err())
		}
	}
	// Refuse options that have changed: go-redis's new connections would follow them, but fencelock's would not.
	if placeOf(k.rdb) != k.named {
		return dropin.Invalid(fmt.Sprintf("lock %q: the Addr or DB of the go-redis client has changed since its first "+
			"lock; make a new client instead", name))
	}
	if k.hasPassed.Load() && (isOfGoRedis(k.rdb) || k.isUncheckable.Load()) {
		return nil
	}
	// The lazy client connects at its first call, so make one while go-redis writes. The probe reports a failure.
	k.connect.Do(func() { go k.client.Inspect(ctx, name) })
	if err := k.compareKeys(ctx, name); err != nil {
		return err
	}
	k.hasPassed.Store(true)
	return nil
}

// isOfGoRedis reports whether a client has one of go-redis's own types. Any other type is the program's wrapper, which
// may begin to rename keys at any time, and so is checked at each lock.
func isOfGoRedis(rdb redis.UniversalClient) bool {
	switch rdb.(type) {
	case *redis.Client, *redis.ClusterClient:
		return true
	}
	return false
}

// compareKeys writes a probe through the go-redis client, as redsync would write a lock, and has fencelock delete it.
// If fencelock doesn't find the probe, the two clients use different keys.
func (k *keyCheck) compareKeys(ctx context.Context, name string) error {
	random := strings.ToLower(rand.Text()[:22])
	key := strings.ToValidUTF8(name[:min(len(name), probeNameLength)], "") + ":fl:probe:" + random
	// The value has the form of an owner token, as deleting any other takes two round trips.
	token := "fl1-" + random
	isWritten, err := k.write(ctx, key, token)
	if err != nil && !isForbidden(err) {
		return unansweredError(name, err)
	}
	if isWritten {
		found, err := dropin.ActOnToken(ctx, k.client, key, token, engine.TokenRelease, 0)
		if found.WasHeld {
			return nil
		}
		// ErrDenied only means that the probe can't be checked: an ACL may allow its key, but not the keys of its queue.
		if err != nil && !errors.Is(err, fencelock.ErrDenied) {
			return unansweredError(name, err)
		}
		if err == nil {
			// fencelock has not found the probe. Write it again: a real server refuses, as the key exists, but a mock has
			// stored nothing and succeeds.
			if isMock, err := k.write(ctx, key, token); err != nil {
				return unansweredError(name, err)
			} else if !isMock {
				return dropin.Invalid(fmt.Sprintf("lock %q: the go-redis client does not write its keys where its options "+
					"say; set Options.DB instead of sending SELECT, or for a hook that adds a prefix, give the drop-in "+
					"fencelock.Connect(ctx, url, fencelock.Prefix(prefix))", name))
			}
		}
	}
	if err := refuseSelectedDatabase(ctx, k.rdb, k.named.database); err != nil {
		return err
	}
	k.isUncheckable.Store(true)
	return nil
}

// write sets a key if it is absent, and reports whether it did. A mock may panic at this call, as its test doesn't
// expect it. write then returns false and no error.
func (k *keyCheck) write(ctx context.Context, key, token string) (bool, error) {
	defer func() { _ = recover() }()
	return k.rdb.SetNX(ctx, key, token, probeExpiry).Result()
}

// isForbidden reports whether an ACL has refused a command or its key.
func isForbidden(err error) bool { return redis.HasErrorPrefix(err, "NOPERM") }

func unansweredError(name string, cause error) error {
	message := fmt.Sprintf("lock %q: the keys of the go-redis client could not be checked (%v); try again", name, cause)
	return &fencelock.Error{Kind: fencelock.ErrUnavailable, Code: engine.Unavailable, Message: message, Lock: name, Retryable: true}
}

// refuseSelectedDatabase fails if the server reports another database for a connection of the client. If the server
// doesn't report the database, the client is accepted.
func refuseSelectedDatabase(ctx context.Context, rdb redis.UniversalClient, named int) error {
	if placeOf(rdb) == (place{}) {
		return nil
	}
	// A mock may panic at a call that its test doesn't expect.
	defer func() { _ = recover() }()
	info, _ := rdb.Do(ctx, "CLIENT", "INFO").Text()
	if found := databaseField.FindStringSubmatch(info); found != nil && found[1] != strconv.Itoa(named) {
		return dropin.Invalid(fmt.Sprintf("the go-redis client has selected database %s, but its options name %d; "+
			"write redis.Options{DB: %[1]s} instead of sending SELECT", found[1], named))
	}
	return nil
}
