//! Decides whether a caller may run a periodic job.
//!
//! A job has a due time, by the server's clock. A caller may run it from half a period before that
//! time, and a success moves the due time on by one period. An early run thus keeps the schedule,
//! and a late one shifts it. This is the rate limiter GCRA.
//!
//! The due time is in the label of one long-lived done marker, which each success replaces.
//!
//! - Simpler rules fail. If an hourly job had to wait a full hour after each run, a timer that
//!   fires slightly early would miss its run. That would happen to a fifth or more of the runs. If
//!   the wait were only 50 minutes, hosts whose timers fire at different times could run the job
//!   every 50 minutes. A rule such as "once per calendar hour" lets a job run at 9:59:59 and again
//!   at 10:00:00.
//! - The due time is stored as a timestamp. If the client computed the due time from a TTL, each
//!   run would add the network's latency to the schedule. Eventually the job would miss a run.
//! - To replace a done marker, the client must send that marker's id. So a request that the network
//!   has delayed can't overwrite a newer marker.
//! - With `--once-every`, a job counts as done for half a period. A whole period would be too long,
//!   because cron might start an hourly job at 9:00:05 and again at 10:00:01, less than an hour
//!   later.
//! - Two successful runs start at least half a period apart. `every` tolerates a scheduler that
//!   fires early or late, as long as the total variation is less than half a period. On Kubernetes,
//!   `every` tolerates 2 s less variation. If a run or a retry starts more than half a period
//!   behind schedule, the next scheduled call might come too soon and be skipped.
//! - If the store's clock jumps by more than half a period, one run can start early. A `file:`
//!   store uses the host's clock.
//! - While hosts use different periods for one job, for example during a deploy, the shortest
//!   period applies.

use std::sync::Arc;
use std::time::Duration;

use crate::base::options::whole_ms;
use crate::protocol::Holder;

/// The suffix of the marker's name. It differs from that of `--once-every`, whose callers would skip
/// the job for as long as this marker lasts.
pub(crate) const MARKER_SUFFIX: &str = ":every:done";

/// How long a marker outlasts its job's next two periods, so that an operator can see that the job
/// has stopped.
const RETENTION: Duration = Duration::from_hours(30 * 24);

/// The name of the done marker for the periodic job with this name.
pub fn periodic_marker_of(job: &str) -> String {
    format!("{job}{MARKER_SUFFIX}")
}

/// A marker's label: `every=60000 due=1767225660000 host`. Times are in ms.
struct Label<'a> {
    period: u64,
    due: u64,
    host: &'a str,
}

impl<'a> Label<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (period, rest) = text.strip_prefix("every=")?.split_once(" due=")?;
        let (due, host) = rest.split_once(' ').unwrap_or((rest, ""));
        Some(Self { period: period.parse().ok()?, due: due.parse().ok()?, host })
    }
}

/// Returns when the job is due for a caller with this period; `None` if the marker doesn't tell.
fn due_time(marker: &Holder, period: u64, now: u64) -> Option<u64> {
    let last = Label::parse(&marker.label)?;
    // No run leaves the due time two periods ahead, so the server's clock has been set back.
    if last.due > now.saturating_add(last.period.saturating_mul(2)) {
        return None;
    }
    if last.period == period {
        return Some(last.due);
    }
    // During a deploy that changes the period, each caller counts its own from the last run.
    let ended = LastSuccess::of(marker).map_or(now, |last| whole_ms(last.at));
    Some(last.due.saturating_sub(last.period).min(ended) + period)
}

/// A run of the job that is due, and what its success records.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Run {
    period: Duration,
    /// When the next run is due, in ms since 1970.
    next_due: u64,
    /// The id of the last run's marker.
    pub(crate) replaces: Option<Arc<str>>,
}

impl Run {
    /// Returns the caller's run, or `None` if the job is not due yet.
    ///
    /// Without a marker, only the `fence` of the caller's lease tells the server's time.
    pub(crate) fn of(period: Duration, marker: Option<&Holder>, fence: u64) -> Option<Self> {
        let now = marker.and_then(|marker| marker.seen_at).unwrap_or(fence) / 1000;
        let length = whole_ms(period);
        let due = marker.and_then(|marker| due_time(marker, length, now)).unwrap_or(now);
        let replaces = marker.map(|marker| marker.id.as_str().into());
        let next_due = due.max(now) + length;
        (due <= now + length / 2).then_some(Self { period, next_due, replaces })
    }

    /// Whether a marker is that of an earlier run than this one, whose lease has this fence.
    ///
    /// Either sign is enough: a change of the period can lower the due time, and a marker that
    /// arrived late has a greater fence.
    pub(crate) fn follows(&self, marker: &Holder, fence: u64) -> bool {
        marker.fence.is_some_and(|written| written < fence)
            || Label::parse(&marker.label).is_some_and(|last| last.due < self.next_due)
    }

    /// The label of the marker for a run by `host`.
    pub(crate) fn marker_label(&self, host: &str) -> String {
        format!("every={} due={} {host}", whole_ms(self.period), self.next_due)
    }

    pub(crate) fn marker_ttl(&self) -> Duration {
        RETENTION + 2 * self.period
    }
}

/// The last success of a periodic job, for the command's `show` and exporter.
#[derive(Clone, Debug)]
pub struct LastSuccess {
    /// The label of the caller that ran the job.
    pub host: String,
    /// The period that this caller gave.
    pub period: Duration,
    /// When the run ended: the time since 1970, by the server's clock.
    pub at: Duration,
    /// The time since the run ended.
    pub age: Duration,
}

impl LastSuccess {
    /// Reads a job's done marker; `None` if the holder is something else.
    #[must_use]
    pub fn of(marker: &Holder) -> Option<Self> {
        let Label { period, host, .. } = Label::parse(&marker.label)?;
        let age = marker.held.or_else(|| Some(marker.ttl?.saturating_sub(marker.remaining?)))?;
        let at = Duration::from_micros(marker.seen_at?).saturating_sub(age);
        Some(Self { host: host.to_owned(), period: Duration::from_millis(period), at, age })
    }
}

#[cfg(test)]
mod tests;
