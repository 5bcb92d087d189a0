// Package wasm is the host of fencelock's WebAssembly module, which is translated to Go (package module). It supplies
// sockets, a clock and goroutines, and has no lock logic. bindings/wasm/README.md describes the module's interface.
package wasm

import (
	"context"
	"os"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// urlVariable is the environment variable with the default URL.
const urlVariable = "FENCELOCK_URL"

type wasmEngine struct{}

// Engine creates clients that need no C library.
var Engine engine.Engine = wasmEngine{}

// logVerbosity is the log level of all clients, as in [engine.Engine.SetLog].
var logVerbosity atomic.Int32

func (wasmEngine) SetLog(verbosity int) error {
	logVerbosity.Store(int32(verbosity))
	return nil
}

func (wasmEngine) Connect(ctx context.Context, options *engine.ClientOptions) (engine.Client, error) {
	if err := checkUTF8(stringArgument{"the URL", &options.URL}, stringArgument{"the prefix", options.Prefix}); err != nil {
		return nil, err
	}
	c := &client{options: *options}
	s, err := newSession(&c.options)
	if err != nil {
		return nil, err
	}
	c.session.Store(s)
	if !options.IsLazy {
		connect := func(call uint32, now float64) { s.module.Xconnect(int32(call), now) }
		if _, err := s.call(ctx, connect); err != nil {
			s.stop()
			return nil, err
		}
	}
	return c, nil
}

// client implements [engine.Client]. If a bug in the module ends its session, the next call starts a new session.
type client struct {
	options engine.ClientOptions
	session atomic.Pointer[session]
}

func (c *client) current() (*session, error) {
	s := c.session.Load()
	if !s.hasEnded() {
		return s, nil
	}
	next, err := newSession(&c.options)
	if err != nil {
		return nil, err
	}
	if c.session.CompareAndSwap(s, next) {
		s.retire()
	} else {
		next.stop()
	}
	return c.session.Load(), nil
}

// sessionFor validates a lock's name, and returns the current session.
func (c *client) sessionFor(name string) (*session, error) {
	if err := checkUTF8(stringArgument{"the name", &name}); err != nil {
		return nil, err
	}
	return c.current()
}

func (c *client) Acquire(ctx context.Context, wait time.Duration, locks []engine.Lock) ([]engine.Lease, error) {
	for _, lock := range locks {
		err := checkUTF8(stringArgument{"the name", &lock.Name}, stringArgument{"the tick", lock.Tick})
		if err != nil {
			return nil, err
		}
	}
	s, err := c.current()
	if err != nil {
		return nil, err
	}
	return s.acquire(ctx, wait, locks)
}

func (c *client) Inspect(ctx context.Context, name string) (engine.Inspection, error) {
	s, err := c.sessionFor(name)
	if err != nil {
		return engine.Inspection{}, err
	}
	result, err := s.call(ctx, func(call uint32, now float64) {
		s.module.Xinspect(int32(call), s.writeInput([]byte(name)), now)
	})
	if err != nil {
		return engine.Inspection{}, err
	}
	return readInspection(result.text)
}

func (c *client) List(ctx context.Context, pattern string, limit int32) ([]engine.Inspection, error) {
	s, err := c.sessionFor(pattern)
	if err != nil {
		return nil, err
	}
	result, err := s.callOrGiveUp(ctx, func(call uint32, now float64) {
		s.module.Xlist(int32(call), s.writeInput([]byte(pattern)), limit, now)
	})
	if err != nil {
		return nil, err
	}
	return readInspections(result.text)
}

func (c *client) ForceRelease(ctx context.Context, name string) (bool, error) {
	s, err := c.sessionFor(name)
	if err != nil {
		return false, err
	}
	result, err := s.call(ctx, func(call uint32, now float64) {
		s.module.Xforce_release(int32(call), s.writeInput([]byte(name)), now)
	})
	return result.detail == 1, err
}

func (c *client) ActOnToken(
	ctx context.Context, name, token string, action engine.TokenAction, expiry time.Duration,
) (engine.Validity, error) {
	s, err := c.sessionFor(name)
	if err != nil {
		return engine.Validity{}, err
	}
	result, err := s.call(ctx, func(call uint32, now float64) {
		s.writeInput([]byte(name + token))
		s.module.Xtoken_action(int32(call), int32(len(name)), int32(len(token)), int32(action), millis(expiry), missing, now)
	})
	if err != nil {
		return engine.Validity{}, err
	}
	return engine.Validity{WasHeld: result.detail == 1, Remaining: duration(result.numericValue)}, nil
}

func (c *client) Close(grace time.Duration) error {
	s := c.session.Load()
	if s.hasEnded() {
		return nil
	}
	_, err := s.call(context.Background(), func(call uint32, now float64) {
		s.module.Xclose(int32(call), millis(grace), now)
	})
	return err
}

func (c *client) Free() {
	go func() {
		_ = c.Close(0)
		c.session.Load().retire()
	}()
}

func urlFromEnvironment() string { return os.Getenv(urlVariable) }
