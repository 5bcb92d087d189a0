//! Callers that watch the election's leader or campaign through an outage, and their checks.

use std::time::Duration;

use fencelock::portable::Event;
use fencelock::{Error, ErrorKind};

use super::{Caller, Step};
use crate::defect::Defect;
use crate::disturbance::Subject;
use crate::extras::LONG_OUTAGE;
use crate::history::Access;
use crate::host::Process;
use crate::ms;
use crate::plan::WORK_TIME;
use crate::rules::PROMPT;
use crate::violation::Rule;
use crate::workload::{ELECTION, Role, Task};
use crate::world::Context;

/// When the last watch is cancelled. By then, the faults have been over for a while.
const WATCH_END: Duration = WORK_TIME.saturating_add(ms(15_000));
/// How long a watch may show a former leader while no fault disturbs its client.
const MAX_DELAY: Duration = ms(1_500);
/// How often a watcher's knowledge is compared with the servers' state.
const CHECK_INTERVAL: Duration = ms(500);
/// When a wait without `outlast_outage` must have failed: 30 s, the response timeouts of its first
/// and last request, and the pause between retries.
const GIVE_UP_TIME: Duration = ms(43_000);

/// A watch, from its first call until it is cancelled.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// The id of the leader in the last report; empty if nobody led.
    known: Option<String>,
    cancel_at: Duration,
    /// Another leader that the servers have, and since when.
    missed: Option<(String, Duration)>,
}

impl Caller {
    /// As [`run`](Self::run), for a watcher.
    pub(super) fn run_watcher(&mut self, process: &mut Process, cx: &mut Context<'_>) -> bool {
        let now = cx.io.now;
        if let Some(call) = self.call.take_if(|call| call.result.is_some()) {
            match call.result {
                Some(Event::Told { inspection, .. }) => {
                    let leader = inspection.holder.map_or_default(|holder| holder.id);
                    self.check_report(&leader, call.began, cx);
                    (self.watch.known, self.watch.missed) = (Some(leader), None);
                    self.continue_watch(process, cx);
                }
                result => {
                    self.check_watch_failure(result.as_ref(), call.began, process, cx);
                    self.next = now + CHECK_INTERVAL;
                }
            }
        } else if now < self.next {
            return false;
        } else if self.call.is_none() {
            self.next = Duration::MAX;
            if now < WATCH_END && !process.is_closing() {
                let cancel_at = (now + self.rng.millis(0..40_000)).min(WATCH_END);
                self.watch = Watch { cancel_at, ..Watch::default() };
                self.continue_watch(process, cx);
            }
        } else if self.watch.cancel_at <= now {
            cx.io.note(|| format!("{} cancels its watch of {ELECTION}", self.id));
            let call = self.call.take();
            if let Some(call) = call.filter(|_| cx.plan.defect != Some(Defect::WatchNotCancelled)) {
                process.give_up(call.id, now);
            }
            self.next = self.role.next_start(&mut self.rng, now);
        } else {
            self.check_delay(cx);
            self.next = self.watch.cancel_at.min(now + CHECK_INTERVAL);
        }
        true
    }

    fn continue_watch(&mut self, process: &mut Process, cx: &Context<'_>) {
        let (now, defect) = (cx.io.now, cx.plan.defect);
        let call = self.begin_call(process, now, Duration::MAX);
        self.next = self.watch.cancel_at.clamp(now, now + CHECK_INTERVAL);
        let known = self.watch.known.as_deref();
        if known.is_none() || defect != Some(Defect::WatchNotContinued) {
            let known = known.filter(|_| defect != Some(Defect::KnownLeaderOmitted));
            process.client.watch(call, ELECTION, known, process.moment(now));
        }
    }

    /// Checks that a report is news, and that a server had this leader during the call.
    fn check_report(&self, leader: &str, began: Duration, cx: &mut Context<'_>) {
        cx.io.note(|| format!("{} sees the {ELECTION} {leader:?}", self.id));
        let seen = cx.io.leaders.iter().flatten().rev();
        let was_true = seen.take_while(|(at, _)| began <= *at).any(|(_, id)| id == leader);
        let problem = match &self.watch.known {
            Some(known) if known == leader => "which it already knows",
            _ if !was_true => "which no server had during the call",
            _ => return,
        };
        let message = format!("{} was told of the leader {leader:?}, {problem}", self.id);
        cx.io.fail(Rule::Watch, Some(ELECTION), message);
    }

