package goredis

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"strings"
	"sync"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/redis/go-redis/v9"
)

const (
	// checkTimeout is how long callers wait for a check. go-redis may have no free connection, and no time limit.
	checkTimeout = 2 * time.Second
	// maxFailedChecks is how many checks may end without a result before the client's options are trusted.
	maxFailedChecks = 3
	// probeExpiry is how long a probe's key stays if nobody can delete it.
	probeExpiry = time.Minute
	// probeNameLength is how many bytes of the lock's name begin a probe's key, so that an ACL or a hook treats both alike.
	probeNameLength = 120
)

// keyCheck proves once that fencelock sees the keys of a go-redis client. A hook, a wrapper or a SELECT can lead that client
// elsewhere than its options say, and old and migrated processes would then hold a lock together.
type keyCheck struct {
	// pinged is closed after the companion's ping. A probe beside it would open a second connection, without the SELECT.
	pinged chan struct{}
	mutex  sync.Mutex
	// named is the place that the options had when fencelock connected. It is never changed.
	named     place
	isSettled bool
	failures  int
	// running is nil unless a probe is under way.
	running *probe
}

// place is the server and the database in a client's options.
type place struct {
	address  string
	database int
}

// placeOf returns the zero value for a cluster, or a wrapper that hides its options.
func placeOf(delegate redis.UniversalClient) place {
	if single, ok := delegate.(interface{ Options() *redis.Options }); ok {
		return place{single.Options().Addr, single.Options().DB}
	}
	return place{}
}

// probe is one run of the check.
type probe struct {
	// overdue is done once callers stop waiting: at the probe's end, or after checkTimeout.
	overdue context.Context
	// refusal is set if the keys differ. The check's mutex guards it.
	refusal error
}

// await returns an error only if the keys certainly differ.
func (k *keyCheck) await(ctx context.Context, delegate redis.UniversalClient, client *fencelock.Client, name string) error {
	run := k.begin(delegate, client, name)
	if run == nil {
		return nil
	}
	select {
	case <-run.overdue.Done():
	case <-ctx.Done():
	}
	k.mutex.Lock()
	defer k.mutex.Unlock()
	return run.refusal
}

// begin returns the running probe, which it starts if necessary; nil if no more is needed.
func (k *keyCheck) begin(delegate redis.UniversalClient, client *fencelock.Client, name string) *probe {
	k.mutex.Lock()
	defer k.mutex.Unlock()
	// After a change of the options, each new connection of the pool may lead elsewhere.
	if (k.isSettled && placeOf(delegate) == k.named) || k.running != nil {
		return k.running
	}
	overdue, end := context.WithTimeout(context.Background(), checkTimeout)
	run := &probe{overdue: overdue}
	k.running = run
	go func() {
		defer end()
		<-k.pinged
		isSame, isKnown := compareKeys(delegate, client, name)
		k.mutex.Lock()
		defer k.mutex.Unlock()
		if !isKnown {
			k.failures++
		} else if !isSame {
			run.refusal = dropin.Invalid(fmt.Sprintf("lock %q: the go-redis client does not write its keys where its options "+
				"said at first, as with a hook that adds a prefix, or after SELECT; make the pool by redsync.NewPool, "+
				"from a client of fencelock with the right database and prefix", name))
		}
		k.isSettled = isSame || k.failures >= maxFailedChecks
		k.running = nil
	}()
	return run
}

// compareKeys writes a key as redsync does, and has fencelock delete it.
func compareKeys(delegate redis.UniversalClient, client *fencelock.Client, name string) (isSame, isKnown bool) {
	// A mock may panic at a call that its test doesn't expect, and no caller could recover that on this goroutine.
	defer func() { _ = recover() }()
	random := make([]byte, 8)
	if _, err := rand.Read(random); err != nil {
		return false, false
	}
	ctx, token := context.Background(), hex.EncodeToString(random)
	key := strings.ToValidUTF8(name[:min(len(name), probeNameLength)], "") + ":fl:probe:" + token
	if !delegate.SetNX(ctx, key, token, probeExpiry).Val() {
		return false, false
	}
	valid, err := dropin.ActOnToken(ctx, client, key, token, engine.TokenRelease, 0)
	if err != nil || valid.WasHeld {
		return err == nil, err == nil
	}
	// A mock has written nothing, and a server may have lost the key. Otherwise this write fails.
	isWritten, err := delegate.SetNX(ctx, key, token, probeExpiry).Result()
	return false, err == nil && !isWritten
}
