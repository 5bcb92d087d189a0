package fencelock

import (
	"context"
	"errors"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// The kinds of errors. Compare an error to them with [errors.Is].
var (
	// ErrTimeout: the timeout expired while another client still held the lock.
	ErrTimeout = errors.New("the lock was not acquired in time")
	// ErrWouldDeadlock: the caller holds this lock already, and would wait for itself.
	ErrWouldDeadlock = errors.New("the call would wait for itself")
	// ErrNotHeld: there is nothing to release, as the lease was unlocked before.
	ErrNotHeld = errors.New("the lock is not held")
	// ErrLost: the lease ended while it was in use. [Error.Loss] says why.
	ErrLost = errors.New("the lock was lost")
	// ErrUnavailable: the server can't be reached, or can't serve at the moment.
	ErrUnavailable = errors.New("the server is not available")
	// ErrDenied: the server refused the password, the user or a command.
	ErrDenied = errors.New("the server refused the password, the user or a command")
	// ErrCancelled: the context was cancelled.
	ErrCancelled = errors.New("the wait was cancelled")
	// ErrClosed: the client was closed.
	ErrClosed = errors.New("the client was closed")
	// ErrInvalidArgument: an argument, an option or the URL is wrong, or conflicts with what the server has.
	ErrInvalidArgument = errors.New("an argument is wrong")
	// ErrUnsupported: this build or this server lacks the requested feature.
	ErrUnsupported = errors.New("this server does not support the call")
	// ErrBackend: the server responded with an error.
	ErrBackend = errors.New("the server answered with an error")
	// ErrInternal: a bug in fencelock.
	ErrInternal = errors.New("a bug in fencelock")
)

var kinds = map[int]error{
	engine.Timeout:         ErrTimeout,
	engine.WouldDeadlock:   ErrWouldDeadlock,
	engine.NotHeld:         ErrNotHeld,
	engine.Lost:            ErrLost,
	engine.Unavailable:     ErrUnavailable,
	engine.Denied:          ErrDenied,
	engine.Cancelled:       ErrCancelled,
	engine.Closed:          ErrClosed,
	engine.InvalidArgument: ErrInvalidArgument,
	engine.Unsupported:     ErrUnsupported,
	engine.Backend:         ErrBackend,
	engine.Internal:        ErrInternal,
}

// LossReason says why a lease was lost.
type LossReason int

const (
	// LossNone: the lease was not lost.
	LossNone LossReason = 0
	// LossExpired: the lease ended before it could be renewed.
	LossExpired LossReason = 1
	// LossRefused: the server no longer has the lease, after ForceRelease, a deleted key or a loss of data.
	LossRefused LossReason = 2
	// LossMaxHold: the lease was held for MaxHold.
	LossMaxHold LossReason = 3
	// LossClosed: the client was closed.
	LossClosed LossReason = 4
	// LossForked: the process forked. The lease stays with the parent.
	LossForked LossReason = 5
	// LossSession: the session with ZooKeeper ended.
	LossSession LossReason = 6
	// LossFailedOver: another server took over, and does not know of the lease.
	LossFailedOver LossReason = 7
)

var lossNames = [...]string{
	"none", "expired", "refused", "max_hold", "closed", "forked", "session", "failed_over",
}

func (r LossReason) String() string {
	if r < 0 || int(r) >= len(lossNames) {
		return "unknown"
	}
	return lossNames[r]
}

// Error is the type of the errors that fencelock returns. It never contains a password.
type Error struct {
	// Kind is one of the Err… values; errors.Is finds it.
	Kind error
	// Code is the kind's numeric code, which is the same in every language.
	Code int
	// Message says what happened, to which lock, and what to do.
	Message string
	// Lock is the lock's name; empty for an error without a lock.
	Lock string
	// Loss is why the lease was lost, if Kind is ErrLost.
	Loss LossReason
	// Retryable says whether the same call may succeed later.
	Retryable bool
	// Ambiguous says whether the server may have executed the command although no response arrived.
	Ambiguous bool
	// Holder is who held the lock, if Kind is ErrTimeout; the first holder if there were several. It is nil if the lock had
	// just become free, or the server did not name the holder within 200 ms, or within 20 ms of a context's deadline.
	Holder *Holder
	// Replies has the replies of all commands if one command of a [Fenced] call has failed, with the text of each failure.
	Replies []any
	causes  []error
	// isBusy is true if a single attempt found the lock taken, which TryLock doesn't report as an error.
	isBusy bool
	// isServerFull is true if Redis has refused the call because it is at its maxmemory.
	isServerFull bool
	// measuredCode is the code under which the engine counted a failed acquire, or 0. It differs from Code if a context's
	// deadline turned a cancellation into a timeout.
	measuredCode int
}

// Error returns the message. If a test has built the error without a message, Error returns the text of the error's
// kind.
func (e *Error) Error() string {
	switch {
	case e.Message != "":
		return "fencelock: " + hidePasswords(e.Message)
	case e.Kind != nil:
		return "fencelock: " + e.Kind.Error()
	default:
		return "fencelock: unknown error"
	}
}

// Unwrap returns the kind, and the errors of a context that was done.
func (e *Error) Unwrap() []error {
	if e.Kind == nil {
		return e.causes
	}
	return append([]error{e.Kind}, e.causes...)
}

// invalidArgument returns the error for an argument that this package rejects without calling the engine.
func invalidArgument(message string) error {
	return &Error{Kind: ErrInvalidArgument, Code: engine.InvalidArgument, Message: message}
}

// publicError converts an [engine.Failure] to an [*Error]. Other errors, and nil, are returned unchanged.
func publicError(err error) error {
	failure, isFailure := err.(*engine.Failure)
	if !isFailure {
		return err
	}
	e := &Error{
		Kind:         kinds[failure.Code],
		Code:         failure.Code,
		Message:      hidePasswords(failure.Message),
		Lock:         failure.Lock,
		Loss:         LossReason(failure.Loss),
		Retryable:    failure.Retryable,
		Ambiguous:    failure.Ambiguous,
		Holder:       (*Holder)(failure.Holder),
		isServerFull: failure.IsServerFull,
	}
	if e.Kind == ErrTimeout {
		e.causes = []error{context.DeadlineExceeded}
	}
	return e
}
