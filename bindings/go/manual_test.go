package fencelock_test

// These tests are the examples that docs/languages/go.md links to.

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

var must = testredis.Must

func lockInMemory(t *testing.T, name string, options ...fencelock.LockOption) (*fencelock.Client, *fencelock.Lease) {
	client, err := fencelock.Connect(t.Context(), "memory:"+t.Name())
	must(t, err)
	t.Cleanup(func() { client.Close() })
	lease, err := client.Lock(t.Context(), name, append(options, fencelock.TTL(time.Hour))...)
	must(t, err)
	t.Cleanup(func() { lease.Close() })
	return client, lease
}

func appendLine(lease *fencelock.Lease, path string) error {
	file, err := lease.FencedFile(path)
	if err != nil {
		return err
	}
	report, err := file.Read() // nil if the file is missing
	if err != nil {
		return err
	}
	return file.Replace(append(report, "one more line\n"...))
}

func TestTheManualsFencedFileGrows(t *testing.T) {
	client, lease := lockInMemory(t, "report")
	path := filepath.Join(t.TempDir(), "report")
	err := errors.Join(appendLine(lease, path), appendLine(lease, path))
	if client.Module() == "wasm" {
		if !errors.Is(err, fencelock.ErrUnsupported) {
			t.Fatal(err)
		}
		return
	}
	must(t, err)
	if report, err := os.ReadFile(path); string(report) != "one more line\none more line\n" {
		t.Fatalf("%q, %v", report, err)
	}
}

func TestTheManualsCredentialsLogIn(t *testing.T) {
	url := testredis.Start(t, "requirepass other", "user app on >secret ~* &* +@all").URL()
	ctx, tokenPath := t.Context(), filepath.Join(t.TempDir(), "token")
	must(t, os.WriteFile(tokenPath, []byte("secret"), 0o600))
	client, err := fencelock.Connect(ctx, url, fencelock.Credentials(
		func(ctx context.Context) (user, password string, err error) {
			token, err := os.ReadFile(tokenPath)
			return "app", strings.TrimSpace(string(token)), err
		}))
	must(t, err)
	defer client.Close()
	_, err = client.Inspect(ctx, "a")
	must(t, err)
}

func pass(ctx context.Context, lease *fencelock.Lease, worker *fencelock.Client, work func(*fencelock.Lease)) error {
	text, err := lease.Detach(ctx, time.Minute) // a secret: send it with the job
	if err != nil {
		return err
	}
	adopted, err := worker.Adopt(ctx, text) // ErrLost at a second delivery
	if err != nil {
		return err
	}
	defer adopted.Close()
	work(adopted)
	return nil
}

func TestTheManualsLeaseIsPassed(t *testing.T) {
	client, lease := lockInMemory(t, "export")
	must(t, pass(t.Context(), lease, client, func(adopted *fencelock.Lease) {
		if lease.Held() || !adopted.Held() || adopted.Name() != "export" || adopted.Fence() <= lease.Fence() {
			t.Errorf("%v has adopted %v", adopted, lease)
		}
	}))
}

func follow(ctx context.Context, client *fencelock.Client, routeTo func(string)) error {
	for leader, err := range client.Election("router").Watch(ctx) {
		if err != nil {
			return err // ctx is done, or the client was closed
		}
		if leader != nil {
			routeTo(leader.Label)
		}
	}
	return nil
}

func TestTheManualsWatchFindsTheLeader(t *testing.T) {
	client, _ := lockInMemory(t, "router", fencelock.Label("10.0.0.7"))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var route string
	err := follow(ctx, client, func(address string) {
		route = address
		cancel()
	})
	if route != "10.0.0.7" || !errors.Is(err, fencelock.ErrCancelled) {
		t.Fatal(route, err)
	}
}
