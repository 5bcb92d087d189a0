// Package wasm runs fencelock's WebAssembly module, which is translated to Go (package module): it has the sockets, the
// clock and the goroutines that the module lacks, and decides nothing. bindings/wasm/README.md describes the interface.
package wasm

import (
	"context"
	"os"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// urlVariable names the server if no URL is given.
const urlVariable = "FENCELOCK_URL"

type factory struct{}

// Engine makes clients without the native library.
var Engine engine.Engine = factory{}

// logRank is how grave a line of the log is at least: all clients tell it.
var logRank atomic.Int32

func (factory) SetLog(rank int) error {
	logRank.Store(int32(rank))
	return nil
}

func (factory) Connect(ctx context.Context, options *engine.ClientOptions) (engine.Client, error) {
	if err := check(text{"the URL", &options.URL}, text{"the prefix", options.Prefix}); err != nil {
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

// client is the client of one URL. After a bug in the module, the next call gets a new one.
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

// of is current, for a call about the lock of this name.
func (c *client) of(name string) (*session, error) {
	if err := check(text{"the name", &name}); err != nil {
		return nil, err
	}
	return c.current()
}

func (c *client) Acquire(ctx context.Context, wait time.Duration, locks []engine.Lock) ([]engine.Lease, error) {
	for _, lock := range locks {
		err := check(text{"the name", &lock.Name}, text{"the label", lock.Label}, text{"the tick", lock.Tick},
			text{"the group", lock.Group})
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
	s, err := c.of(name)
	if err != nil {
		return engine.Inspection{}, err
	}
	told, err := s.call(ctx, func(call uint32, now float64) {
		s.module.Xinspect(int32(call), s.put([]byte(name)), now)
	})
	if err != nil {
		return engine.Inspection{}, err
	}
	return readInspection(told.text)
}

func (c *client) ForceRelease(ctx context.Context, name string) (bool, error) {
	s, err := c.of(name)
	if err != nil {
		return false, err
	}
	told, err := s.call(ctx, func(call uint32, now float64) {
		s.module.Xforce_release(int32(call), s.put([]byte(name)), now)
	})
	return told.detail == 1, err
}

func (c *client) ActOnToken(
	ctx context.Context, name, token string, action engine.TokenAction, expiry time.Duration,
) (engine.Validity, error) {
	s, err := c.of(name)
	if err != nil {
		return engine.Validity{}, err
	}
	result, err := s.call(ctx, func(call uint32, now float64) {
		s.put([]byte(name + token))
		s.module.Xtoken_action(int32(call), int32(len(name)), int32(len(token)), int32(action), millis(expiry), missing, now)
	})
	if err != nil {
		return engine.Validity{}, err
	}
	return engine.Validity{WasHeld: result.detail == 1, Remaining: duration(result.number)}, nil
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

func environment() string { return os.Getenv(urlVariable) }
