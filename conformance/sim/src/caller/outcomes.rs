//! Checks that each error, each "busy" and each loss has a cause, and doesn't come early.

use std::time::Duration;

use fencelock::portable::Event;
use fencelock::{Error, ErrorKind, LossReason};

use super::{Caller, Handle, Lease, Step};
use crate::deployment::Handover;
use crate::disturbance::Subject;
use crate::history::Holding;
use crate::host::Process;
use crate::ms;
use crate::plan::Feature;
use crate::rules::{End, PROMPT, is_granted_again, is_on_server};
use crate::violation::Rule;
use crate::workload::{Role, Task, Wait};
use crate::world::Context;

/// How long an outage lasts before it ends a wait without a timeout.
const MAX_OUTAGE: Duration = ms(30_000);
/// With `min_replicas`, a wait begins no further attempt this close to its end.
const REPLICATION_TIME: Duration = ms(260);

/// The least true time in which a client's clock, which may be 2 % fast, advances by `time`.
fn at_least(time: Duration) -> Duration {
    time * 98 / 100
}

impl Caller {
    /// Checks that a fault or the workload explains an error.
    pub(super) fn check_error(&self, error: &Error, process: &Process, cx: &mut Context<'_>) {
        let Some((task, began)) = &self.task else { return };
        let lock = self.lock_name();
        // An acquire of a job's lock or of several locks may need any shard.
        let subject = Subject::new(self.id.client, &lock, self.access());
        let since = if self.step == Step::Acquire { *began } else { self.called };
        let is_disturbed = (cx.io.disturbances.affecting(subject, since, cx.io.now))
            .any(|one| !(one.spares_releases && self.step == Step::Release));
        // A request that is sent just before the time limit can't get its response in time.
        let has_more = task.has_requests_after_wait(cx.profile);
        let is_hasty = self.step == Step::Acquire
            && matches!(task.wait, Wait::For(time)
                if time < ms(300) || has_more && cx.io.now >= *began + time * 9 / 10);
        let has_fault = |name| cx.plan.faults.iter().any(|fault| fault.name == name);
        let is_explained = match error.kind() {
            ErrorKind::Closed => process.is_closing(),
            // Closing ends the job's lease, and a marker that is not confirmed yet.
            ErrorKind::Lost | ErrorKind::Unavailable
                if self.step == Step::MarkDone && process.is_closing() =>
            {
                true
            }
            _ if self.role.is_probe() && self.step == Step::Acquire => {
                let message = format!("{} can't acquire after the last fault: {error}", self.id);
                return cx.io.fail(Rule::Recovery, Some(&lock), message);
            }
            ErrorKind::AcquireTimeout => {
                is_disturbed || is_hasty || cx.history.acquires.had_rival(self.id, cx.io)
            }
            // After a freeze, a caller's release can be the first to notice the grace period's end.
            ErrorKind::Lost if error.loss() == Some(LossReason::Closed) => {
                process.grace_end() <= cx.io.now
            }
            // A set gives up if one of its leases has ended in each of five rounds.
            ErrorKind::Lost if error.to_string().contains("a set was not acquired") => {
                let lasts = task.settings.max_hold.map_or(task.ttl, |most| most.min(task.ttl));
                task.names.len() > 1 && (is_disturbed || cx.io.now >= *began + lasts * 4)
            }
            ErrorKind::Lost => {
                // In an acquire of several locks, the lost lease need not be that of the first.
                let named = Subject { lock: error.lock().unwrap_or(&lock), ..subject };
                let is_hit = cx.io.disturbances.affecting(named, since, cx.io.now).count() > 0;
                self.explains_loss(is_disturbed || is_hit, cx)
            }
            // An open transaction under the detached lease's fence keeps it from being adopted.
            ErrorKind::Unavailable if self.role == Role::Adopter && has_fault("open-check") => true,
            ErrorKind::Unavailable => is_disturbed || is_hasty,
            ErrorKind::Backend => is_disturbed,
            // A starting API server denies requests, which a new client can't tell from a wrong Role.
            ErrorKind::Denied if has_fault("restart-api-server") => is_disturbed,
            // The last error before a timeout may be an expired login. The client retries a release
            // by itself, so that error is never retryable.
            ErrorKind::Denied => {
                is_disturbed
                    && (error.is_retryable()
                        || matches!(self.step, Step::Release | Step::Detach)
                            && (has_fault("expire-logins") || cx.plan.has(Feature::Credentials)))
            }
            // After a step back of the server's clock, a new expiry can be shorter than the old
            // one. Only Redis shortens a lease.
            ErrorKind::Unsupported if self.step == Step::Extend => has_fault("clock-back"),
            _ => false,
        };
        if !is_explained {
            let message = format!("{:?} of {} failed without a cause: {error}", self.step, self.id);
            cx.io.fail(Rule::ErrorHasCause, Some(&lock), message);
        }
        if self.step == Step::Acquire {
            self.check_awaited_pause(error, (task, *began), is_hasty, cx);
        }
        // A set whose earlier locks have used its time up names that cause. It may end before the
        // server has answered for its last lock.
        let is_slow_set = error.to_string().contains("which was only enough for");
        if error.kind() == ErrorKind::AcquireTimeout && !is_disturbed && !is_slow_set {
            self.check_named_holder(error, cx);
        }
        if self.step == Step::Acquire && self.role != Role::Adopter {
            self.check_patience(error, (task, *began), cx);
        }
    }

