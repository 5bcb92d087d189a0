//! Checks the periodic job: its rate, the cause of each skip, and its marker. The rules for any
//! lock check that its runs don't overlap, and that their fencing tokens grow.
//!
//! These rules don't read the due time from the marker. They know only when each call began and
//! ended, and the server has read its clock in between.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::deployment::{Entry, Handover};
use crate::disturbance::{Disturbance, Subject};
use crate::history::{Access, CallerId};
use crate::ms;
use crate::timers::{JOB, MARKER};
use crate::violation::Rule;
use crate::world::Context;

/// How long after its end a dead holder's Lease on Kubernetes can make a single attempt fail.
const STAMP_MARGIN: Duration = ms(10_000);
/// How long after the end of a fail-over its old primary may still serve.
const DEMOTION_TIME: Duration = ms(10);

/// A call of the job that is in progress.
#[derive(Clone, Debug)]
struct Call {
    label: String,
    began: Duration,
    /// When the job was started.
    started: Option<Duration>,
    /// Whether the servers had another holder of the job's lock during the call.
    has_met_holder: bool,
    /// Whether the run has its time from a fence, which is ahead after a step back of the clock.
    may_be_ahead: bool,
}

/// A run whose caller has begun to mark it as done.
#[derive(Debug)]
struct Run {
    caller: CallerId,
    call: Call,
    /// When the caller began to mark the run as done.
    marked_at: Duration,
    /// When that call has succeeded.
    succeeded_at: Option<Duration>,
    /// Whether the servers had the run's marker when its caller, still with the lease, was told so.
    is_recorded: bool,
}

/// The history of the periodic job.
#[derive(Debug, Default)]
pub(crate) struct Periodic {
    calls: BTreeMap<CallerId, Call>,
    runs: Vec<Run>,
    /// The latest due time that these runs can have left.
    latest_due: Option<Duration>,
    /// When a call last failed. Its claim and its cancel can reach a server together, unseen.
    failed_at: Option<Duration>,
    /// When the servers were last seen with a marker.
    marker_seen_at: Option<Duration>,
}

impl Periodic {
    pub(crate) fn forget_client(&mut self, client: usize) {
        self.calls.retain(|caller, _| caller.client != client);
    }
}

/// How far the servers' clock has been set back so far.
fn steps_back(cx: &Context<'_>) -> Duration {
    let faults = cx.plan.faults.iter().filter(|fault| fault.at <= cx.io.now);
    faults.filter(|it| matches!(it.name, "clock-back" | "clock-jumps")).map(|it| it.length).sum()
}

/// Whether a fault of this kind has affected the job since a moment.
fn has_fault(since: Duration, cx: &Context<'_>, is_meant: impl Fn(&Disturbance) -> bool) -> bool {
    cx.io.disturbances.0.iter().any(|one| {
        is_meant(one)
            && one.lock.as_ref().is_none_or(|lock| lock == JOB)
            && since <= one.until.saturating_add(DEMOTION_TIME)
    })
}

/// Whether the servers may have lost the marker or a lease of the job since a moment.
fn may_have_lost(since: Duration, cx: &Context<'_>) -> bool {
    has_fault(since, cx, |one| one.loses_data || one.breaks_exclusion)
}

/// Whether a fault since a moment may have cost a run its lease or its marker for good.
fn may_have_cost(run: &Run, since: Duration, cx: &Context<'_>) -> bool {
    let subject = Subject::new(run.caller.client, JOB, Access::Exclusive);
    has_fault(since, cx, |one| cx.history.may_cost_marker(one, (subject, run.call.began), cx.io))
}

/// The holders of the marker; `None` while no server can tell.
fn markers(cx: &Context<'_>) -> Option<Vec<Entry>> {
    cx.deployment.lock_state(MARKER, cx.io.now).map(|state| state.entries)
}

pub(crate) fn called(caller: CallerId, label: String, cx: &mut Context<'_>) {
    let began = cx.io.now;
    let call = Call { label, began, started: None, has_met_holder: false, may_be_ahead: false };
    cx.history.periodic.calls.insert(caller, call);
    note_holders(cx);
}

