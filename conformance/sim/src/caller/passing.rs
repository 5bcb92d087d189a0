//! Callers that detach leases and adopt them, and the checks of both. A text reaches any clients,
//! late, several times or never.

use std::time::Duration;

use fencelock::model::detached_text;
use fencelock::portable::{Event, LockSettings};
use fencelock::{Error, ErrorKind};

use super::{Caller, Handle, Lease, RESPONSE_TIMEOUT, Step};
use crate::disturbance::Subject;
use crate::history::Holding;
use crate::host::Process;
use crate::ms;
use crate::plan::{Feature, WORK_TIME};
use crate::rules::End;
use crate::violation::Rule;
use crate::workload::{Role, Task};
use crate::world::Context;

/// How long a client may take to release the lock of a failed detach, while no fault disturbs it.
const RELEASE_TIME: Duration = ms(2_000);
/// Servers round the end of a lease to a ms.
const ROUNDING: Duration = ms(2);

/// A lease that a caller has detached.
#[derive(Clone, Debug)]
pub(crate) struct Detached {
    text: String,
    token: String,
    /// The lease. It has to keep its lock until its `until`.
    holding: Holding,
    /// When the text is delivered, each time to the first adopter that looks.
    deliveries: Vec<Duration>,
    /// The number of adoptions that have begun. Any of them may have ended the lease.
    attempts: u32,
    is_adopted: bool,
}

/// A caller's part in passing leases.
#[derive(Debug, Default)]
pub(super) struct Passing {
    /// The lease whose detach is in progress.
    detaching: Option<Detached>,
    /// The leases whose detach has failed, and when.
    failed: Vec<(Detached, Duration)>,
    /// The index in the history of the lease that is being adopted.
    adopting: Option<usize>,
}

impl Detached {
    /// Whether a fault may have ended the lease, or may have brought it back.
    fn may_be_lost(&self, cx: &Context<'_>) -> bool {
        let (from, now) = (self.holding.earliest_grant(), cx.io.now);
        let mut faults = cx.io.disturbances.affecting(self.holding.subject(), from, now);
        faults.any(|one| one.loses_data || one.breaks_exclusion)
    }

    /// Whether any fault has affected the lease's lock, for any client.
    fn is_disturbed(&self, cx: &Context<'_>) -> bool {
        cx.io.disturbances.0.iter().any(|one| one.overlaps(self.holding.began, cx.io.now))
    }
}

impl Caller {
    /// Makes a task the adoption of a text that is due. Returns false if there is none.
    pub(super) fn receive_text(&mut self, task: &mut Task, cx: &mut Context<'_>) -> bool {
        for (index, detached) in cx.history.detached.iter_mut().enumerate() {
            if let Some(due) = detached.deliveries.iter().position(|at| *at <= cx.io.now) {
                detached.deliveries.remove(due);
                detached.attempts += 1;
                task.names = vec![detached.holding.lock.clone()];
                task.settings.adopt = Some(detached.text.as_bytes().into());
                task.cancel_after = self.rng.one_in(8).then(|| self.rng.millis(0..5));
                self.passing.adopting = Some(index);
                return true;
            }
        }
        false
    }

    /// Detaches the caller's lease in place of releasing it. Returns false if it has not.
    pub(super) fn detach(&mut self, process: &mut Process, cx: &mut Context<'_>) -> bool {
        let (now, moment) = (cx.io.now, process.moment(cx.io.now));
        let passes = self.role == Role::Passer || self.role == Role::Adopter && self.rng.one_in(3);
        let (true, [Lease { handle: Handle::Lease(lease), is_lost: false, .. }], Some((task, _))) =
            (passes && now < WORK_TIME, &self.leases[..], &self.task)
        else {
            return false;
        };
        let (lease, ttl, lock) = (*lease, task.ttl, self.lock_name());
        let keep = self.rng.pick(&[0, 0, 0, 50, 1_000, 3_000, 3_000, 12_000, 45_000]);
        let keep = Some(ms(keep)).filter(|keep| !keep.is_zero());
        let (token, was_held) =
            (process.client.owner_token(lease), process.client.is_held(lease, moment));
        let call = self.begin_call(process, now, RESPONSE_TIMEOUT);
        let text = match process.client.detach(lease, call, keep, moment) {
            Ok(text) => text,
            Err(error) => {
                self.call = None;
                self.check_refusal(&error, lease, was_held, process, cx);
                return false;
            }
        };
        let keep = keep.unwrap_or(ttl);
        cx.io.note(|| format!("{} detaches {lock} for {keep:?}", self.id));
        let Some(holding) = cx.history.ended(self.id, &lock).filter(|_| cx.deployment.can_pass())
        else {
            let message = format!("{} has detached a lease that can't be passed", self.id);
            cx.io.fail(Rule::Passing, Some(&lock), message);
            return true;
        };
        cx.io.secrets.push(token.clone());
        cx.history.acquires.end(self.id, End::Kept, now);
        let holding = Holding { until: now + keep, ..holding };
        let deliveries = Vec::new();
        self.passing.detaching =
            Some(Detached { text, token, holding, deliveries, attempts: 0, is_adopted: false });
        self.leases.clear();
        self.step = Step::Detach;
        true
    }

