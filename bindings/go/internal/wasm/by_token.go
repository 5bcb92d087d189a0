package wasm

import (
	"context"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

const (
	usualResponseTimeout     = 5 * time.Second
	firstPause, longestPause = 20 * time.Millisecond, time.Second
)

// ByToken repeats its request through an outage, for the response timeout at most, as the native library does. The
// module sends it only once, and no lease is left that would repeat it.
func (c *client) ByToken(ctx context.Context, name, token string, ttl *time.Duration) (bool, error) {
	deadline := time.Now().Add(usualResponseTimeout)
	if c.options.ResponseTimeout != nil {
		deadline = time.Now().Add(*c.options.ResponseTimeout)
	}
	wasHeld, err := c.onceByToken(ctx, name, token, ttl)
	if err == nil {
		return wasHeld, nil
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	mayBeReleased := false
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		failure, isOurs := err.(*engine.Failure)
		if !isOurs || !failure.Retryable || time.Until(deadline) <= pause {
			return false, err
		}
		// After a release whose answer was lost, "not held" shows no loss.
		mayBeReleased = mayBeReleased || ttl == nil && failure.Ambiguous
		select {
		case <-ctx.Done():
			return false, failure
		case <-time.After(pause):
		}
		if wasHeld, err = c.onceByToken(ctx, name, token, ttl); err == nil {
			return wasHeld || mayBeReleased, nil
		} else if ctx.Err() != nil {
			return false, failure
		}
	}
}

func (c *client) onceByToken(ctx context.Context, name, token string, ttl *time.Duration) (bool, error) {
	if err := check(text{"the owner token", &token}); err != nil {
		return false, err
	}
	s, err := c.of(name)
	if err != nil {
		return false, err
	}
	keep := missing
	if ttl != nil {
		keep = millis(*ttl)
	}
	told, err := s.call(ctx, func(call uint32, now float64) {
		s.put([]byte(name + token))
		s.module.Xby_token(int32(call), int32(len(name)), int32(len(token)), keep, now)
	})
	return told.detail == 1, err
}