/// Notes which calls may find the job's lock taken.
pub(super) fn note_holders(cx: &mut Context<'_>) {
    let is_open = |call: &Call| call.started.is_none() && !call.has_met_holder;
    if !cx.history.periodic.calls.values().any(is_open) {
        return;
    }
    let Some(state) = cx.deployment.lock_state(JOB, cx.io.now) else { return };
    let margin = match cx.profile.handover {
        Handover::Watch => STAMP_MARGIN + cx.deployment.clock_error() + steps_back(cx),
        _ => Duration::ZERO,
    };
    for holder in state.entries.iter().filter(|it| cx.io.now < it.until.saturating_add(margin)) {
        for call in cx.history.periodic.calls.values_mut() {
            call.has_met_holder |= holder.is_holder && holder.label != call.label;
        }
    }
}

/// Whether the marker may be being replaced.
pub(super) fn is_marking(cx: &Context<'_>) -> bool {
    let last = cx.history.periodic.runs.last();
    last.is_some_and(|run| !run.is_recorded && cx.io.now < run.marked_at + super::PROMPT)
}

/// Checks that the servers always have a marker once they have had one, unless they lose data.
pub(super) fn check_last_success(cx: &mut Context<'_>) {
    if cx.history.periodic.runs.is_empty() {
        return;
    }
    let Some(found) = markers(cx) else { return };
    if !found.is_empty() {
        cx.history.periodic.marker_seen_at = Some(cx.io.now);
    } else if let Some(seen) = cx.history.periodic.marker_seen_at.take()
        && !has_fault(seen, cx, |one| one.loses_data || one.undoes_writes)
    {
        cx.io.fail(Rule::JobIsRecorded, Some(JOB), format!("the last success of {JOB} is gone"));
    }
}

pub(crate) fn started(caller: CallerId, cx: &mut Context<'_>) {
    let may_be_ahead = !steps_back(cx).is_zero() && markers(cx).is_none_or(|all| all.is_empty());
    let Some(call) = cx.history.periodic.calls.get_mut(&caller) else { return };
    (call.started, call.may_be_ahead) = (Some(cx.io.now), may_be_ahead);
    let began = call.began;
    let may_overlap = has_fault(began, cx, |one| one.breaks_exclusion);
    let (tally, may_fall) = (&mut cx.history.tally, cx.io.disturbances.may_fences_fall());
    tally.count(if may_overlap { "overlap: excused" } else { "overlap: checked" });
    tally.count(if may_fall { "fence: excused" } else { "fence: checked" });
}

/// Records the end of a call that has not started the job, and was no skip.
pub(crate) fn failed(caller: CallerId, cx: &mut Context<'_>) {
    cx.history.periodic.calls.remove(&caller);
    cx.history.periodic.failed_at = Some(cx.io.now);
}

/// Checks that a skip has a cause: the job was not due, or its lock was taken.
pub(crate) fn skipped(caller: CallerId, period: Duration, cx: &mut Context<'_>) {
    let Some(call) = cx.history.periodic.calls.remove(&caller) else { return };
    let Periodic { latest_due, failed_at, .. } = cx.history.periodic;
    let is_early = |error| latest_due.is_some_and(|due| call.began + period / 2 < due + error);
    let case = if is_early(cx.deployment.clock_error()) {
        "skip: checked, as the job was not due"
    } else if call.has_met_holder {
        "skip: checked, as the lock was taken"
    } else if is_early(cx.deployment.clock_error() + steps_back(cx)) {
        "skip: excused by a step back of the clock"
    } else if has_fault(call.began, cx, |one| one.undoes_writes && one.loses_data) {
        "skip: excused by a second primary"
    } else if failed_at.is_some_and(|at| call.began <= at) {
        "skip: excused by another call that failed meanwhile"
    } else {
        let message = format!("{caller} skips {JOB}, which is free, and due at {latest_due:.3?}");
        return cx.io.fail(Rule::SkipHasCause, Some(JOB), message);
    };
    cx.history.tally.count(case);
}