    /// Checks that a detach has failed at once for a reason, and has not changed the lease.
    fn check_refusal(
        &self,
        error: &Error,
        lease: u32,
        was_held: bool,
        process: &mut Process,
        cx: &mut Context<'_>,
    ) {
        let lock = self.lock_name();
        let is_explained = match error.kind() {
            _ if !was_held => true,
            ErrorKind::Unsupported if cx.deployment.can_pass() => cx.plan.has(Feature::Linger),
            ErrorKind::Unsupported => {
                let text = detached_text(process.client.prefix(), &lock).as_bytes().into();
                let settings = LockSettings { adopt: Some(text), ..LockSettings::default() };
                let adoption = process.client.lock(&lock, &settings);
                adoption.is_err_and(|error| error.kind() == ErrorKind::Unsupported)
            }
            _ => false,
        };
        if !is_explained || process.client.is_held(lease, process.moment(cx.io.now)) != was_held {
            let message =
                format!("{} was wrongly refused a detach or an adoption: {error}", self.id);
            cx.io.fail(Rule::Passing, Some(&lock), message);
        }
    }

    /// Handles the result of a detach, and sends the text on its way.
    pub(super) fn end_detach(&mut self, result: &Event, process: &Process, cx: &mut Context<'_>) {
        let (Some(mut detached), now) = (self.passing.detaching.take(), cx.io.now) else { return };
        if matches!(result, Event::Done { .. }) {
            // A lease that keeps its lock for long is delivered, so that others get the lock.
            let is_long = detached.holding.until > now + ms(10_000);
            let mut at = now;
            for _ in 0..self.rng.number(u64::from(is_long)..4) {
                at += ms(self.rng.pick(&[0, 0, 0, 300, 1_500, 5_000]));
                detached.deliveries.push(at);
            }
            cx.history.detached.push(detached);
        } else if detached.is_disturbed(cx) || process.is_closing() {
            self.passing.failed.push((detached, now));
        } else {
            let message = format!("the detach of {} failed without a cause", self.id);
            cx.io.fail(Rule::ErrorHasCause, Some(&detached.holding.lock), message);
        }
        self.end_task(cx);
    }

    /// Checks that a new lease respects the leases that were detached.
    pub(super) fn check_grant(&self, new: &Holding, cx: &mut Context<'_>) {
        let now = cx.io.now;
        let is_taken_away = |old: &Detached| {
            old.holding.lock == new.lock
                && old.attempts == 0
                && now + ROUNDING < old.holding.until
                && !old.may_be_lost(cx)
                && !new.may_overlap(&old.holding, cx.io)
        };
        if cx.history.detached.iter().any(is_taken_away) {
            let message = format!("{} got {}, which a detached lease keeps", self.id, new.lock);
            cx.io.fail(Rule::Passing, Some(&new.lock), message);
        }
        let Some(index) = self.passing.adopting.filter(|_| new.is_adopted) else { return };
        let old = &cx.history.detached[index];
        // PostgreSQL's fail-over can undo an adoption, although its pause keeps holders apart.
        let may_repeat =
            old.may_be_lost(cx) || cx.plan.has_fault("fail-over", old.holding.began, now);
        if old.is_adopted && !may_repeat {
            let message = format!("{} has adopted a lease of {} again", self.id, new.lock);
            cx.io.fail(Rule::Passing, Some(&new.lock), message);
        }
        cx.history.detached[index].is_adopted = true;
    }

    /// Checks that the only adoption of a lease that lasts is not refused.
    pub(super) fn check_failed_adoption(&self, result: &Event, cx: &mut Context<'_>) {
        let Some(old) = self.passing.adopting.map(|index| &cx.history.detached[index]) else {
            return;
        };
        let is_wrong = match result {
            Event::Failed { error, .. } if error.kind() == ErrorKind::Lost => {
                old.attempts == 1
                    && cx.io.now + ROUNDING < old.holding.until
                    && !old.is_disturbed(cx)
            }
            Event::Failed { error, .. } => error.kind() == ErrorKind::AcquireTimeout,
            _ => true,
        };
        if is_wrong {
            let message = format!("{} can't adopt its lease: {result:?}", self.id);
            cx.io.fail(Rule::Passing, Some(&old.holding.lock), message);
        }
    }

    /// Checks that the lock of a failed detach is released when the faults are over. Nobody has the
    /// text, so the lock would otherwise stay taken in vain.
    pub(super) fn check_failed_detaches(&mut self, process: &Process, cx: &mut Context<'_>) {
        let now = cx.io.now;
        let is_due = |(old, at): &mut (Detached, Duration)| {
            let subject = Subject { shard: None, ..old.holding.subject() };
            *at + RELEASE_TIME < now && cx.io.disturbances.affecting(subject, now, now).count() == 0
        };
        for (old, _) in self.passing.failed.extract_if(.., is_due).collect::<Vec<_>>() {
            let (lock, began) = (&old.holding.lock, old.holding.began);
            // A server that loses the release has the lease again.
            let may_be_back = old.may_be_lost(cx)
                || ["crash", "fail-over"].iter().any(|name| cx.plan.has_fault(name, began, now));
            // A client stops cancelling a lease that should have expired.
            let may_expire_late =
                now > old.holding.until && cx.plan.has_fault("clock-back", began, now);
            let holder = cx.deployment.holder(lock, now);
            if holder.is_some_and(|holder| holder.token == old.token)
                && !may_be_back
                && !may_expire_late
                && !process.is_closing()
            {
                let message =
                    format!("{lock} is still taken after the failed detach of {}", self.id);
                cx.io.fail(Rule::NothingLeft, Some(lock), message);
            }
        }
    }
}
