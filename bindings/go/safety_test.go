package fencelock

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

// lockOnce connects with these options, and returns the first error of connecting and locking.
func lockOnce(t *testing.T, url string, options ...ClientOption) error {
	options = append(options, ConnectTimeout(testredis.HangLimit), ResponseTimeout(testredis.HangLimit))
	client, err := Connect(t.Context(), url, options...)
	if err != nil {
		return err
	}
	defer client.Close()
	_, err = client.Lock(t.Context(), "a", TTL(5*time.Minute))
	return err
}

func TestAnEvictingServerNeedsTheOption(t *testing.T) {
	t.Parallel()
	url := testredis.Start(t, "maxmemory 100mb", "maxmemory-policy allkeys-lru").URL()
	if err := lockOnce(t, url); !errors.Is(err, ErrUnsupported) {
		t.Fatalf("without the option: %v", err)
	}
	testredis.Must(t, lockOnce(t, url, DangerAcceptUnsafeServer()))
}

func TestTheRecoveryPauseIsCheckedAndLimitsTheTTL(t *testing.T) {
	t.Parallel()
	url := testredis.Start(t).URL()
	testredis.Must(t, lockOnce(t, url, RecoveryPause(0)))
	for pause, want := range map[time.Duration]string{
		-time.Second:    "RecoveryPause is negative",
		30:              "recovery_pause is",
		2 * time.Second: "but recovery_pause is 2s",
	} {
		err := lockOnce(t, url, RecoveryPause(pause))
		if !errors.Is(err, ErrInvalidArgument) || !strings.Contains(err.Error(), want) {
			t.Errorf("a pause of %v: %v", pause, err)
		}
	}
}
