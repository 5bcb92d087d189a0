package gocronfencelock

import (
	"context"
	"errors"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// verbosityWarn is the level of a warning in [engine.Log].
const verbosityWarn = 2

func warn(message, lock string) { engine.Log(verbosityWarn, message, "lock", lock) }

// warnIfSkipped logs a failure for which the scheduler skips a run. gocron itself logs none, and drops an elector's.
func warnIfSkipped(ctx context.Context, lock string, err error) {
	if err != nil && !errors.Is(err, ErrElsewhere) && ctx.Err() == nil {
		warn("a run of a job is skipped: "+err.Error(), lock)
	}
}
