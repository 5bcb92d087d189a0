package redsync

import (
	"errors"
	"fmt"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"github.com/fencelock/fencelock/bindings/go/internal/dropin"
	"github.com/fencelock/fencelock/bindings/go/redsync/internal/pool"
	original "github.com/go-redsync/redsync/v4"
)

// The errors are redsync's own, so that code which still imports redsync recognizes them.
var (
	// ErrFailed: the context ended the wait for the lock.
	ErrFailed = original.ErrFailed
	// ErrExtendFailed: the response to Extend came after the new expiry had passed.
	ErrExtendFailed = original.ErrExtendFailed
	// ErrLockAlreadyExpired: Unlock found the lock free.
	ErrLockAlreadyExpired = original.ErrLockAlreadyExpired
)

type (
	// ErrTaken says that the mutex doesn't hold the lock, or did not get it. Calls return a pointer to it.
	ErrTaken = original.ErrTaken
	// ErrNodeTaken is redsync's error for a minority of servers. No call returns it here.
	ErrNodeTaken = original.ErrNodeTaken
	// RedisError wraps a *fencelock.Error about the server. Calls return a pointer to it.
	RedisError = original.RedisError
)

func takenError() error { return &ErrTaken{Nodes: []int{0}} }

func isTaken(err error) bool {
	_, ok := errors.AsType[*ErrTaken](err)
	return ok
}

// isRetryable reports whether another try may get the lock after this error.
func isRetryable(err error) bool {
	ours, ok := errors.AsType[*fencelock.Error](err)
	return isTaken(err) || ok && ours.Retryable
}

// toRedsyncError wraps an error in redsync's RedisError, except an invalid argument, which is not the server's fault.
func toRedsyncError(err error) error {
	if errors.Is(err, fencelock.ErrInvalidArgument) {
		return err
	}
	if dropin.IsOfFullServer(err) {
		err = fmt.Errorf("%w %w", pool.FullServerError, err)
	}
	return &RedisError{Err: err}
}
