//! The view of a client's callers and leases that the rules use.

use fencelock::model::{Moment, Token};

/// The phase that a caller is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Idle,
    /// The caller is acquiring or waiting.
    Wants,
    /// The caller was granted the lock, and has not run since.
    Granted,
    Holds,
    /// The caller has the token of a lock with a fixed expiry.
    Keeps,
    /// The caller holds the lock under its client's lingering lease.
    Shares,
    /// The caller is releasing the lock, or changing its expiry.
    Leaves,
}

/// A summary of one caller.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallerView {
    pub(crate) phase: Phase,
    /// How many more times the caller will acquire.
    pub(crate) rounds: u8,
}

/// A lease that a client considers held. It may have expired without the client noticing yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Held {
    pub(crate) token: Token,
    pub(crate) until: Moment,
    pub(crate) slot: u16,
}
