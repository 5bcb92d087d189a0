//! Warnings about leases and waits. An outage can cause thousands, so only the first are logged at
//! once, and the others are summarized.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::sync::Arc;

use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason};
use crate::base::log_record::LogRecord;
use crate::base::unhashed::Unhashed;
use crate::decisions::warnings::{SUMMARY_INTERVAL, Summary};

/// How many warnings of one kind [`Warnings::limit`] lets pass in a [`SUMMARY_INTERVAL`].
const MAX_BURST: usize = 10;

/// Rate-limits a client's warnings.
#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Warnings {
    /// The kinds with recent warnings, by the words that begin their summary.
    bursts: BTreeMap<&'static str, Burst>,
}

/// The recent warnings of one kind.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Burst {
    since: Unhashed<Moment>,
    count: Unhashed<usize>,
    summary: Summary,
    summary_due: Moment,
}

impl Burst {
    fn is_over(&self, now: Moment) -> bool {
        self.summary_due == Moment::NEVER && *self.since + SUMMARY_INTERVAL <= now
    }
}

impl Warnings {
    /// Whether a warning is among the first `burst_size` of its kind. If not, it goes into the next
    /// summary, which begins with `what`.
    fn should_log_now(
        &mut self,
        what: &'static str,
        burst_size: usize,
        lock: &Arc<str>,
        now: Moment,
    ) -> bool {
        self.bursts.retain(|_, burst| !burst.is_over(now));
        let burst = self.bursts.entry(what).or_insert_with(|| Burst {
            since: Unhashed(now),
            count: Unhashed(0),
            summary: Summary::default(),
            summary_due: Moment::NEVER,
        });
        *burst.count = burst.count.saturating_add(1);
        if *burst.count < burst_size {
            return true;
        }
        let begins_summary = burst.summary.should_log_now(lock);
        if begins_summary {
            burst.summary_due = now + SUMMARY_INTERVAL;
        }
        begins_summary
    }

    /// Returns the warning about a lost lease, or `None` if it goes into the next summary.
    pub(super) fn lost(
        &mut self,
        lock: &Arc<str>,
        reason: LossReason,
        now: Moment,
    ) -> Option<LogRecord> {
        self.should_log_now("leases lost", 1, lock, now)
            .then(|| LogRecord::warning("lease lost").of(lock).because(reason))
    }

    /// Returns the warning about a release that can't tell a loss from its own earlier try, or `None`
    /// if it goes into the next summary.
    pub(super) fn possibly_lost(&mut self, lock: &Arc<str>, now: Moment) -> Option<LogRecord> {
        let text = "a lease may have been lost before its release: a retry of the release found it \
                    gone. After a restart or a fail-over, another client may have held the lock";
        self.should_log_now("leases possibly lost before their release", 1, lock, now)
            .then(|| LogRecord::warning(text).of(lock))
    }

    /// Returns the warning about a lease that has expired while its release waited, or `None` if it
    /// goes into the next summary.
    pub(super) fn expired_in_release(&mut self, lock: &Arc<str>, now: Moment) -> Option<LogRecord> {
        let text = "a lease expired while its release waited for the server. As far as this client \
                    knows, it was held until the release began";
        self.should_log_now("leases expired during their release", 1, lock, now)
            .then(|| LogRecord::warning(text).of(lock))
    }

    /// Returns the warning about a failed renewal, or `None` if it goes into the next summary.
    pub(super) fn not_renewed(
        &mut self,
        lock: &Arc<str>,
        why: &dyn Display,
        now: Moment,
    ) -> Option<LogRecord> {
        self.should_log_now("leases not renewed", 1, lock, now).then(|| {
            let text = format!("a lease was not renewed, and the renewal is tried again: {why}");
            LogRecord::warning(text).of(lock)
        })
    }

    /// Returns the record, or `None` if it is a warning that goes into the next summary of its kind.
    /// `what` names the kind, and begins that summary.
    pub(super) fn limit(
        &mut self,
        what: &'static str,
        log_record: LogRecord,
        now: Moment,
    ) -> Option<LogRecord> {
        let Some(lock) = log_record.warned_lock() else { return Some(log_record) };
        self.should_log_now(what, MAX_BURST, lock, now).then_some(log_record)
    }

    /// Returns the warning about a failed release, or `None` if it goes into the next summary. A
    /// closing client reports its unreleased leases itself.
    pub(super) fn not_released(
        &mut self,
        lock: &Arc<str>,
        error: &Error,
        now: Moment,
    ) -> Option<LogRecord> {
        if error.kind() == ErrorKind::Closed
            || !self.should_log_now("locks with an unconfirmed release", 1, lock, now)
        {
            return None;
        }
        // The usual advice for an outage is to try again, which the client does by itself.
        let why = if error.kind() == ErrorKind::Unavailable {
            format!("lock {lock:?}: {}; it is retried until the lease ends", error.what())
        } else {
            error.clone().at(lock).to_string()
        };
        Some(LogRecord::warning(format!("a release was not confirmed: {why}")).of(lock))
    }

    /// When a summary is due.
    pub(super) fn next_deadline(&self) -> Moment {
        self.bursts.values().map(|burst| burst.summary_due).fold(Moment::NEVER, Moment::min)
    }

    /// Logs the summaries that are due.
    pub(super) fn log_summaries(&mut self, now: Moment, log_records: &mut VecDeque<LogRecord>) {
        self.bursts.retain(|what, burst| {
            if burst.summary_due <= now {
                burst.summary_due = Moment::NEVER;
                if let Some(line) = burst.summary.next_line(what) {
                    log_records.push_back(LogRecord::warning(line));
                    burst.summary_due = now + SUMMARY_INTERVAL;
                }
            }
            !burst.is_over(now)
        });
    }
}

#[cfg(test)]
mod tests;
