package engine

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestAWaitEnds20MsAfterItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		begun := time.Now()
		if _, ok := Await[error](ctx, nil); ok || time.Since(begun) != 1020*time.Millisecond {
			t.Fatal(ok, time.Since(begun))
		}
	})
}

func TestAnOverdueAcquireReturnsAfter20MsAndIsCancelled300MsLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun := time.Now()
		var overdue *Overdue
		if err := acquirePastDeadline(t, time.Second, nil); !errors.As(err, &overdue) || time.Since(begun) != 20*time.Millisecond {
			t.Fatal(err, time.Since(begun))
		}
		if _, err := overdue.Finish(); err != errCancelled || time.Since(begun) != 320*time.Millisecond {
			t.Fatal(err, time.Since(begun))
		}
	})
}
