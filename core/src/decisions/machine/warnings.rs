//! Warnings about leases and waits. An outage can cause thousands, so only the first are logged at
//! once, and the others are summarized.

use std::collections::VecDeque;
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
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Warnings {
    lost: (Summary, Moment),
    possibly_lost: (Summary, Moment),
    not_renewed: (Summary, Moment),
    not_released: (Summary, Moment),
    bursts: Unhashed<Vec<Burst>>,
}

/// The recent warnings of one kind.
#[derive(Clone, Debug)]
struct Burst {
    what: &'static str,
    since: Moment,
    count: usize,
    summary: (Summary, Moment),
}

impl Default for Warnings {
    fn default() -> Self {
        let none = || (Summary::default(), Moment::NEVER);
        Self {
            lost: none(),
            possibly_lost: none(),
            not_renewed: none(),
            not_released: none(),
            bursts: Unhashed::default(),
        }
    }
}

fn should_log_now((summary, due): &mut (Summary, Moment), lock: &Arc<str>, now: Moment) -> bool {
    let is_first = summary.should_log_now(lock);
    if is_first {
        *due = now + SUMMARY_INTERVAL;
    }
    is_first
}

impl Warnings {
    /// Returns the warning about a lost lease, or `None` if it goes into the next summary.
    pub(super) fn lost(
        &mut self,
        lock: &Arc<str>,
        reason: LossReason,
        now: Moment,
    ) -> Option<LogRecord> {
        should_log_now(&mut self.lost, lock, now)
            .then(|| LogRecord::warning("lease lost").of(lock).because(reason))
    }

    /// Returns the warning about a release that can't tell a loss from its own earlier try, or `None`
    /// if it goes into the next summary.
    pub(super) fn possibly_lost(&mut self, lock: &Arc<str>, now: Moment) -> Option<LogRecord> {
        let text = "a lease may have been lost before its release: a retry of the release found it \
                    gone. After a restart or a fail-over, another client may have held the lock";
        should_log_now(&mut self.possibly_lost, lock, now)
            .then(|| LogRecord::warning(text).of(lock))
    }

    /// Returns the warning about a failed renewal, or `None` if it goes into the next summary.
    pub(super) fn not_renewed(
        &mut self,
        lock: &Arc<str>,
        why: &dyn Display,
        now: Moment,
    ) -> Option<LogRecord> {
        should_log_now(&mut self.not_renewed, lock, now).then(|| {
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
        let bursts = &mut self.bursts.0;
        bursts.retain(|of| of.summary.1 != Moment::NEVER || now < of.since + SUMMARY_INTERVAL);
        let Some(burst) = bursts.iter_mut().find(|burst| burst.what == what) else {
            let summary = (Summary::default(), Moment::NEVER);
            bursts.push(Burst { what, since: now, count: 1, summary });
            return Some(log_record);
        };
        burst.count = burst.count.saturating_add(1);
        (burst.count < MAX_BURST || should_log_now(&mut burst.summary, lock, now))
            .then_some(log_record)
    }

    /// Returns the warning about a failed release, or `None` if it goes into the next summary. A
    /// closing client reports its unreleased leases itself.
    pub(super) fn not_released(
        &mut self,
        lock: &Arc<str>,
        error: &Error,
        now: Moment,
    ) -> Option<LogRecord> {
        if error.kind() == ErrorKind::Closed || !should_log_now(&mut self.not_released, lock, now) {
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
        let first =
            self.lost.1.min(self.possibly_lost.1).min(self.not_renewed.1).min(self.not_released.1);
        self.bursts.0.iter().map(|burst| burst.summary.1).fold(first, Moment::min)
    }

    /// Logs the summaries that are due.
    pub(super) fn log_summaries(&mut self, now: Moment, log_records: &mut VecDeque<LogRecord>) {
        let all = [
            (&mut self.lost, "leases lost"),
            (&mut self.possibly_lost, "leases possibly lost before their release"),
            (&mut self.not_renewed, "leases not renewed"),
            (&mut self.not_released, "locks with an unconfirmed release"),
        ];
        let bursts = self.bursts.0.iter_mut().map(|burst| (&mut burst.summary, burst.what));
        for ((summary, due), what) in all.into_iter().chain(bursts) {
            if *due > now {
                continue;
            }
            *due = Moment::NEVER;
            if let Some(line) = summary.next_line(what) {
                log_records.push_back(LogRecord::warning(line));
                *due = now + SUMMARY_INTERVAL;
            }
        }
    }
}
