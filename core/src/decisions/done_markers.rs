//! Done markers record that a `once` job has run. A marker is itself a lock, left to expire. This
//! module decides a marker's name, its TTL, and which callers it applies to.

use std::time::Duration;

use super::waiter::{MAX_OUTAGE, is_outage};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::protocol::Holder;

/// How long a finished job is remembered by default.
pub(crate) const DEFAULT_KEEP: Duration = Duration::from_hours(7 * 24);

/// The first and the longest delay before a failed request about a marker is retried.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The suffix of every marker's name.
pub(crate) const MARKER_SUFFIX: &str = ":done";

/// A run of failed requests about a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct MarkerRetries {
    since: Moment,
    delay: Duration,
}

impl MarkerRetries {
    pub(crate) fn new(now: Moment) -> Self {
        Self { since: now, delay: MIN_RETRY_DELAY }
    }

    /// Notes a failure, and returns the delay before the next try.
    pub(crate) fn next_delay(&mut self, error: &Error, now: Moment) -> Duration {
        if !is_outage(error) {
            self.since = now;
        }
        let delay = self.delay;
        self.delay = (delay * 2).min(MAX_RETRY_DELAY);
        delay
    }

    /// Whether the next failure is the one to log: the first after a second of quick retries.
    pub(crate) fn is_worth_logging(self) -> bool {
        self.delay < MAX_RETRY_DELAY && self.delay * 2 >= MAX_RETRY_DELAY
    }

    /// Whether a caller without a time limit gives up. It waits for at least `patience`.
    pub(crate) fn has_ended(self, patience: Duration, now: Moment) -> bool {
        now.since(self.since) >= patience.max(MAX_OUTAGE)
    }
}

pub(crate) fn job_lock_name(job: &str, tick: &str) -> String {
    format!("{job}@{tick}")
}

/// The name of the done marker for the job whose lock has this name.
pub fn mark_of(name: &str) -> String {
    format!("{name}{MARKER_SUFFIX}")
}

/// The part of a marker's name that all markers of its job share: the name without its tick.
pub(crate) fn job_of_marker(marker: &str) -> &str {
    match marker.rsplit_once('@') {
        Some((job, _)) if !marker.ends_with(super::periodic::MARKER_SUFFIX) => job,
        _ => marker,
    }
}

/// Rejects a tick that could give the lock the name of another job's lock, or of a marker.
pub(crate) fn check_tick(tick: &str) -> Result<()> {
    if !tick.is_empty() && !tick.contains('@') && !tick.ends_with(MARKER_SUFFIX) {
        return Ok(());
    }
    Err(Error::invalid(
        format!("the tick is {tick:?}"),
        "give the time for which the job was planned, or another text without @ that does not end \
         in :done",
    ))
}

/// The TTL of the marker for a job that ran for `taken`. `keep` counts from the job's start.
pub(crate) fn marker_ttl(keep: Duration, taken: Duration) -> Duration {
    match keep.checked_sub(taken) {
        Some(rest) if !rest.is_zero() => rest.max(keep / 4),
        // Only callers that waited during the job need to find the marker; see `applies_to`.
        _ => keep / 5,
    }
}

/// Whether a marker applies to a caller that has waited for `wanted_for`. If the job ran for longer
/// than `keep`, callers that came after its end ignore the marker and run the next job.
pub(crate) fn applies_to(wanted_for: Duration, mark: &Holder, keep: Duration) -> bool {
    let (Some(lasts), Some(left)) = (mark.ttl, mark.remaining) else { return true };
    lasts > keep / 5 + Duration::from_millis(1) || wanted_for >= lasts.saturating_sub(left)
}

/// The error for a marker that could not be written. It is not retryable, since the job did run.
pub(crate) fn marker_error(error: &Error) -> Error {
    let what = format!("the job has run, but could not be marked as done ({})", error.what());
    Error::unavailable(what)
        .advise("find out whether it is safe to run again, as hosts may skip it or repeat it")
        .maybe_done()
        .permanent()
}

/// The error of `mark_done` on a lease that was not acquired for a `once` job.
pub(crate) fn no_job_error() -> Error {
    Error::invalid(
        "the lease does not belong to a job that runs once",
        "acquire the lock with once or every",
    )
}
