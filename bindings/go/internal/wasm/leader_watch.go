package wasm

import (
	"context"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

type leaderWatch struct {
	client *client
	name   string
	// known is the ID of the holder that was returned last, or empty for a free lock. It is unset before the first result.
	known    string
	hasKnown bool
}

func (c *client) WatchLeader(name string) (engine.LeaderWatch, error) {
	return &leaderWatch{client: c, name: name}, nil
}

func (w *leaderWatch) Next(ctx context.Context) (engine.Inspection, error) {
	s, err := w.client.sessionFor(w.name)
	if err != nil {
		return engine.Inspection{}, err
	}
	knownLength := int32(-1)
	if w.hasKnown {
		knownLength = int32(len(w.known))
	}
	result, err := s.callOrGiveUp(ctx, func(call uint32, now float64) {
		s.writeInput([]byte(w.name + w.known))
		s.module.Xwatch(int32(call), int32(len(w.name)), knownLength, now)
	})
	if err != nil {
		return engine.Inspection{}, err
	}
	seen, err := readInspection(result.text)
	w.known, w.hasKnown = "", true
	if len(seen.Holders) > 0 {
		w.known = seen.Holders[0].ID
	}
	return seen, err
}

func (*leaderWatch) Free() {}
