// Package engine is what the public API asks of whatever carries out its calls: fencelock's native library, or the
// same client as a WebAssembly module.
package engine

import (
	"context"
	"crypto/tls"
	"math"
	"strconv"
	"strings"
	"time"
)

// Forever is a time without limit.
const Forever = time.Duration(math.MaxInt64)

// Engine makes clients.
type Engine interface {
	// Connect makes a client, and connects it unless it is lazy. It ends with a Failure when ctx is done.
	Connect(ctx context.Context, options *ClientOptions) (Client, error)
	// SetLog has Log called for what is at least this grave: 0 nothing, 1 errors, to 5 everything.
	SetLog(rank int) error
	// Measure begins or ends measuring, for all its clients. Beginning drops what was not taken.
	Measure(isOn bool)
	// TakeMeasurements returns what was measured since the last take, and every level. A series may come in parts.
	TakeMeasurements() []Series
	// Instruments lists all that it can measure.
	Instruments() []Instrument
}

// Native is the engine of fencelock's native library; nil if the program was built without that.
var Native Engine

// Log writes a line of the log; rank is 1 for errors to 5 for traces. The public API sets it.
var Log func(rank int, message string, fields ...any)

// LogValue is the value of a field of the log. The name says whether it is a number, as a lock may be called "7".
func LogValue(name, text string) any {
	if name == "fence" || strings.HasSuffix(name, "_ms") {
		if number, err := strconv.ParseInt(text, 10, 64); err == nil {
			return number
		}
	}
	return text
}

// Client is the client of one URL. Any number of goroutines may use it. Errors are Failures.
type Client interface {
	// Acquire takes a lock, or several, all or none: it waits so long at most, and makes one attempt if that is 0.
	// It returns at the deadline of ctx, with an [*Overdue] if it has not ended by then.
	Acquire(ctx context.Context, wait time.Duration, locks []Lock) ([]Lease, error)
	Inspect(ctx context.Context, name string) (Inspection, error)
	ForceRelease(ctx context.Context, name string) (bool, error)
	// ActOnToken acts on the lock if this token holds it. expiry is for [TokenSet] and [TokenAtLeast].
	ActOnToken(ctx context.Context, name, token string, action TokenAction, expiry time.Duration) (Validity, error)
	// Close lets leases go on for so long at most, releases them, and waits for that.
	Close(grace time.Duration) error
	// Free ends a client that nobody has any more.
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

// Lease is one holding of a lock.
type Lease interface {
	Fence() uint64
	Slot() int
	Replicas() int
	Waited() time.Duration
	// IsDone says whether the job was done for whose tick the lock was taken.
	IsDone() bool
	IsHeld() bool
	Remaining() time.Duration
	// Check is nil while it is held.
	Check() error
	Renew(ctx context.Context) error
	MarkDone(ctx context.Context) error
	// Release releases the lock: it is not held from here on. The function that it returns waits for the server's answer.
	// Both return when ctx is done, within the [Grace].
	Release(ctx context.Context) (answer func() error)
	// Leave is Release for the end of a scope: a lock with ConfirmRelease off has no answer to wait for.
	Leave(ctx context.Context) (answer func() error)
	// Watch has a loss told, once, to a function that must not block.
	Watch(lost func(error))
	// Unwatch has it told no more.
	Unwatch()
	// OwnerToken is the secret by which the server knows a lease that is held.
	OwnerToken() string
	// Abandon ends the lease without a release: the lock stays taken until it expires.
	Abandon()
	// Forget is for a lease that nobody has any more: one that is held is left to lapse.
	Forget()
}

// ClientOptions are how a client connects. What is nil has its default.
type ClientOptions struct {
	// Empty for that of the environment.
	URL                             string
	Prefix                          *string
	ConnectTimeout, ResponseTimeout *time.Duration
	IsLazy                          bool
	TLSCA, TLSCert, TLSKey          *string
	TLSServerName, TLSMinVersion    *string
	AcceptInvalidCerts              bool
	// Only the WebAssembly module can use it, as Go makes its connections.
	TLSConfig *tls.Config
}

// Lock describes a lock. What is nil has its default.
type Lock struct {
	Name                 string
	TTL, MaxHold, Linger *time.Duration
	Renew, Shared        *bool
	ConfirmRelease       *bool
	MinReplicas, Slots   *int
	Label, Group         *string
	// Tick makes it the lock of a job that runs once for each; it is remembered for Keep, 0 for the default.
	Tick *string
	Keep time.Duration
	// Expiry is a fixed expiry, in place of TTL and Renew.
	Expiry *time.Duration
	// Token is the value to store in the key of a lock with an Expiry.
	Token *string
}

// Inspection is what a lock was like at a moment.
type Inspection struct {
	Holders []Holder
	Waiters int
}

// Holder is somebody who holds a lock.
type Holder struct {
	ID, Label      string
	Fence          uint64
	TTL, Remaining time.Duration
	Slot           int
	Foreign        bool
}

// Codes of failures, as conformance/errors.toml has them.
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

var names = [...]string{
	Timeout: "acquire_timeout", WouldDeadlock: "would_deadlock", NotHeld: "not_held", Lost: "lost",
	Unavailable: "unavailable", Denied: "denied", Cancelled: "cancelled", Closed: "closed",
	InvalidArgument: "invalid_argument", Unsupported: "unsupported", Backend: "backend", Internal: "internal",
}

// NameOf is the name that a code has in measurements.
func NameOf(code int) string {
	if code < Timeout || code >= len(names) {
		return names[Internal]
	}
	return names[code]
}

// Failure is what went wrong.
type Failure struct {
	Code          int
	Message, Lock string
	// Loss is why a lease was lost, by its number; 0 if none was.
	Loss                 int
	Retryable, Ambiguous bool
	// ByContext says that the caller's context ended the call before its answer.
	ByContext bool
	// NeedsNative says that the URL names a backend that only the native library has.
	NeedsNative bool
}

func (f *Failure) Error() string { return f.Message }

// GaveUp is the failure of a call that its context has ended.
func GaveUp(what string) *Failure {
	return &Failure{Code: Cancelled, Message: what, ByContext: true}
}

// Unanswered is what a call fails with whose caller did not wait for the answer.
const Unanswered = "the caller did not wait for the answer"

// InBackground is what a release fails with whose caller did not wait for the answer.
const InBackground = "the context was done; the release goes on in the background"

// Answered is the answer of a release that nobody has to wait for.
func Answered() error { return nil }