    /// Checks that a timeout without a fault names the holder, if that has had the lock for a while.
    fn check_named_holder(&self, error: &Error, cx: &mut Context<'_>) {
        let (lock, now) = (error.lock().unwrap_or_default(), cx.io.now);
        let is_steady = |it: &&Holding| {
            *it.lock == *lock
                && it.returned + PROMPT < now
                && now < it.until
                && !it.may_be_taken(cx.io)
        };
        let Some(holding) = cx.history.holdings.iter().find(is_steady) else { return };
        let mut named = error.inspection().into_iter().flat_map(|seen| &seen.holders);
        // A lingering lock has other fences, and an evicted record has none.
        if !named.any(|it| holding.lingers || it.fence.is_none_or(|fence| fence == holding.fence)) {
            let message = format!("the timeout of {} omits {}: {error}", self.id, holding.caller);
            cx.io.fail(Rule::ErrorHasCause, Some(lock), message);
        }
    }

    /// Checks that a wait has gone on for as long as it promises.
    fn check_patience(
        &self,
        error: &Error,
        (task, began): (&Task, Duration),
        cx: &mut Context<'_>,
    ) {
        let (lock, now) = (self.lock_name(), cx.io.now);
        let subject = Subject::new(self.id.client, &lock, self.access());
        let spare = if cx.profile.waits_for_replicas { REPLICATION_TIME } else { Duration::ZERO };
        let is_early = match task.wait {
            _ if !error.is_retryable() && error.kind() != ErrorKind::AcquireTimeout => false,
            // The requests after the wait are retried only while the new lease lasts.
            _ if task.tick.is_some() && error.kind() != ErrorKind::AcquireTimeout => false,
            _ if self.period().is_some() => {
                error.to_string().contains("grants no lock for another")
            }
            Wait::Try => false,
            Wait::For(time) => now + spare < began + at_least(time),
            // These 30 s count from the first grant that the replicas have not confirmed.
            Wait::Forever if cx.profile.waits_for_replicas => {
                let from = (now + spare).saturating_sub(at_least(MAX_OUTAGE));
                from < began || cx.io.disturbances.affecting(subject, began, from).count() == 0
            }
            Wait::Forever => {
                let from = now.saturating_sub(at_least(MAX_OUTAGE));
                let is_calm = |at| cx.io.disturbances.affecting(subject, at, at).count() == 0;
                from < began || (0..30).any(|second| is_calm(from + ms(second * 1_000)))
            }
        };
        if is_early {
            let message = format!("{} has stopped waiting too soon: {error}", self.id);
            cx.io.fail(Rule::Patience, Some(&lock), message);
        }
    }

    /// Checks that a call which waits for no holder has ended at once, unless a fault has delayed it.
    pub(super) fn check_speed(&self, cx: &mut Context<'_>) {
        let Some((task, _)) = &self.task else { return };
        let (lock, now) = (self.lock_name(), cx.io.now);
        // An open transaction delays an adoption.
        let waits = task.wait != Wait::Try || self.role == Role::Adopter;
        let subject = Subject::new(self.id.client, &lock, self.access());
        if self.called + PROMPT < now
            && !(self.step == Step::Acquire && waits)
            && cx.io.disturbances.affecting(subject, self.called, now).count() == 0
        {
            let message = format!("{:?} of {} is slow without a cause", self.step, self.id);
            cx.io.fail(Rule::Deadline, Some(&lock), message);
        }
    }