    fn is_watch_disturbed(&self, from: Duration, cx: &Context<'_>) -> bool {
        let subject = Subject::new(self.id.client, ELECTION, Access::Exclusive);
        cx.io.disturbances.affecting(subject, from, cx.io.now).count() > 0
    }

    /// Checks that only a close, or an error that a retry can't fix, has ended a watch.
    fn check_watch_failure(
        &self,
        result: Option<&Event>,
        began: Duration,
        process: &Process,
        cx: &mut Context<'_>,
    ) {
        let is_explained = matches!(result, Some(Event::Failed { error, .. }) if match error.kind() {
            ErrorKind::Closed => process.is_closing(),
            ErrorKind::Backend => !error.is_retryable() && self.is_watch_disturbed(began, cx),
            _ => false,
        });
        if !is_explained {
            let message = format!("the watch of {} has ended with {result:?}", self.id);
            cx.io.fail(Rule::Watch, Some(ELECTION), message);
        }
    }

    /// Checks that the watch has not missed the present leader for too long.
    fn check_delay(&mut self, cx: &mut Context<'_>) {
        let now = cx.io.now;
        let leader = cx.deployment.holder(ELECTION, now).map_or_default(|it| it.id);
        if self.watch.known.as_ref() == Some(&leader) || self.is_watch_disturbed(now, cx) {
            self.watch.missed = None;
            return;
        }
        self.watch.missed.take_if(|(missed, _)| *missed != leader);
        let (leader, since) = self.watch.missed.get_or_insert((leader, now));
        if *since + MAX_DELAY <= now {
            let message = format!("{} was not told of the leader {leader:?} in time", self.id);
            cx.io.fail(Rule::Watch, Some(ELECTION), message);
        }
    }

    /// Checks that closing the client has ended the watch at once.
    pub(super) fn check_closed_watch(&self, process: &Process, cx: &mut Context<'_>) {
        let is_waiting = self.call.as_ref().is_some_and(|call| call.result.is_none());
        if self.role == Role::Watcher && is_waiting && process.is_closing() {
            let message = format!("the watch of {} outlasts the close of its client", self.id);
            cx.io.fail(Rule::Watch, Some(ELECTION), message);
        }
    }

    /// Sets the option of a campaign that begins in the long outage.
    pub(super) fn plan_campaign(task: &mut Task, outlasts: bool, cx: &Context<'_>) {
        let is_inverted = cx.plan.defect == Some(Defect::OutlastInverted(outlasts));
        task.settings.outlast_outage = Some(outlasts != is_inverted);
    }

    /// How long a wait without a timeout may take.
    pub(super) fn wait_limit(&self, cx: &Context<'_>) -> Duration {
        // A paused client notices the outage late.
        let is_paused = cx.plan.has_fault("pause-client", Duration::ZERO, WORK_TIME);
        // In a recovery pause of Redis, a client sends no acquire, so it notices the outage late.
        let subject = Subject::new(self.id.client, ELECTION, Access::Exclusive);
        let mut faults = cx.io.disturbances.affecting(subject, cx.io.now, cx.io.now);
        // Only the server ends a pause, so that lasts if the outage has begun in it.
        let has_outage_until = |end| cx.plan.has_fault(LONG_OUTAGE, Duration::ZERO, end + PROMPT);
        let is_paused = is_paused
            || faults.any(|one| {
                one.pauses_grants && (cx.io.now < one.until || has_outage_until(one.until))
            });
        match self.role {
            Role::Campaigner { at, outlasts: false } if at == cx.io.now && !is_paused => {
                GIVE_UP_TIME
            }
            _ => Duration::MAX,
        }
    }

    /// Checks that no outage has ended a campaign with `outlast_outage`.
    pub(super) fn check_campaign(&self, error: &Error, process: &Process, cx: &mut Context<'_>) {
        let is_outage = error.is_retryable()
            || matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::AcquireTimeout);
        if matches!(self.role, Role::Campaigner { outlasts: true, .. })
            && self.step == Step::Acquire
            && is_outage
            && !process.is_closing()
        {
            let message =
                format!("the campaign of {} has not outlasted an outage: {error}", self.id);
            cx.io.fail(Rule::Recovery, Some(ELECTION), message);
        }
    }
}
