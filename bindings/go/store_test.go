package fencelock

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

// redisSocket is the socket of the tests' Redis server. It is only set for the WebAssembly module, which has no file backend.
var redisSocket string

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	if _, module, err := chooseEngine(&engine.ClientOptions{}); err != nil {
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
	redisSocket = filepath.Join(folder, "redis.sock")
	redis := exec.Command("redis-server", "--port", "0", "--unixsocket", redisSocket, "--save", "", "--dir", folder)
	if err := redis.Start(); err != nil {
		panic(err)
	}
	defer func() {
		_ = redis.Process.Kill()
		_ = redis.Wait()
	}()
	for begun := time.Now(); ; time.Sleep(time.Millisecond) {
		// The socket's file exists before the server listens.
		if socket, err := net.Dial("unix", redisSocket); err == nil {
			socket.Close()
			if err := testredis.SkipFirstPause(redisSocket); err != nil {
				panic(err)
			}
			return m.Run()
		} else if time.Since(begun) > testredis.HangLimit {
			panic("redis-server does not listen")
		}
	}
}

// storeURL returns a URL whose locks are private to this test.
func storeURL(t *testing.T) string {
	t.Helper()
	if redisSocket != "" {
		return "redis+unix://" + redisSocket + "?prefix=" + t.Name() + ":"
	}
	return "file:" + t.TempDir() + "/locks"
}

func TestModuleNamesTheEngineOfAClient(t *testing.T) {
	module := connect(t).Module()
	if (module == "wasm") != (redisSocket != "") {
		t.Fatal(module)
	}
	t.Setenv("FENCELOCK_MODULE", "java")
	_, err := Connect(t.Context(), storeURL(t))
	expect(t, err, ErrInvalidArgument)
}

func TestTheWasmModuleRefusesFileURLs(t *testing.T) {
	t.Setenv("FENCELOCK_MODULE", "wasm")
	_, err := Connect(t.Context(), "file:locks")
	expect(t, err, ErrUnsupported)
}

// The WebAssembly host caches 1,000 locks without options.
func TestLockAllWorksWhenTheLockCacheOverflows(t *testing.T) {
	client := connect(t)
	// One extra lock makes the cache overflow between the two locks of a LockAll.
	expect(t, mustLock(t, client, "alone").Unlock(t.Context()), nil)
	for number := range 1100 {
		names := []string{fmt.Sprint("a", number), fmt.Sprint("b", number)}
		limit, cancel := context.WithTimeout(t.Context(), testredis.HangLimit)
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
		held := mustLock(t, client, "a", linger, TTL(time.Hour))
		next := make(chan *Lease)
		go func() { next <- mustLock(t, client, "a", linger, TTL(time.Hour)) }()
		time.Sleep(100 * time.Microsecond)
		expect(t, held.Unlock(t.Context()), nil)
		expect(t, testredis.Receive(t, "the next caller is woken", next).Unlock(t.Context()), nil)
	}
}
