// Package engine defines the interface between the public API and its two implementations: fencelock's C library
// (package native), and the same client as a WebAssembly module (package wasm).
package engine

import (
	"context"
	"crypto/tls"
	"math"
	"strconv"
	"strings"
	"time"
)

// Forever is the duration that stands for no timeout.
const Forever = time.Duration(math.MaxInt64)

// Engine creates clients, and controls their logging and measuring.
type Engine interface {
	// Connect creates a client, and connects it unless it is lazy. It returns a Failure if ctx is done first.
	Connect(ctx context.Context, options *ClientOptions) (Client, error)
	// SetLog sets which records are passed to Log: 0 for none, 1 for errors only, up to 5 for all.
	SetLog(verbosity int) error
	// Measure turns measuring on or off for all clients. Turning it on discards measurements that were not collected.
	Measure(isOn bool)
	// TakeMeasurements returns what was measured since the last call, and the current value of every level. A series may
	// appear more than once, as clients may measure separately.
	TakeMeasurements() []Series
	// Instruments lists everything that the engine can measure.
	Instruments() []Instrument
	// DetachedName returns the name of the lock whose lease a text of [Lease.Detach] stands for.
	DetachedName(text string) (string, error)
	// Fencer returns the Fencer for a fencing token without its lease. name includes the client's prefix.
	Fencer(name string, fence uint64) Fencer
	// OpenFile opens a fenced file for a fencing token without its lease.
	OpenFile(path string, fence uint64) (File, error)
}

// Native is the engine of fencelock's C library; nil if the program was built without that library.
var Native Engine

// Log writes a log record; verbosity is 1 for errors up to 5 for traces. Package fencelock assigns it.
var Log func(verbosity int, message string, fields ...any)

// LogValue converts a log field to a number or a string. The field's name decides, as a lock may be called "7".
func LogValue(name, text string) any {
	if name == "fence" || strings.HasSuffix(name, "_ms") {
		if number, err := strconv.ParseInt(text, 10, 64); err == nil {
			return number
		}
	}
	return text
}

// Client is an engine's client for one URL. It is safe for concurrent use. Its errors are of type *Failure.
type Client interface {
	// Acquire acquires all of the locks or none. It waits for at most wait, and makes a single attempt if wait is 0.
	// It returns at the deadline of ctx, with an [*Overdue] if the acquire has not ended by then.
	Acquire(ctx context.Context, wait time.Duration, locks []Lock) ([]Lease, error)
	// Join combines one or more leases of this client into a set. The set reports the error of its first lost lease.
	// Forgetting the set doesn't affect the leases.
	Join(leases []Lease) Holding
	Inspect(ctx context.Context, name string) (Inspection, error)
	List(ctx context.Context, pattern string, limit int32) ([]Inspection, error)
	// WatchLeader returns a watch of a lock's first holder. It sends no request.
	WatchLeader(name string) (LeaderWatch, error)
	ForceRelease(ctx context.Context, name string) (bool, error)
	// ActOnToken acts on the lock if this token holds it. expiry is for [TokenSet] and [TokenAtLeast].
	ActOnToken(ctx context.Context, name, token string, action TokenAction, expiry time.Duration) (Validity, error)
	// Close waits up to grace for leases to be unlocked, then releases the remaining ones and waits for the responses.
	Close(grace time.Duration) error
	// Free releases the resources of a client that was garbage-collected.
	Free()
}

// LeaderWatch follows the first holder of a lock. It is not safe for concurrent use.
type LeaderWatch interface {
	// Next waits until that holder differs from the one that it returned last. The first call returns the present state.
	Next(ctx context.Context) (Inspection, error)
	Free()
}

// TokenAction is what [Client.ActOnToken] does. The numbers are those of the C library and of the WebAssembly module.
type TokenAction int32

const (
	// TokenCheck changes nothing.
	TokenCheck TokenAction = 0
	// TokenRelease releases the lock, and hands it to the first waiter.
	TokenRelease TokenAction = 1
	// TokenSet sets the expiry, also to a shorter one. 0 releases the lock.
	TokenSet TokenAction = 2
	// TokenAtLeast renews a lease, and never shortens it.
	TokenAtLeast TokenAction = 4
)

// Validity is the result of a [TokenAction].
type Validity struct {
	// WasHeld says whether the token held the lock.
	WasHeld bool
	// Remaining is how long the lock is safe, counted from the start of the call. It allows for clock drift.
	Remaining time.Duration
}