    /// Whether a call may fail with `Lost`.
    fn explains_loss(&self, is_disturbed: bool, cx: &Context<'_>) -> bool {
        match self.step {
            // `passing.rs` checks these.
            Step::Detach => true,
            Step::Acquire if self.role == Role::Adopter => true,
            Step::Acquire => is_disturbed && cx.profile.waits_for_replicas,
            // Without a holding, the loss was reported, and `handle_loss` has checked it.
            Step::Release => {
                self.released.as_ref().zip(self.task.as_ref()).is_none_or(|(held, (task, _))| {
                    // An outage can end the session while the release waits for it.
                    held.may_have_ended(cx.io)
                        || cx.profile.handover == Handover::Session
                            && is_loss_explained(held, (task, LossReason::Session), cx)
                })
            }
            _ => self.leases.iter().any(|lease| lease.is_lost),
        }
    }

    /// Checks the result of a call that has not failed.
    pub(super) fn check_result(&self, result: &Event, cx: &mut Context<'_>) {
        let (lock, now) = (self.lock_name(), cx.io.now);
        let subject = Subject::new(self.id.client, &lock, self.access());
        let faults = cx.io.disturbances.affecting(subject, self.called, now);
        let (is_calm, has_old_primary) =
            (faults.clone().count() == 0, faults.clone().any(|one| one.undoes_writes));
        // A retry finds its token spent if the first request got a lease, which a fault has ended.
        let may_be_spent = cx.history.acquires.placed_at(self.id).is_some()
            && faults.clone().any(|one| one.breaks_exclusion && self.called <= one.until);
        drop(faults);
        // If two leases of a try end before it returns, its second resume makes no attempt. It only
        // asks whether a `once` job is done.
        let is_once = self.task.as_ref().is_some_and(|(task, _)| task.tick.is_some());
        let has_given_up = self.resumes >= 2 && (self.called == now || is_once);
        let is_token = self.task.as_ref().is_some_and(|(task, _)| task.settings.expiry.is_some());
        let extended = cx.history.holding(self.id, &lock).filter(|_| self.step == Step::Extend);
        let (rule, problem) = match (result, self.released.as_ref(), extended) {
            // `rules/periodic.rs` checks a skip.
            (Event::Busy { .. }, ..) if self.period().is_some() => return,
            (Event::Busy { .. }, ..)
                if !(cx.history.acquires.had_rival(self.id, cx.io)
                    || has_old_primary
                    || may_be_spent
                    || has_given_up) =>
            {
                (Rule::ErrorHasCause, "found a free lock taken")
            }
            (Event::Done { found: false, .. }, Some(held), _)
            | (Event::Done { found: false, .. }, _, Some(held))
                if is_token && !Self::may_be_gone(held, cx) =>
            {
                (Rule::ErrorHasCause, "was told that its token holds no lock")
            }
            (Event::Done { .. }, Some(held), _)
                if is_calm && !held.lingers && is_on_server(held, cx) == Some(true) =>
            {
                (Rule::NothingLeft, "still has its lease after the release")
            }
            (Event::Done { found, .. }, Some(held), _)
                if (*found || !is_token) && self.is_release_of_taken_lease(held, cx) =>
            {
                (Rule::LossIsReported, "was not told by its release that the lease was gone")
            }
            _ => return,
        };
        cx.io.fail(rule, Some(&lock), format!("{} {problem}", self.id));
    }

    /// Whether a call by token may find this lock gone.
    pub(super) fn may_be_gone(held: &Holding, cx: &Context<'_>) -> bool {
        held.may_have_ended(cx.io) || may_be_undone(held, cx)
    }

    /// Whether the servers lacked a lease before its release, whose response was not lost.
    fn is_release_of_taken_lease(&self, held: &Holding, cx: &Context<'_>) -> bool {
        let mut faults = cx.io.disturbances.affecting(held.subject(), held.began, cx.io.now);
        // The loss of a finished job's lease is no failure.
        self.task.as_ref().is_some_and(|(task, _)| !task.is_job())
            && held.backing.missing_since.is_some()
            && !held.lingers
            && faults.all(|one| one.ends_leases && one.outage.is_zero())
    }

    /// Asks for each lease whether it is held, as a holder does before a write.
    pub(crate) fn check_leases(&self, process: &mut Process, cx: &mut Context<'_>) {
        self.check_set_is_held(process, cx);
        self.leases.iter().for_each(|lease| self.check_is_held(lease, process, cx));
    }

