//! The numeric constants of the header. A test compares them with `errors.toml`.

/// Success. Every other status is a number of the list below, and never reused.
pub const FENCELOCK_OK: i32 = 0;
/// The timeout elapsed while another client still held the lock.
pub const FENCELOCK_ACQUIRE_TIMEOUT: i32 = 1;
/// The call would wait for itself.
pub const FENCELOCK_WOULD_DEADLOCK: i32 = 2;
/// The lease has already been released.
pub const FENCELOCK_NOT_HELD: i32 = 3;
/// The lease was lost; `fencelock_error_loss` and `fencelock_lease_lost_reason` say why.
pub const FENCELOCK_LOST: i32 = 4;
/// The server can't be reached, or can't serve at the moment.
pub const FENCELOCK_UNAVAILABLE: i32 = 5;
/// The server refused the password, the user or a command.
pub const FENCELOCK_DENIED: i32 = 6;
/// The cancel token was fired.
pub const FENCELOCK_CANCELLED: i32 = 7;
/// The client was closed.
pub const FENCELOCK_CLOSED: i32 = 8;
/// A handle, an argument, an option or the URL is wrong; nothing was done.
pub const FENCELOCK_INVALID_ARGUMENT: i32 = 9;
/// This build or this server does not support the request.
pub const FENCELOCK_UNSUPPORTED: i32 = 10;
/// The server responded with an error.
pub const FENCELOCK_BACKEND: i32 = 11;
/// A bug in fencelock.
pub const FENCELOCK_INTERNAL: i32 = 12;

/// Not lost.
pub const FENCELOCK_LOSS_NONE: i32 = 0;
/// The lease ended before it could be renewed.
pub const FENCELOCK_LOSS_EXPIRED: i32 = 1;
/// The server no longer has the lease: released by `fencelock_force_release`, deleted or forgotten.
pub const FENCELOCK_LOSS_REFUSED: i32 = 2;
/// The lease was held for `max_hold`.
pub const FENCELOCK_LOSS_MAX_HOLD: i32 = 3;
/// The client was closed.
pub const FENCELOCK_LOSS_CLOSED: i32 = 4;
/// The process forked; the lease stays with the parent.
pub const FENCELOCK_LOSS_FORKED: i32 = 5;
/// The session with `ZooKeeper` ended.
pub const FENCELOCK_LOSS_SESSION: i32 = 6;
/// Another server took over, and does not know of the lease.
pub const FENCELOCK_LOSS_FAILED_OVER: i32 = 7;

/// The error has no detail.
pub const FENCELOCK_DETAIL_NONE: i32 = 0;
/// Redis accepted the login, but the user lacks a permission.
pub const FENCELOCK_DETAIL_NO_PERMISSION: i32 = 1;
/// Nobody holds the lock on PostgreSQL. The transaction of its last holder is still open, or another
/// waiter is first.
pub const FENCELOCK_DETAIL_OPEN_TRANSACTION: i32 = 2;

/// Changes nothing.
pub const FENCELOCK_TOKEN_CHECK: i32 = 0;
/// Releases the lock.
pub const FENCELOCK_TOKEN_RELEASE: i32 = 1;
/// Sets the expiry to `time_ms` from now, or removes it for `INT64_MAX`. 0 releases the lock.
pub const FENCELOCK_TOKEN_SET: i32 = 2;
/// Adds `time_ms` to the expiry, which may be negative. A lock without an expiry stays as it is,
/// and so does one that would have no time left.
pub const FENCELOCK_TOKEN_ADD: i32 = 3;
/// As `fencelock_renew_by_token`.
pub const FENCELOCK_TOKEN_AT_LEAST: i32 = 4;
/// Releases the lock by force if its holder has the id that is given as the token.
pub const FENCELOCK_TOKEN_RELEASE_HOLDER: i32 = 5;
/// Sets the expiry to `time_ms` from now, which is above 0. A lock without an expiry stays as it is.
pub const FENCELOCK_TOKEN_REPLACE: i32 = 6;

/// A timeout without a limit.
pub const FENCELOCK_FOREVER: u64 = u64::MAX;

/// An acquire that `fencelock_begin_acquire` began has ended.
pub const FENCELOCK_EVENT_ACQUIRE: i32 = 1;
/// A release that `fencelock_begin_release` began has ended.
pub const FENCELOCK_EVENT_RELEASE: i32 = 2;
/// A lease that `fencelock_lease_watch` watches was lost.
pub const FENCELOCK_EVENT_LOST: i32 = 3;
/// A detach that `fencelock_begin_detach` began has ended.
pub const FENCELOCK_EVENT_DETACH: i32 = 4;
/// A wait that `fencelock_leader_watch_begin_next` began has ended.
pub const FENCELOCK_EVENT_LEADER: i32 = 5;

/// No log.
pub const FENCELOCK_LOG_OFF: i32 = 0;
/// Errors of fencelock itself.
pub const FENCELOCK_LOG_ERROR: i32 = 1;
/// Also warnings: lost leases, failed renewals, long holds.
pub const FENCELOCK_LOG_WARN: i32 = 2;
/// Also information for operators.
pub const FENCELOCK_LOG_INFO: i32 = 3;
/// Also details that help to find a fault.
pub const FENCELOCK_LOG_DEBUG: i32 = 4;
/// Everything.
pub const FENCELOCK_LOG_TRACE: i32 = 5;

/// The number that `fencelock_abi_version` returns if header and library fit together.
pub const FENCELOCK_ABI_VERSION: u32 = 0;

/// An instrument whose series has one value: its increase since the last take, which may be 0.
pub const FENCELOCK_INSTRUMENT_COUNTER: i32 = 1;
/// An instrument whose series has one value in every take: its current value.
pub const FENCELOCK_INSTRUMENT_LEVEL: i32 = 2;
/// An instrument whose series has its values since the last take, or a random 2,000 of them.
pub const FENCELOCK_INSTRUMENT_HISTOGRAM: i32 = 3;
