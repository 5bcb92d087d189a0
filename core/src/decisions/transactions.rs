//! The rules for a lock that a database transaction keeps: which requests can share its lease, and how
//! long a caller waits for it.

use std::collections::HashSet;
use std::fmt::Write;
use std::time::Duration;

use super::timeouts::timed_out;
use crate::base::error::{Error, ErrorKind};
use crate::base::mode::Mode;
use crate::base::options::LockOptions;

/// The default timeout of a wait inside a transaction, or for a lock that a transaction of this process
/// keeps. It ends a deadlock between a lock and a row, which the database can't see.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(20);
/// How many of the kept locks an error names.
const MAX_SHOWN_NAMES: usize = 10;

/// Whether a lease with the `kept` options gives all that a request with the `wanted` ones asks for.
pub(crate) fn can_serve(kept: &LockOptions, wanted: &LockOptions) -> bool {
    obstacle(kept, wanted).is_none()
}

fn obstacle(kept: &LockOptions, wanted: &LockOptions) -> Option<&'static str> {
    match kept.mode() {
        Mode::Shared if wanted.mode() != Mode::Shared => Some("as a reader"),
        Mode::Slots(_) if wanted.mode() != kept.mode() => Some("as one of several slots"),
        _ if kept.min_replicas < wanted.min_replicas => Some("with a smaller min_replicas"),
        // Only a job's own acquire has looked at its done marker.
        _ if wanted.is_job() && !kept.is_job() => Some("as a plain lock, not as a job"),
        _ => None,
    }
}

/// The error of a request that would wait for a lease which its own transaction keeps.
pub(crate) fn cannot_share(kept: &LockOptions, wanted: &LockOptions) -> Error {
    let how = obstacle(kept, wanted).unwrap_or_default();
    Error::new(
        ErrorKind::WouldDeadlock,
        format!(
            "this transaction keeps the lock {how} until it ends, so the request would wait for itself"
        ),
        "take the lock in the stronger way first, or turn until_commit off for the earlier request \
         if it protects no rows",
    )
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
