package fencelock

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

func init() { engine.Log = writeEngineLog }

// The values of [engine.Engine.SetLog].
const (
	verbosityOff = iota
	verbosityError
	verbosityWarn
	verbosityInfo
	verbosityDebug
)

var (
	customLogger atomic.Pointer[slog.Logger]
	startLog     = sync.OnceFunc(func() {
		if customLogger.Load() == nil {
			setEngineVerbosity(verbosityWarn)
		}
	})
)

// SetLogger sends fencelock's log to a logger, at the levels that the logger has enabled at this moment. By default,
// warnings and errors go to slog.Default(): lost and discarded leases, failed renewals. With nil, nothing is logged.
// Where they apply, records have the string attributes lock and reason, and the numbers fence, held_ms and waited_ms.
func SetLogger(to *slog.Logger) {
	if to == nil {
		to = slog.New(slog.DiscardHandler)
	}
	customLogger.Store(to)
	for _, level := range []struct {
		level     slog.Level
		verbosity int
	}{
		{slog.LevelDebug, verbosityDebug},
		{slog.LevelInfo, verbosityInfo},
		{slog.LevelWarn, verbosityWarn},
		{slog.LevelError, verbosityError},
	} {
		if to.Enabled(context.Background(), level.level) {
			setEngineVerbosity(level.verbosity)
			return
		}
	}
	setEngineVerbosity(verbosityOff)
}

func setEngineVerbosity(verbosity int) {
	for _, engine := range engines() {
		if err := engine.SetLog(verbosity); err != nil {
			logger().Error("fencelock can't write its log", "error", err)
		}
	}
}

func logger() *slog.Logger {
	if to := customLogger.Load(); to != nil {
		return to
	}
	return slog.Default()
}

// writeEngineLog forwards an engine's log record to slog.
func writeEngineLog(verbosity int, message string, fields ...any) {
	levels := [...]slog.Level{slog.LevelError, slog.LevelError, slog.LevelWarn, slog.LevelInfo}
	to := slog.LevelDebug
	if verbosity < len(levels) {
		to = levels[verbosity]
	}
	for i, field := range fields {
		if text, isText := field.(string); isText {
			fields[i] = withoutPassword(text)
		}
	}
	logger().Log(context.Background(), to, "fencelock: "+hidePasswords(message), fields...)
}
