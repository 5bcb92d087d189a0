//! The rows that a [`Ledger`](super::Ledger) reads and writes. This is storage only, without lock
//! logic.

use std::ops::ControlFlow;

use crate::base::error::Error;
use crate::base::token::Token;

/// The row of a holder. Moments are ns of the boot clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaseRow {
    pub(crate) token: Token,
    pub(crate) slot: u16,
    pub(crate) fence: i64,
    pub(crate) ttl_ms: i64,
    pub(crate) until: i64,
    /// Empty if the lease does not end with a process.
    pub(crate) process: String,
    pub(crate) label: String,
}

/// The row of a waiter. A queue is ordered by ticket, and then by token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WaiterRow {
    pub(crate) ticket: i64,
    pub(crate) token: Token,
    pub(crate) ttl_ms: i64,
    pub(crate) client: String,
    pub(crate) process: String,
    pub(crate) label: String,
}

/// What a waiter needs to know about the sharers of a lock.
#[derive(Debug)]
pub(crate) struct SharerSummary {
    pub(crate) first_end: i64,
    pub(crate) last_end: i64,
    /// The sharers' distinct processes, 64 at most.
    pub(crate) processes: Vec<String>,
}

/// The error of a transaction.
pub(crate) trait TransactionError: From<Error> {
    /// Whether the storage has failed, so that the transaction can't go on.
    fn is_fatal(&self) -> bool;
}

/// Tables in memory never fail.
impl TransactionError for Error {
    fn is_fatal(&self) -> bool {
        false
    }
}

/// A visitor that gets a waiter, and the heartbeat deadline of its client.
pub(crate) type WaiterVisitor<'a> = &'a mut dyn FnMut(&WaiterRow, i64) -> ControlFlow<()>;

/// A store's tables during one transaction. Rows stay until they are removed, even after they
/// have expired.
///
/// A lock's *owner* holds it exclusively. Its *sharers* are readers, or have a slot each.
pub(crate) trait Tables<E> {
    /// Returns an upper bound of the lock's earlier fences, if one is known.
    fn last_fence(&self, name: &str) -> Result<Option<i64>, E>;
    /// Stores the lock's last fence, which is also its owner's.
    fn set_fence(&mut self, name: &str, fence: i64) -> Result<(), E>;

    fn owner(&self, name: &str) -> Result<Option<LeaseRow>, E>;
    /// Replaces the owner, and stores its fence as the last one.
    fn put_owner(&mut self, name: &str, lease: LeaseRow) -> Result<(), E>;
    fn remove_owner(&mut self, name: &str) -> Result<(), E>;

    fn sharer(&self, name: &str, token: &Token) -> Result<Option<LeaseRow>, E>;
    /// Adds a sharer, or replaces the one with its token.
    fn put_sharer(&mut self, name: &str, lease: LeaseRow) -> Result<(), E>;
    fn remove_sharer(&mut self, name: &str, token: &Token) -> Result<(), E>;
    /// Visits the sharers in any order.
    fn visit_sharers(
        &self,
        name: &str,
        visit: &mut dyn FnMut(&LeaseRow) -> ControlFlow<()>,
    ) -> Result<(), E>;
    fn count_sharers(&self, name: &str) -> Result<u64, E>;
    /// Whether a lock has fewer than `most` readers. Call it before each grant to one of many
    /// readers.
    fn reserve_reader(&mut self, name: &str, most: u64) -> Result<bool, E> {
        Ok(self.count_sharers(name)? < most)
    }
    /// Visits the slot of each sharer, in any order.
    fn visit_slots(&self, name: &str, visit: &mut dyn FnMut(u16)) -> Result<(), E>;
    /// Summarizes the first `most` sharers of a visit; `None` if the lock has none.
    fn summarize_sharers(&self, name: &str, most: u16) -> Result<Option<SharerSummary>, E>;

    fn ticket(&self, name: &str, token: &Token) -> Result<Option<i64>, E>;
    /// Returns the ticket of the last waiter; `None` if the queue is empty.
    fn last_ticket(&self, name: &str) -> Result<Option<i64>, E>;
    fn count_waiters(&self, name: &str) -> Result<u64, E>;
    /// Adds a waiter whose token is not in the queue, and sets its client's heartbeat.
    fn add_waiter(&mut self, name: &str, waiter: WaiterRow, heard: i64) -> Result<(), E>;
    /// Removes a waiter, and its client's heartbeat if it was that client's last. Returns false if
    /// the token was not in the queue.
    fn remove_waiter(&mut self, name: &str, token: &Token) -> Result<bool, E>;
    /// Visits the waiters in the order of the queue.
    fn visit_waiters(&self, name: &str, visit: WaiterVisitor<'_>) -> Result<(), E>;
    /// Returns the processes of up to 64 waiters ahead of this position, nearest first.
    fn waiter_processes_ahead(
        &self,
        name: &str,
        ticket: i64,
        token: &Token,
    ) -> Result<Vec<String>, E>;

    /// Returns a client's heartbeat deadline; `None` if it has no waiter on this lock.
    fn heartbeat_deadline(&self, name: &str, client: &str) -> Result<Option<i64>, E>;
    /// Sets a client's heartbeat deadline, if it has a waiter on this lock.
    fn set_heartbeat_deadline(&mut self, name: &str, client: &str, heard: i64) -> Result<(), E>;

    /// The locks that have an owner, a sharer or a waiter, in any order.
    fn names(&self) -> Result<Vec<String>, E>;
}
