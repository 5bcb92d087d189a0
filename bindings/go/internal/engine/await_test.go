package engine

import (
	"context"
	"errors"
	"testing"
	"time"
)

var (
	errCancelled = errors.New("cancelled")
	errHeld      = errors.New("still held")
)

// acquirePastDeadline waits for an acquire whose context's deadline is over.
func acquirePastDeadline(t *testing.T, wait time.Duration, done chan error) error {
	ctx, stop := context.WithDeadline(t.Context(), time.Now())
	defer stop()
	_, err := AwaitAcquire(ctx, wait, done, func() error { return errCancelled },
		func(result error) ([]Lease, error) { return nil, result })
	return err
}

func TestASingleAttemptIsCancelledAtTheDeadline(t *testing.T) {
	if err := acquirePastDeadline(t, 0, nil); err != errCancelled {
		t.Fatal(err)
	}
}

func TestAWaitWithoutAResultReturnsBeforeItIsFinished(t *testing.T) {
	for _, want := range []error{errHeld, errCancelled} {
		done := make(chan error, 1)
		var overdue *Overdue
		if err := acquirePastDeadline(t, time.Second, done); !errors.As(err, &overdue) {
			t.Fatal(err)
		}
		if want == errHeld {
			done <- errHeld
		}
		if _, err := overdue.Finish(); err != want {
			t.Fatalf("the acquire ended with %v, not with %v", err, want)
		}
	}
}
