package wasm

import (
	"context"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

func (wasmEngine) DetachedName(text string) (string, error) {
	result := callClientless(func(s *session) int32 { return s.module.Xdetached_name(s.writeInput([]byte(text))) })
	return string(result.text), result.err
}

func (l *lease) Detach(keep time.Duration) (func(context.Context) (string, error), error) {
	s, keepMillis := l.session, missing
	if keep != 0 {
		keepMillis = millis(keep)
	}
	// This error remains if a bug has ended the session.
	begun := record{err: s.lostError()}
	call := s.begin(func(call uint32, now float64) {
		if begun = s.readRecord(s.module.Xdetach(l.number, int32(call), keepMillis, now)); begun.err != nil {
			begun.err = l.withName(begun.err)
			delete(s.calls, call)
		}
	})
	if begun.err != nil {
		return nil, begun.err
	}
	l.isReleased.Store(true)
	return func(ctx context.Context) (string, error) {
		call.wait(ctx)
		result, ok := engine.Await(ctx, call.done)
		if !ok {
			s.forget(call.number)
			return "", engine.CancelledByContext(engine.DetachContinuesMessage)
		}
		if result.err != nil {
			return "", result.err
		}
		return string(begun.text), nil
	}, nil
}
