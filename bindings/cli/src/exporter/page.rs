//! The exporter's metrics.
//!
//! - The `fencelock_lock_…` metrics carry the lock's name in the `fencelock_lock` label. Only each
//!   group's top ten (`--top`) by wait, hold and queue get these metrics.
//! - Short-lived locks get no series of their own. A lock can get its own series once a hold or a
//!   wait has lasted 10 s (`--top-after`). A lock with ten or more waiters can get its own series
//!   at once. A lock can also get a series if every scrape in the last 10 s has found at least two
//!   waiters.
//! - `fencelock_job_last_success_timestamp_seconds` and `fencelock_job_period_seconds` describe
//!   each job that uses `every`. The job's name is in the label `fencelock_lock`. If there are more
//!   than 1,000 jobs, the 1,000 most overdue are shown.
//! - To measure waits, the exporter reads at most 400 queues in each group. Of the locks that have
//!   waiters, the exporter picks the 200 with the most waiters, plus the 200 that have been held
//!   for the longest time.

use std::time::Duration;

use super::survey::{Job, State, Survey};
use crate::exposition::{Labels, Metric, Page, number};

/// A metric, and how its value is read from a state.
type Column = (Metric, fn(&State) -> Option<f64>);

const INFO: Metric = Metric("fencelock_exporter_info", "The exporter's version and server.");
const UP: Metric =
    Metric("fencelock_server_up", "Whether the server has listed its locks in time.");
const DURATION: Metric =
    Metric("fencelock_server_scrape_duration_seconds", "How long the look at the server took.");
const MAY_EVICT: Metric = Metric(
    "fencelock_server_may_evict",
    "Whether the server evicts any key when its memory is full; absent if it does not say.",
);

const JOB_SUCCESS: Metric = Metric(
    "fencelock_job_last_success_timestamp_seconds",
    "When a periodic job last succeeded, by the server's clock.",
);
const JOB_PERIOD: Metric = Metric("fencelock_job_period_seconds", "The period of a periodic job.");

const GROUP_COLUMNS: [Column; 7] = [
    (Metric("fencelock_server_held_locks", "Locks that have a holder."), |state| {
        Some(number(state.held))
    }),
    (Metric("fencelock_server_contended_locks", "Locks that have a waiter."), |state| {
        Some(number(state.contended))
    }),
    (Metric("fencelock_server_holders", "Holders, 100 at most for each lock."), |state| {
        Some(number(state.holders))
    }),
    (Metric("fencelock_server_waiters", "Waiters in all queues."), |state| {
        Some(number(state.waiters))
    }),
    (Metric("fencelock_server_oldest_holder_seconds", "The age of the oldest holder."), |state| {
        Some(state.age.as_secs_f64())
    }),
    (
        Metric("fencelock_server_longest_wait_seconds", "The longest wait that still lasts."),
        |state| Some(state.wait.as_secs_f64()),
    ),
    (Metric("fencelock_server_fence", "The highest fencing token of a holder."), |state| {
        state.fence.map(number)
    }),
];

const LOCK_COLUMNS: [Column; 5] = [
    (Metric("fencelock_lock_holders", "The lock's holders, 100 at most."), |state| {
        Some(number(state.holders))
    }),
    (Metric("fencelock_lock_waiters", "Waiters in the lock's queue."), |state| {
        Some(number(state.waiters))
    }),
    (
        Metric("fencelock_lock_oldest_holder_seconds", "The age of the lock's oldest holder."),
        |state| Some(state.age.as_secs_f64()),
    ),
    (Metric("fencelock_lock_longest_wait_seconds", "The longest wait for the lock."), |state| {
        Some(state.wait.as_secs_f64())
    }),
    (Metric("fencelock_lock_fence", "The highest fencing token of the lock's holders."), |state| {
        state.fence.map(number)
    }),
];

/// Renders the metrics page. Without a survey, it reports the server as down and has no lock
/// metrics.
pub(super) fn page(server: &str, survey: Option<&Survey>, took: Duration) -> String {
    let (mut page, none) = (Page::default(), Labels::default);
    let about = none().with("server", server).with("version", env!("CARGO_PKG_VERSION"));
    page.add(INFO, [(about, 1.0)]);
    page.add(UP, [(none(), survey.is_some().into())]);
    page.add(DURATION, [(none(), took.as_secs_f64())]);
    let Some(survey) = survey else { return page.into_text() };
    page.add(MAY_EVICT, survey.may_evict.map(|may| (none(), may.into())));
    let (mut groups, mut locks) = (Vec::new(), Vec::new());
    for group in &survey.groups {
        let labels = none().with("fencelock_group", &group.name);
        locks.extend(
            group.top.iter().map(|(name, state)| (labels.with("fencelock_lock", name), state)),
        );
        groups.push((labels, &group.total));
    }
    for (columns, rows) in [(&GROUP_COLUMNS[..], groups), (&LOCK_COLUMNS[..], locks)] {
        for (metric, read) in columns {
            let series =
                rows.iter().filter_map(|(labels, state)| Some((labels.clone(), read(state)?)));
            page.add(*metric, series);
        }
    }
    let labels =
        |job: &Job| none().with("fencelock_group", &job.group).with("fencelock_lock", &job.name);
    page.add(JOB_SUCCESS, survey.jobs.iter().map(|job| (labels(job), job.last.at.as_secs_f64())));
    page.add(
        JOB_PERIOD,
        survey.jobs.iter().map(|job| (labels(job), job.last.period.as_secs_f64())),
    );
    page.into_text()
}
