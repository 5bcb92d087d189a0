package fencelock

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// server is a Redis for the tests, if the module runs the clients: it has no locks on files.
var server string

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	if _, module, err := choose(&engine.ClientOptions{}); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	} else if module == "native" {
		return m.Run()
	}
	folder, err := os.MkdirTemp("", "fencelock")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(folder)
	server = filepath.Join(folder, "redis.sock")
	redis := exec.Command("redis-server", "--port", "0", "--unixsocket", server, "--save", "", "--dir", folder)
	if err := redis.Start(); err != nil {
		panic(err)
	}
	defer func() {
		_ = redis.Process.Kill()
		_ = redis.Wait()
	}()
	for begun := time.Now(); ; time.Sleep(time.Millisecond) {
		if _, err := os.Stat(server); err == nil {
			return m.Run()
		} else if time.Since(begun) > 10*time.Second {
			panic("[timing] redis-server has no socket after 10 s")
		}
	}
}

// store gives the URL of one that belongs to this test alone.
func store(t *testing.T) string {
	t.Helper()
	if server != "" {
		return "redis+unix://" + server + "?prefix=" + t.Name() + ":"
	}
	return "file:" + t.TempDir() + "/locks"
}

func TestAClientSaysWhatRunsIt(t *testing.T) {
	module := connect(t).Module()
	if (module == "wasm") != (server != "") {
		t.Fatal(module)
	}
	t.Setenv("FENCELOCK_MODULE", "java")
	_, err := Connect(t.Context(), store(t))
	expect(t, err, ErrInvalidArgument)
}

func TestWhatTheModuleHasNotIsRefusedByName(t *testing.T) {
	t.Setenv("FENCELOCK_MODULE", "wasm")
	for _, url := range []string{"file:locks", "memory:", "zookeeper://127.0.0.1:1"} {
		_, err := Connect(t.Context(), url)
		expect(t, err, ErrUnsupported)
	}
}

// A client has the module remember a thousand plain locks.
func TestLocksAreTakenTogetherAfterManyOthers(t *testing.T) {
	client := connect(t)
	// So that the thousandth is not the first of two.
	expect(t, locked(t, client, "alone").Unlock(t.Context()), nil)
	for number := range 1100 {
		names := []string{fmt.Sprint("a", number), fmt.Sprint("b", number)}
		limit, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		leases, err := client.LockAll(limit, names)
		cancel()
		expect(t, err, nil)
		for _, lease := range leases {
			expect(t, lease.Unlock(t.Context()), nil)
		}
	}
}

func TestALingeringLockGoesToTheNextCallerAtOnce(t *testing.T) {
	client := connect(t)
	linger := Linger(50 * time.Millisecond)
	for range 200 {
		held := locked(t, client, "a", linger)
		next := make(chan *Lease)
		go func() { next <- locked(t, client, "a", linger) }()
		time.Sleep(100 * time.Microsecond)
		expect(t, held.Unlock(t.Context()), nil)
		select {
		case lease := <-next:
			expect(t, lease.Unlock(t.Context()), nil)
		case <-time.After(2 * time.Second):
			t.Fatal("[timing] the next caller was not woken")
		}
	}
}
