package goredisfencelock

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
	"github.com/redis/go-redis/v9"
)

func TestALeaseSurvivesTheRotationOfAProvidersPassword(t *testing.T) {
	var current atomic.Value
	plain := func() (string, string) { return "app", current.Load().(string) }
	withContext := func(context.Context) (string, string, error) { return "app", current.Load().(string), nil }
	wrong := func() (string, string) { return "app", "wrong" }
	for _, options := range []*redis.Options{
		{CredentialsProvider: plain, Username: "ignored", Password: "ignored"},
		{CredentialsProviderContext: withContext, CredentialsProvider: wrong},
	} {
		options.Addr = testredis.Start(t, "requirepass admin", "user app on >first ~* &* +@all").Address
		admin := open(t, &redis.Options{Addr: options.Addr, Password: "admin"})
		current.Store("first")
		client, err := Connect(t.Context(), open(t, options))
		must(t, err)
		defer client.Close()
		lease, err := client.Lock(t.Context(), "a", fencelock.TTL(time.Hour))
		must(t, err)

		current.Store("second")
		must(t, admin.Do(t.Context(), "ACL", "SETUSER", "app", "resetpass", ">second").Err())
		if killed, err := admin.ClientKillByFilter(t.Context(), "USER", "app").Result(); killed == 0 {
			t.Fatal("no connection has logged in as the provider's user:", err)
		}
		testredis.Eventually(t, "a renewal succeeds", func() bool { return lease.Renew(t.Context()) == nil })
		must(t, lease.Unlock(t.Context()))
	}
}

func TestAProviderIsUsedBehindSentinels(t *testing.T) {
	primary := testredis.Start(t, "requirepass servers")
	sentinel := startSentinel(t, primary, "sentinel auth-pass locks servers")
	expectLockVisible(t, open(t, &redis.Options{Addr: primary.Address, Password: "servers"}), &redis.UniversalOptions{
		Addrs: []string{sentinel.Address}, MasterName: "locks", CredentialsProvider: func() (string, string) { return "", "servers" },
	})
}

func TestAProviderWithoutAPasswordIsTheDefaultUser(t *testing.T) {
	rdb := open(t, &redis.Options{Addr: testredis.Start(t).Address, CredentialsProvider: func() (string, string) { return "unknown", "" }})
	expectLockVisible(t, rdb, rdb)
}

func TestTheErrorOfAProviderIsReported(t *testing.T) {
	expectRefused(t, fencelock.ErrUnavailable, "no vault", &redis.Options{
		Addr:                       testredis.Start(t).Address,
		CredentialsProviderContext: func(context.Context) (string, string, error) { return "", password, errors.New("no vault") },
	})
}

func TestClientsAreSharedOnlyForOneProvider(t *testing.T) {
	at := testredis.Start(t).Address
	providers := []func() (string, string){nil}
	for _, secret := range []string{"one", "two"} {
		providers = append(providers, func() (string, string) { return "app", secret })
	}
	clients := map[*fencelock.Client]bool{}
	for _, provider := range append(providers, providers...) {
		client, err := Shared(open(t, &redis.Options{Addr: at, CredentialsProvider: provider}))
		must(t, err)
		clients[client] = true
	}
	if len(clients) != len(providers) {
		t.Fatalf("%d clients for %d logins", len(clients), len(providers))
	}
}
