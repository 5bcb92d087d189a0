//! The rules for a lock that a database transaction keeps: which requests can share its lease, how long
//! that lasts, and how long a caller waits for it.

use std::collections::HashSet;
use std::fmt::Write;
use std::time::Duration;

use super::timeouts::timed_out;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::mode::Mode;
use crate::base::options::LockOptions;

/// The default timeout of a wait inside a transaction, or for a lock that a transaction of this process
/// keeps. It ends a deadlock between a lock and a row, which the database can't see.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a kept lease lasts after its release, if its TTL or `max_hold` would end it sooner.
pub(crate) const COMMIT_ALLOWANCE: Duration = Duration::from_secs(60);
/// How long a transaction may be idle after a failed block. The program has then probably skipped its
/// commit and its rollback, as a worker does that only logs the error of a job.
const IDLE_LIMIT: Duration = Duration::from_secs(30);
/// How many of the kept locks an error names.
const MAX_SHOWN_NAMES: usize = 10;

/// What a transaction is doing, after the block of one of its locks has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    /// A statement is running.
    Busy,
    IdleSince(Moment),
}

impl Activity {
    /// Whether the transaction has been idle for so long that its leases are no longer renewed.
    pub(crate) fn is_abandoned(self, now: Moment) -> bool {
        matches!(self, Self::IdleSince(since) if now.since(since) >= IDLE_LIMIT)
    }
}

/// Makes the loss of a lease the error of a commit. `was_abandoned` tells whether the transaction's
/// idleness has stopped the renewal of its leases.
pub(crate) fn commit_refused(loss: Error, was_abandoned: bool) -> Error {
    let what = format!("the transaction can't commit, as {}", loss.what());
    loss.with_message(what).advise(if was_abandoned {
        "renewal stops when a transaction is idle for 30 s after a lock's block has failed, so end \
         it sooner, or turn until_commit off if the lock protects no rows"
    } else {
        "repeat the transaction, or turn until_commit off if the lock protects no rows"
    })
}

/// Fails unless a lease with the `kept` options gives all that a request with the `wanted` ones asks
/// for. Any other request would wait for its own transaction.
pub(crate) fn check_sharing(kept: &LockOptions, wanted: &LockOptions) -> Result<()> {
    let (how, remedy) = match kept.mode() {
        Mode::Shared if wanted.mode() != Mode::Shared => ("as a reader", "take the writer first"),
        Mode::Slots(_) if wanted.mode() != kept.mode() => {
            ("as one of several slots", "give all requests the same slots")
        }
        _ if kept.min_replicas < wanted.min_replicas => {
            ("with a smaller min_replicas", "give all requests the same min_replicas")
        }
        // Only a job's own acquire has looked at its done marker.
        _ if wanted.is_job() && !kept.is_job() => {
            ("as a plain lock", "give the job a name of its own")
        }
        _ => return Ok(()),
    };
    let what = format!(
        "this transaction keeps the lock {how} until it ends, and this request can't share that \
         lease; {remedy}, or turn until_commit off for the earlier request if it protects no rows"
    );
    Err(Error::new(ErrorKind::WouldDeadlock, what, ""))
}

/// The error of a wait without a timeout, for a lock that a transaction of this process keeps.
pub(crate) fn kept_too_long(waited: Duration) -> Error {
    let error = timed_out(waited);
    let what = format!("{}, as an open transaction of this process keeps it", error.what());
    error.with_message(what).advise(
        "don't let that transaction wait for this caller, give a longer timeout, or turn \
         until_commit off if the lock protects no rows",
    )
}

/// The text that follows the timeout of a wait inside a transaction which keeps these locks.
pub(crate) fn timeout_note<'a>(kept: impl Iterator<Item = &'a str>) -> String {
    let mut seen = HashSet::new();
    let names: Vec<_> = kept.filter(|name| seen.insert(*name)).collect();
    let mut note = ". The wait was inside a transaction".to_owned();
    // Writing to a `String` can't fail.
    for (index, name) in names.iter().take(MAX_SHOWN_NAMES).enumerate() {
        let _ = write!(note, "{} {name:?}", if index == 0 { ", which keeps" } else { "," });
    }
    if let Some(more @ 1..) = names.len().checked_sub(MAX_SHOWN_NAMES) {
        let _ = write!(note, " and {more} more");
    }
    note + ". A transaction keeps its locks and rows until it ends, so take them in the same order \
            everywhere, or turn until_commit off for a lock that protects no rows"
}
