//! The numbers in a file of `--metrics`, which is also their only store from one run to the next.
//!
//! The help texts must never change: `node_exporter` drops a metric whose text differs between two files.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use super::folder::Phase;
use crate::exposition::{Labels, Metric, Page, number};
use crate::run::ending::EndReason;

const INFO: Metric = Metric("fencelock_run_info", "The lock of the job.");
const WAITING: Metric = Metric("fencelock_run_waiting", "Runs that wait for the lock.");
const WAITING_SINCE: Metric =
    Metric("fencelock_run_waiting_since_timestamp_seconds", "When the longest wait began.");
const RUNNING: Metric = Metric("fencelock_run_running", "Runs whose command is running.");
const RUNNING_SINCE: Metric =
    Metric("fencelock_run_running_since_timestamp_seconds", "When the oldest command was started.");
const OUTCOMES: Metric = Metric("fencelock_run_outcomes_total", "Runs that have ended.");
const OUTCOME: Metric = Metric("fencelock_run_last_outcome", "How the last run has ended.");
const CODE: Metric = Metric("fencelock_run_last_exit_code", "The exit code of the last run.");
const WAIT: Metric = Metric("fencelock_run_last_wait_seconds", "How long the last run waited.");
const HOLD: Metric = Metric("fencelock_run_last_hold_seconds", "How long the last command ran.");
const FENCE: Metric = Metric("fencelock_run_last_fence", "The fencing token of the last command.");
const FIRST: Metric = Metric("fencelock_run_first_timestamp_seconds", "When the first run began.");
const LAST: Metric = Metric("fencelock_run_last_timestamp_seconds", "When the last run ended.");
const SUCCESS: Metric =
    Metric("fencelock_run_last_success_timestamp_seconds", "When a command last ended with 0.");

const LOCK_LABEL: &str = "fencelock_lock";
const OUTCOME_LABEL: &str = "fencelock_outcome";

/// Sample values, keyed by metric name and outcome label. The label is empty for most metrics.
#[derive(Debug)]
pub(super) struct Record(BTreeMap<(&'static str, &'static str), f64>);

impl Record {
    const PLAIN: [Metric; 7] = [CODE, WAIT, HOLD, FENCE, FIRST, LAST, SUCCESS];

    /// Parses the file. Fails if it belongs to another program or lock, and must not be
    /// overwritten.
    pub(super) fn read(text: &str, lock: &str, now: f64) -> io::Result<Self> {
        // A power cut may leave a file of zeros, which must not stop the job.
        let is_blank = text.trim_matches(['\0', '\n']).is_empty();
        if !is_blank && !text.starts_with(&format!("# HELP {} ", INFO.0)) {
            return Err(io::Error::other("the file has other contents; give the job its own"));
        }
        let own = format!(",{}}} 1", Labels::default().with(LOCK_LABEL, lock).as_str());
        if text.lines().any(|line| line.starts_with(INFO.0) && !line.ends_with(&own)) {
            let what = "the file belongs to another lock; give each its own, or delete the file";
            return Err(io::Error::other(what));
        }
        let mut values = BTreeMap::from([((FIRST.0, ""), now)]);
        values.extend(text.lines().filter_map(sample));
        Ok(Self(values))
    }

    fn set(&mut self, metric: Metric, value: f64) {
        self.0.insert((metric.0, ""), value);
    }

    pub(super) fn record_grant(&mut self, fence: u64) {
        self.set(FENCE, number(fence));
    }

    pub(super) fn record_end(&mut self, reason: EndReason, code: u32, now: f64) {
        for (each, name) in EndReason::NAMES {
            *self.0.entry((OUTCOMES.0, name)).or_default() += f64::from(each == reason);
            self.0.insert((OUTCOME.0, name), f64::from(each == reason));
        }
        self.set(CODE, code.into());
        self.set(LAST, now);
        if reason == EndReason::Success {
            self.set(SUCCESS, now);
        }
    }

    /// Records the wait and hold times. A run that started no command keeps the previous hold time.
    pub(super) fn record_times(&mut self, wait: Duration, hold: Option<Duration>) {
        self.set(WAIT, wait.as_secs_f64());
        if let Some(hold) = hold {
            self.set(HOLD, hold.as_secs_f64());
        }
    }

    /// Renders the file. `alive` has the phase of each active run, and that phase's start time.
    pub(super) fn text(&self, job: &str, lock: &str, alive: &[(Phase, f64)]) -> String {
        let (mut page, labels) = (Page::default(), Labels::default().with("fencelock_job", job));
        let series = |value| (labels.clone(), value);
        page.add(INFO, [(labels.with(LOCK_LABEL, lock), 1.0)]);
        for (phase, count, since) in
            [(Phase::Waiting, WAITING, WAITING_SINCE), (Phase::Running, RUNNING, RUNNING_SINCE)]
        {
            let times = || alive.iter().filter(|run| run.0 == phase).map(|run| run.1);
            page.add(count, [series(number(times().count() as u64))]);
            page.add(since, times().reduce(f64::min).map(series));
        }
        for metric in [OUTCOMES, OUTCOME] {
            // Each outcome starts at 0, so that `increase()` sees its first occurrence.
            let value = |name| self.0.get(&(metric.0, name)).copied().unwrap_or_default();
            let all =
                EndReason::NAMES.map(|(_, name)| (labels.with(OUTCOME_LABEL, name), value(name)));
            page.add(metric, all);
        }
        for metric in Self::PLAIN {
            page.add(metric, self.0.get(&(metric.0, "")).copied().map(series));
        }
        page.into_text()
    }
}

/// Parses a line that `text` wrote; `None` unless its value carries over to the next run.
fn sample(line: &str) -> Option<((&'static str, &'static str), f64)> {
    let (name, rest) = line.split_once('{')?;
    let (labels, value) = rest.rsplit_once("} ")?;
    let metric = Record::PLAIN.iter().chain(&[OUTCOMES, OUTCOME]).find(|it| it.0 == name)?;
    let mut outcomes = EndReason::NAMES.into_iter().map(|(_, name)| name);
    let outcome = outcomes.find(|name| labels.ends_with(&format!(",{OUTCOME_LABEL}=\"{name}\"")));
    Some(((metric.0, outcome.unwrap_or_default()), value.parse().ok()?))
}