// Holding is an engine's handle for a lease, or for a set of leases.
type Holding interface {
	Fencer
	IsHeld() bool
	Remaining() time.Duration
	// Check returns nil while the lease is held, and otherwise the reason why it is not.
	Check() error
	// Release starts the release, and the lease counts as not held from then on. The returned function waits for the
	// server's response. Both return at most [GracePeriod] after ctx is done.
	Release(ctx context.Context) (awaitResponse func() error)
	// Leave is Release for the end of a scope: with ConfirmRelease off, there is no response to wait for.
	Leave(ctx context.Context) (awaitResponse func() error)
	// Watch registers a function that is called once if the lease is lost. The function must not block.
	Watch(onLoss func(error))
	// Unwatch removes the function that Watch registered.
	Unwatch()
	// Forget frees the handle of a lease or set that the program no longer references. It releases nothing: a renewed
	// lease stays held until its client closes.
	Forget()
}

// Lease is an engine's handle for one grant of a lock.
type Lease interface {
	Holding
	Fence() uint64
	Slot() int
	Replicas() int
	Waited() time.Duration
	// IsDone reports whether the job had already finished for the lock's Tick.
	IsDone() bool
	Renew(ctx context.Context) error
	MarkDone(ctx context.Context) error
	// Detach ends the lease, and leaves its lock taken for keep; 0 means the TTL. After an error, the lease is unchanged.
	// The returned function waits for the text, at most until [GracePeriod] after ctx is done.
	Detach(keep time.Duration) (awaitText func(ctx context.Context) (string, error), err error)
	// OwnerToken returns the secret that identifies a held lease on the server.
	OwnerToken() string
	// Abandon ends the lease without a release: the lock stays taken until it expires.
	Abandon()
}

// ClientOptions holds the options of a client. A nil field means the default.
type ClientOptions struct {
	// URL is empty to use the environment variable FENCELOCK_URL.
	URL                             string
	Prefix                          *string
	ConnectTimeout, ResponseTimeout *time.Duration
	RecoveryPause                   *time.Duration
	AcceptUnsafeServer              bool
	IsLazy                          bool
	TLSCA, TLSCert, TLSKey          *string
	TLSServerName, TLSMinVersion    *string
	AcceptInvalidCerts              bool
	// TLSConfig works only with the WebAssembly module, whose connections are opened by Go.
	TLSConfig *tls.Config
	// Login calls the program's credentials function.
	Login *Login
}

// Inspection is a snapshot of the holders and waiters of a lock.
type Inspection struct {
	Name    string
	Holders []Holder
	Waiters int
}

// Holder describes one holder of a lock.
type Holder struct {
	ID, Label      string
	Fence          uint64
	TTL, Remaining time.Duration
	Slot           int
	Foreign        bool
}

// The codes of a Failure, as conformance/errors.toml numbers them.
const (
	Timeout = iota + 1
	WouldDeadlock
	NotHeld
	Lost
	Unavailable
	Denied
	Cancelled
	Closed
	InvalidArgument
	Unsupported
	Backend
	Internal
)

var codeNames = [...]string{
	Timeout: "acquire_timeout", WouldDeadlock: "would_deadlock", NotHeld: "not_held", Lost: "lost",
	Unavailable: "unavailable", Denied: "denied", Cancelled: "cancelled", Closed: "closed",
	InvalidArgument: "invalid_argument", Unsupported: "unsupported", Backend: "backend", Internal: "internal",
}

// CodeName returns the name of an error code, as it appears in measurements.
func CodeName(code int) string {
	if code < Timeout || code >= len(codeNames) {
		return codeNames[Internal]
	}
	return codeNames[code]
}

// Failure is an engine's error, which package fencelock converts to its public Error.
type Failure struct {
	Code          int
	Message, Lock string
	// Loss is the numeric reason why a lease was lost; 0 for other errors.
	Loss                 int
	Retryable, Ambiguous bool
	// IsServerFull is true if Redis has refused the call because it is at its maxmemory.
	IsServerFull bool
	// Holder is who held the lock at a Timeout, if that is known.
	Holder *Holder
	// ByContext is true if the caller's context ended the call before its response came.
	ByContext bool
	// NeedsNative is true if the URL names a backend that only the C library supports.
	NeedsNative bool
}

func (f *Failure) Error() string { return f.Message }

// CancelledByContext returns the failure of a call that was ended by its context.
func CancelledByContext(message string) *Failure {
	return &Failure{Code: Cancelled, Message: message, ByContext: true}
}

// NoResponseMessage is the error message of a call whose context ended before the response came.
const NoResponseMessage = "the caller did not wait for the answer"

// ReleaseContinuesMessage is the error message of a release whose context ended before the response came.
const ReleaseContinuesMessage = "the context was done; the release goes on in the background"

// DetachContinuesMessage is the error message of a detach whose context ended before the response came.
const DetachContinuesMessage = "the context was done during Detach, so nobody can adopt the lease; wait for the lock to expire"

// NothingToAwait is what [Holding.Release] and [Holding.Leave] return if there is no response to wait for.
func NothingToAwait() error { return nil }
