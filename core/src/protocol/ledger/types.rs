//! The ledger's requests and results.

use crate::base::token::Token;
use crate::protocol::{Granted, Mode};

/// The client that makes a request, and its process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requester<'a> {
    pub(crate) client: &'a str,
    pub(crate) process: &'a str,
}

/// A request for a lock, as the store keeps it.
#[derive(Clone, Copy, Debug)]
pub struct AcquireRequest<'a> {
    /// The lock's name.
    pub name: &'a str,
    /// The owner token that the lease would have.
    pub token: Token,
    /// How long the lease is to last.
    pub ttl_ms: u64,
    /// What `inspect` shows of the holder.
    pub label: &'a str,
    /// The queue ticket of an earlier token, whose place the claim regains; 0 for none.
    pub ticket: u64,
}

/// Where a waiter stands in a lock's queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuePosition {
    /// How many waiters are ahead; 64 means 64 or more.
    pub rank: u64,
    /// The waiter's ticket, with which a new token can regain this place.
    pub ticket: u64,
    /// How long the holder's lease lasts, in ns; `None` if nobody holds the lock.
    pub remaining: Option<u64>,
    /// The processes of the holder and of the waiters ahead. When one of them ends, this waiter may
    /// be next.
    pub ahead: Vec<String>,
}

/// The status of a claim after an attempt or a poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimStatus {
    /// The claim holds the lock.
    Held(Granted),
    /// Others hold the lock in this mode, which conflicts with the claim's.
    OtherKind(Mode),
    /// Another client holds the lock, and the claim does not wait.
    Busy {
        /// How long the holder's lease lasts, in ns; `None` if nobody holds the lock.
        remaining: Option<u64>,
    },
    /// The claim waits in the queue.
    Queued(QueuePosition),
    /// The queue is full.
    Full,
    /// The claim neither holds the lock nor waits for it.
    Gone,
}

/// A waiter that was granted the lock in a transaction. It is notified after the commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The lock's name.
    pub name: String,
    /// The owner token of the lease.
    pub token: Token,
    /// The lease's fence and slot.
    pub granted: Granted,
    /// The client of the waiter.
    pub client: String,
    /// The process of that client.
    pub process: String,
}

/// What the store knows of a holder, for `inspect`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HolderRecord {
    /// The holder's owner token, which must not be shown.
    pub token: Token,
    /// The lease's fence and slot.
    pub granted: Granted,
    /// The lease's TTL.
    pub ttl_ms: u64,
    /// How long the lease still lasts, in ns.
    pub remaining: u64,
    /// The time since the lock was granted, if it is known.
    pub held: Option<std::time::Duration>,
    /// The time of the inspection, in µs since 1970.
    pub seen_at: u64,
    /// The holder's label.
    pub label: String,
    /// The holder's process.
    pub process: String,
}
