// Package goredisfencelock connects fencelock to the server of a go-redis v9 client.
//
//	rdb := redis.NewClient(&redis.Options{Addr: "localhost:6379"})
//	client, err := goredisfencelock.Connect(ctx, rdb)
//
// Address, credentials or their provider, database, Sentinels and the tls.Config are copied from the go-redis client.
// fencelock opens its own connections, so go-redis' hooks, wrappers, pools and timeouts have no effect on them.
//
// [Fenced] runs commands by the go-redis client, and only while a lease holds.
package goredisfencelock

import (
	"context"
	"crypto/tls"
	"reflect"
	"sync"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/redis/go-redis/v9"
)

// Connect is [fencelock.Connect] for a *redis.Client or *redis.ClusterClient, or for *redis.Options,
// *redis.FailoverOptions, *redis.ClusterOptions or *redis.UniversalOptions. options override the settings of from.
// from may also be a struct that embeds such a client. Each of go-redis' three kinds of credentials provider becomes the
// client's [fencelock.Credentials].
//
// Connect fails with ErrInvalidArgument if a setting could lead to another server or database, and can't be read: a
// Dialer, OnConnect, a Ring. A failover client hides its Sentinels, so pass its options. Connect also refuses a
// *redis.Client whose idle connection has selected another database than its options name.
func Connect(ctx context.Context, from any, options ...fencelock.ClientOption) (*fencelock.Client, error) {
	read, err := readSettings(from)
	if err != nil {
		return nil, err
	}
	// Only an idle connection is worth asking for its database. A new one would not have run the program's SELECT.
	if rdb, isClient := from.(*redis.Client); isClient && rdb.PoolStats().IdleConns > 0 {
		if err := refuseSelectedDatabase(ctx, rdb, rdb.Options().DB); err != nil {
			return nil, err
		}
	}
	return fencelock.Connect(ctx, read.url, append(read.options(), options...)...)
}

// sharedClient is a cached client, with the tls.Config that it was created from and a clone of that for comparisons.
type sharedClient struct {
	client       *fencelock.Client
	config, copy *tls.Config
	provider     provider
}

var (
	sharedMutex sync.Mutex
	sharedByURL = map[string][]sharedClient{}
)

// Shared returns the process's one client for this address, login and tls.Config, as the drop-ins use it. Each
// provider of credentials is a login of its own. The client connects at its first use. Don't close it. Argument and
// errors are those of [Connect].
func Shared(from any) (*fencelock.Client, error) {
	read, err := readSettings(from)
	if err != nil {
		return nil, err
	}
	sharedMutex.Lock()
	defer sharedMutex.Unlock()
	// A clone lacks the internal state that handshakes change, so clones can be compared.
	copied := read.config.Clone()
	for _, known := range sharedByURL[read.url] {
		if known.provider.isSame(read.provider) && (known.config == read.config || reflect.DeepEqual(known.copy, copied)) {
			return known.client, nil
		}
	}
	client, err := fencelock.Connect(context.Background(), read.url, append(read.options(), fencelock.Lazy())...)
	if err != nil {
		return nil, err
	}
	sharedByURL[read.url] = append(sharedByURL[read.url], sharedClient{client, read.config, copied, read.provider})
	return client, nil
}