/// Records that a caller begins to mark its run as done. From now on, its marker may be stored.
pub(crate) fn marking(caller: CallerId, period: Duration, cx: &mut Context<'_>) {
    let job = &mut cx.history.periodic;
    let Some(call @ Call { started: Some(started), .. }) = job.calls.remove(&caller) else {
        return;
    };
    // A run starts at most half a period before its due time.
    let due = job.latest_due.unwrap_or(started).clamp(started, started + period / 2);
    job.latest_due = job.latest_due.max(Some(due + period));
    job.runs.push(Run {
        caller,
        call,
        marked_at: cx.io.now,
        succeeded_at: None,
        is_recorded: false,
    });
}

/// Checks the marker and the rate after a run was marked as done.
pub(crate) fn succeeded(caller: CallerId, period: Duration, is_held: bool, cx: &mut Context<'_>) {
    let Some(at) = cx.history.periodic.runs.iter().rposition(|run| run.caller == caller) else {
        return;
    };
    cx.history.periodic.runs[at].succeeded_at = Some(cx.io.now);
    if is_held {
        cx.history.periodic.runs[at].is_recorded = check_marker(at, cx);
    } else {
        cx.history.tally.count("marker: excused by a lost lease");
    }
    check_rate(at, period, cx);
}

/// Checks that the servers have the marker of this run, and no other. Returns whether they do.
fn check_marker(at: usize, cx: &mut Context<'_>) -> bool {
    let runs = &cx.history.periodic.runs;
    let (Run { caller, call, .. }, previous) = (&runs[at], runs[..at].last());
    let is_own = |marker: &Entry| marker.label.split(' ').next_back() == Some(&call.label);
    let found = markers(cx);
    let is_there = matches!(found.as_deref(), Some([marker]) if is_own(marker));
    let case = if is_there {
        "marker: checked"
    } else if found.is_none() || may_have_lost(call.began, cx) {
        "marker: excused by lost data"
    } else if found.as_ref().is_some_and(|all| all.len() == 1)
        && previous.is_some_and(|run| {
            !run.is_recorded
                || has_fault(run.call.began, cx, |one| one.delays_requests)
                // A holder that doesn't know yet that its lease is gone still marks its run.
                || call.began < run.marked_at && may_have_lost(run.call.began, cx)
        })
    {
        "marker: excused by a late request of the run before"
    } else {
        let message = format!("{caller} has marked {JOB} as done, but the servers have {found:?}");
        cx.io.fail(Rule::JobIsRecorded, Some(JOB), message);
        return false;
    };
    cx.history.tally.count(case);
    is_there
}

/// Checks that each series of n successes that ends with this one spans n - 1.5 periods.
fn check_rate(at: usize, period: Duration, cx: &mut Context<'_>) {
    let (runs, error) = (&cx.history.periodic.runs, cx.deployment.clock_error());
    let (end, now) = (runs[at].call.started.unwrap_or_default(), cx.io.now);
    let counts = |run: &&Run| {
        // A run whose lease a fault has taken may be marked as done after a later one.
        let later = runs.iter().filter(|other| other.succeeded_at >= Some(run.call.began));
        let since = later.map(|other| other.call.began).fold(run.call.began, Duration::min);
        run.is_recorded
            && !run.call.may_be_ahead
            && !may_have_cost(run, since, cx)
            && !may_have_cost(&runs[at], since, cx)
            && !cx.plan.has_fault("clock-", since, now)
    };
    let mut earlier = 0;
    for first in runs[..at].iter().rev().take_while(counts).filter(|_| error <= period / 2) {
        earlier += 1;
        let span = end.saturating_sub(first.call.began);
        if span + error + period / 2 < period * earlier {
            let count = earlier + 1;
            let message = format!("{JOB} has run {count} times in {span:.3?}, every {period:?}");
            return cx.io.fail(Rule::JobRate, Some(JOB), message);
        }
    }
    cx.history.tally.count(match earlier {
        0 if at == 0 => "rate: the first success",
        0 if error > period / 2 => "rate: excused by servers whose clocks differ",
        0 if !runs[at - 1].is_recorded => "rate: excused by a run whose marker is in doubt",
        0 => "rate: excused by lost data or a step of the clock",
        1..4 => "rate: checked for 2 to 4 successes",
        _ => "rate: checked for 5 or more successes",
    });
}
