package fencelock

import (
	"time"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// ClientOption is an option of [Connect].
type ClientOption struct {
	set func(*engine.ClientOptions)
}

// LockOption is an option of [Client.Lock], [Client.TryLock] and [Client.WithLock].
type LockOption struct {
	// named is the engine's option, unless its name is empty.
	named engine.Option
	// set makes the changes that one named option can't.
	set func(*engine.Lock)
	// wait is the value of WaitAtMost, if limitsWait is true.
	wait       time.Duration
	limitsWait bool
	// keep is the value of Keep; 0 for other options.
	keep time.Duration
	// isInvalidForElection is true for the options that Election.Campaign rejects.
	isInvalidForElection bool
}

// WaitAtMost limits how long [Client.Lock] and [Client.WithLock] wait for the lock. It does not limit the work under
// the lock. By default, they wait until the context is done. With 0, they make one attempt.
// A recovery pause of Redis can add up to 1.2 s, once. It does not prolong the context's deadline.
func WaitAtMost(limit time.Duration) LockOption {
	if limit <= 0 {
		return LockOption{limitsWait: true}
	}
	return LockOption{wait: max(limit, time.Millisecond), limitsWait: true}
}

// TTL is how long a crashed holder blocks the others: 50 ms to 1 h, without [Renew] to 24 h. Default 10 s, on
// Kubernetes 30 s.
func TTL(ttl time.Duration) LockOption {
	return LockOption{named: engine.TimeOption("ttl", ttl)}
}

// Renew says whether the lease is renewed in the background, at each third of its TTL. Without renewal, the lease ends
// after its TTL. Default true.
func Renew(renew bool) LockOption {
	return LockOption{named: engine.FlagOption("renew", renew)}
}

// MaxHold is the longest time that a lease is held. Then it is lost, and the lock is free. Default: no limit.
func MaxHold(limit time.Duration) LockOption {
	return LockOption{named: engine.TimeOption("max_hold", limit)}
}

// ConfirmRelease is whether [Client.WithLock] and [Lease.Close] wait for the server's response. Without that wait, a
// critical section takes one round trip instead of two. A loss that only the response shows is then logged, not returned.
// [Lease.Unlock] always waits. Default true.
func ConfirmRelease(confirm bool) LockOption {
	return LockOption{named: engine.FlagOption("confirm_release", confirm)}
}

// OutlastOutage is whether a wait without a deadline or [WaitAtMost] continues through an outage of any length. Default
// false: the wait fails with [ErrUnavailable] after 30 s without the server.
func OutlastOutage(outlast bool) LockOption {
	return LockOption{named: engine.FlagOption("outlast_outage", outlast)}
}

// MinReplicas is how many replicas of the server must have the lock before it is granted or renewed. Default 0.
func MinReplicas(count int) LockOption {
	return LockOption{named: engine.CountOption("min_replicas", count)}
}

// Shared says whether others may hold the lock too if they also set Shared: a read-write lock. Without Shared, one
// writer holds it alone.
func Shared(shared bool) LockOption {
	return LockOption{isInvalidForElection: shared, named: engine.FlagOption("shared", shared)}
}

// Slots is how many holders the lock may have at a time, 1 to 1024: a semaphore. [Lease.Slot] is a holder's slot.
// By default, one client holds the lock alone.
func Slots(count int) LockOption {
	return LockOption{isInvalidForElection: true, named: engine.CountOption("slots", count)}
}

// Linger is how long this client may keep the lock for its own goroutines while another client waits: 1 ms to 1 s, such
// as 20 ms. The next goroutine gets the lock in microseconds. By default, each release goes to the server.
//
// Close the client before the program ends. Otherwise other clients may have to wait for the [TTL].
func Linger(limit time.Duration) LockOption {
	return LockOption{isInvalidForElection: true, named: engine.TimeOption("linger", limit)}
}

// Label is a text about the holder that [Client.Inspect] shows: 128 bytes at most. The default, and an empty text,
// name the host and the process.
func Label(label string) LockOption {
	return LockOption{named: engine.TextOption("label", label)}
}

// Group is the name under which the lock appears in metrics, such as "invoices": 1 to 64 bytes. Leave IDs out of it, as
// a process tracks at most 100 groups. Default "default".
func Group(group string) LockOption {
	return LockOption{named: engine.TextOption("group", group)}
}

// Prefix is prepended to every lock's name. Clients with different prefixes don't exclude each other.
func Prefix(prefix string) ClientOption {
	return ClientOption{func(o *engine.ClientOptions) { o.Prefix = &prefix }}
}

// ConnectTimeout is how long connecting may take. Default 5 s.
func ConnectTimeout(limit time.Duration) ClientOption {
	return ClientOption{func(o *engine.ClientOptions) { o.ConnectTimeout = &limit }}
}

// ResponseTimeout is how long the server may take to respond to a request. Default 5 s.
func ResponseTimeout(limit time.Duration) ClientOption {
	return ClientOption{func(o *engine.ClientOptions) { o.ResponseTimeout = &limit }}
}

// RecoveryPause is how long Redis grants no lock after a restart or a fail-over, so that holders can restore their
// leases: 1 s to 1 h, or 0 for no pause. No TTL may be longer. [Connect] fails with [ErrInvalidArgument] for any other
// value, if the URL's recovery_pause differs, and for a pause on another store. Default: about 1 s, which limits no TTL.
func RecoveryPause(pause time.Duration) ClientOption {
	return ClientOption{func(o *engine.ClientOptions) { o.RecoveryPause = &pause }}
}

// DangerAcceptUnsafeServer takes locks on a Redis that reports that it can't keep them, such as one with the eviction
// policy allkeys-lru. Two clients can then hold one lock. Without it, [Connect] and each acquire fail with
// [ErrUnsupported].
func DangerAcceptUnsafeServer() ClientOption {
	return ClientOption{func(o *engine.ClientOptions) { o.AcceptUnsafeServer = true }}
}

// Lazy makes the client connect at the first use of a lock. [Connect] then only checks URL and options.
func Lazy() ClientOption {
	return ClientOption{func(o *engine.ClientOptions) { o.IsLazy = true }}
}

// TLSCA sets the CA certificates to trust instead of the system's, as PEM text. TLS options need a rediss://,
// postgres://, kubernetes:// or zookeeper+tls:// URL.
func TLSCA(pem string) ClientOption {
	return ClientOption{func(o *engine.ClientOptions) { o.TLSCA = &pem }}
}

// TLSCert sets the client certificate with its chain, and the private key, both as PEM text.
func TLSCert(cert, key string) ClientOption {
	return ClientOption{func(o *engine.ClientOptions) { o.TLSCert, o.TLSKey = &cert, &key }}
}

// TLSServerName is the name that the server's certificate must be for. Default: the URL's host.
func TLSServerName(name string) ClientOption {
	return ClientOption{func(o *engine.ClientOptions) { o.TLSServerName = &name }}
}

// TLSMinVersion is the oldest TLS version to accept: "1.2" or "1.3". Default "1.2".
func TLSMinVersion(version string) ClientOption {
	return ClientOption{func(o *engine.ClientOptions) { o.TLSMinVersion = &version }}
}

// DangerAcceptInvalidCerts accepts any certificate. An attacker on the network can then read the password and grant
// locks, so use it only for experiments.
func DangerAcceptInvalidCerts() ClientOption {
	return ClientOption{func(o *engine.ClientOptions) { o.AcceptInvalidCerts = true }}
}
