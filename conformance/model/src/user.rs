//! What can be seen of a client and those who use it.

use fencelock::model::{Moment, Token};

/// What somebody does who wants the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stand {
    Idle,
    /// Asks for it, or waits.
    Wants,
    /// Was granted it, and has not run since.
    Granted,
    Holds,
    /// Has the token of a lock with a fixed expiry.
    Keeps,
    /// Has a part of its client's lease.
    Shares,
    /// Gives it back, or changes its expiry.
    Leaves,
}

/// Somebody who wants the lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct User {
    pub(crate) stand: Stand,
    /// How often it will still acquire.
    pub(crate) rounds: u8,
}

/// A lease that a client believes to have, or has not noticed to be over.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Held {
    pub(crate) token: Token,
    pub(crate) until: Moment,
    pub(crate) slot: u16,
}