    /// Checks that a lease is held until it runs out or its loss is reported, and no longer.
    pub(super) fn check_is_held(&self, lease: &Lease, process: &mut Process, cx: &mut Context<'_>) {
        let (Handle::Lease(id), moment) = (&lease.handle, process.moment(cx.io.now)) else {
            return;
        };
        let until = cx.history.holding(self.id, &lease.lock).map(|holding| holding.until);
        let is_held = process.client.is_held(*id, moment);
        let is_wrong = if is_held {
            lease.is_lost || process.client.lease(*id).is_none_or(|held| held.until <= moment)
        } else {
            // After a freeze, the holder can ask before it is told that the grace period has ended.
            until.is_some_and(|until| cx.io.now < until.min(process.grace_end()))
        };
        if is_wrong {
            let message = format!("is_held is {is_held} for the lease of {}", self.id);
            cx.io.fail(Rule::LossIsReported, Some(&lease.lock), message);
        }
    }

    /// Handles the client's report of a lost lease, if the lease is this caller's.
    pub(crate) fn handle_loss(
        &mut self,
        (id, reason): (u32, LossReason),
        process: &Process,
        cx: &mut Context<'_>,
    ) {
        let is_meant = |lease: &&mut Lease| matches!(lease.handle, Handle::Lease(own) if own == id);
        let is_only = self.leases.len() == 1;
        let (Some(lease), Some((task, _))) = (self.leases.iter_mut().find(is_meant), &self.task)
        else {
            return;
        };
        let (lock, now) = (lease.lock.clone(), cx.io.now);
        cx.io.note(|| format!("{} has lost {lock}: {reason:?}", self.id));
        if std::mem::replace(&mut lease.is_lost, true) {
            let message = format!("{} was told twice that it has lost {lock}", self.id);
            cx.io.fail(Rule::LossIsReported, Some(&lock), message);
        }
        // Some holders stop their work when they are notified.
        if self.step == Step::Release && self.call.is_none() && self.rng.one_in(2) {
            self.next = now;
        }
        let Some(mut holding) = cx.history.ended(self.id, &lock) else { return };
        holding.shard = cx.deployment.shard_of_lock(&lock);
        let has_cause = match reason {
            LossReason::Closed => process.grace_end() <= now,
            LossReason::MaxHold => {
                if is_only {
                    cx.history.acquires.end(self.id, End::Released, now);
                }
                task.settings.max_hold.is_some_and(|time| holding.began + at_least(time) <= now)
            }
            LossReason::Expired if !task.is_renewed() => {
                cx.history.acquires.expire(self.id, &lock);
                holding.until <= now
            }
            _ => is_loss_explained(&holding, (task, reason), cx),
        };
        if !has_cause {
            let message = format!("{} lost {lock} without a cause: {reason:?}", self.id);
            cx.io.fail(Rule::LeaseIsKept, Some(&lock), message);
        }
    }
}

/// Whether the servers may have lost a grant, which only a renewal would claim back.
fn may_be_undone(holding: &Holding, cx: &Context<'_>) -> bool {
    let mut faults = cx.io.disturbances.affecting(holding.subject(), holding.began, cx.io.now);
    !cx.profile.waits_for_replicas && faults.any(|one| one.undoes_writes)
}

/// Whether the faults may cost a renewed lease.
fn is_loss_explained(
    holding: &Holding,
    (task, reason): (&Task, LossReason),
    cx: &Context<'_>,
) -> bool {
    let (faults, subject, now) = (&cx.io.disturbances, holding.subject(), cx.io.now);
    let recent = faults.affecting(subject, holding.earliest_grant(), now);
    // Another server than the one in charge may have refused the lease.
    let is_gone = is_on_server(holding, cx) != Some(true)
        || holding.backing.missing_since.is_some()
        || recent.clone().any(|one| one.undoes_writes);
    // A late copy of the acquire can take the lock again, right after a forced release.
    if holding.may_be_taken(cx.io) && (is_gone || is_granted_again(holding, cx)) {
        return true;
    }
    // With a recovery pause, a holder that reaches the new server in time keeps its lease.
    let is_restorable = now < holding.until && recent.clone().any(|one| one.needs_reclaims);
    if (!is_gone || is_restorable) && matches!(reason, LossReason::Refused | LossReason::FailedOver)
    {
        return false;
    }
    // A lease counts from its request, so a slow response can leave no time to renew it.
    let was_late = reason == LossReason::Expired
        && now < holding.returned + task.ttl / 4
        && faults.0.iter().any(|one| {
            one.client.is_none_or(|client| client == subject.client)
                && one.overlaps(now.saturating_sub(task.ttl), holding.returned)
        });
    let outage = faults.outage(subject, now.saturating_sub(task.ttl), now);
    was_late
        || outage > (cx.profile.tolerated_outage)(task.ttl)
        || faults.has_second_delay(subject, now, task.ttl)
        || cx.profile.waits_for_replicas && recent.clone().any(|one| one.blocks_connections)
}
