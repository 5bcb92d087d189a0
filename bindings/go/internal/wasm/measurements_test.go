package wasm

import (
	"slices"
	"testing"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

func registeredSessions() int {
	measuredSessions.Lock()
	defer measuredSessions.Unlock()
	return len(measuredSessions.sessions)
}

func TestAFreedClientIsForgottenButNotItsMeasurements(t *testing.T) {
	engine.Log = func(int, string, ...any) {}
	Engine.Measure(true)
	defer Engine.Measure(false)
	client, err := Engine.Connect(t.Context(), &engine.ClientOptions{URL: "redis+unix://" + t.TempDir() + "/none", IsLazy: true})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := client.Acquire(t.Context(), 0, []engine.Lock{{Name: "a"}}); err == nil || registeredSessions() != 1 {
		t.Fatal(err, registeredSessions())
	}
	client.Free()
	testredis.Eventually(t, "the session is forgotten", func() bool { return registeredSessions() == 0 })
	if all := Engine.TakeMeasurements(); !slices.ContainsFunc(all, func(series engine.Series) bool {
		return series.Name == "fencelock.acquires" && series.Attributes["fencelock.outcome"] == "unavailable"
	}) {
		t.Fatal(all)
	}
}
