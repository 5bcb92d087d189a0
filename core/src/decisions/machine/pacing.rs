//! Gives a drop-in's waiter the timing of the library that it replaces.
//!
//! Many programs release their lock just before they commit. A library that polls hides this race, as
//! its waiter seldom retries between the release and the commit. An instant hand-over would lose an
//! update every time. So an acquire with a `poll_interval` differs in two ways:
//!
//! 1. When it finds the lock taken, it sleeps for one interval, and looks the lock up meanwhile. If
//!    the lock is free by then, only a burst of callers has met there. So the caller retries as the
//!    library would, and sleeps again if another one was quicker. Otherwise it joins the queue.
//! 2. If one holder has kept the lock through that sleep, and nobody was in the queue, the caller
//!    gets its grant only when the library would have retried.
//!
//! The queue of a busy lock still moves at once, so the lock stays in use, and no waiter starves.

use std::sync::Arc;
use std::time::Duration;

use super::attempts::Caller;
use super::background_jobs::BackgroundJob;
use super::pending_acquires::{AcquireStage, PendingAcquire};
use super::phases::Phase;
use super::{Machine, ReplyTo, Request, Response};
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::ids::LeaseId;
use crate::base::options::LockOptions;

/// The longest interval that a waiter imitates. It bounds how long a granted lock lies idle.
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// How often a waiter sleeps before it joins the queue in any case. Each sleep serves one caller of a
/// burst, so this is also the largest burst that keeps the library's timing.
const MAX_SLEEPS: u8 = 10;

/// The retries of the replaced library, and how far an acquire has followed them.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct Pacing {
    interval: Duration,
    /// The lock that the last attempt found taken.
    name: Arc<str>,
    /// When that attempt failed. The library would retry at each multiple of `interval` from here.
    began: Moment,
    /// How many sleeps have begun.
    sleeps: u8,
    step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    /// The first part of the sleep, after which the holder is looked up.
    Sleeping,
    /// The lookup was sent, and has not shown a long hold.
    Asked,
    /// The lock has one long hold and no queue, so its grant will be delayed.
    BehindLongHold,
    /// The grant is being delayed; only until this time if others have joined the queue.
    Delaying(Moment),
    /// No further grant is delayed.
    Undelayed,
}

impl Pacing {
    /// Returns the interval to imitate for a lock, if any.
    pub(super) fn interval_of(options: &LockOptions) -> Option<Duration> {
        let interval = options.poll_interval.filter(|time| !time.is_zero())?;
        options.replaces.is_none().then(|| interval.min(MAX_INTERVAL))
    }

    /// The least time between a delayed grant and its use. Most libraries vary their retries at
    /// random, so no length of work may put the release just before the retry every time.
    fn margin(&self) -> Duration {
        self.interval / 4
    }

    /// How long after a failed attempt the holder is looked up. A release that follows the lookup
    /// gets the margin from the delay of its grant, and an earlier one from the rest of the sleep.
    fn lookup_delay(&self) -> Duration {
        self.interval.saturating_sub(self.margin())
    }

    /// When the caller may use a grant that has come at `now`.
    fn next_retry(&self, now: Moment) -> Moment {
        let into_interval = now.since(self.began).as_nanos() % self.interval.as_nanos();
        let left = self.interval.saturating_sub(Duration::from_nanos_u128(into_interval));
        now + left.max(self.margin())
    }
}

impl PendingAcquire {
    fn pacing(&mut self) -> Option<&mut Pacing> {
        self.phases.as_mut()?.pacing.as_deref_mut()
    }
}

impl Machine {
    /// Begins the sleep of an acquire whose attempt has found its lock taken. Returns whether it sleeps.
    pub(super) fn begin_pacing(&mut self, caller: Caller) -> bool {
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else { return false };
        let Some(interval) = Pacing::interval_of(&acquire.lock.options) else { return false };
        let until = acquire.wait_limit.until(acquire.since);
        let name = acquire.current_lock().name.clone();
        let Some(phases) = acquire.phases.as_mut().filter(|phases| phases.may_sleep()) else {
            return false;
        };
        let sleeps = phases.pacing.as_ref().map_or(1, |earlier| earlier.sleeps + 1);
        let mut pacing = Pacing { interval, name, began: self.now, sleeps, step: Step::Undelayed };
        let has_just_handed_over = (self.waits.last_hand_over.as_ref())
            .is_some_and(|(name, at)| *name == pacing.name && self.now < *at + pacing.margin());
        let (phase, at) = if until <= self.now + interval {
            // The sleep takes all of the caller's time, so one more attempt decides.
            (Phase::Try, until)
        } else if has_just_handed_over {
            // Two workers that take turns keep a lock busy, although each waits alone.
            (Phase::Wait, self.now + interval)
        } else {
            pacing.step = Step::Sleeping;
            (Phase::Wait, self.now + pacing.lookup_delay())
        };
        phases.pacing = Some(Box::new(pacing));
        self.begin_phase(caller, phase, at);
        true
    }

    /// Handles an acquire's timer, if it is one of its sleep or of a delayed grant. Returns whether it is.
    pub(super) fn continue_pacing(&mut self, caller: Caller) -> bool {
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else { return false };
        if let AcquireStage::DelayingGrant(lease, timer) = acquire.stage {
            acquire.stage = AcquireStage::Acquiring;
            self.background_jobs.remove(timer);
            self.handle_lock_outcome(caller, Ok(Some(lease)));
            return true;
        }
        let Some(pacing) = acquire.pacing().filter(|pacing| pacing.step == Step::Sleeping) else {
            return false;
        };
        pacing.step = Step::Asked;
        let name = pacing.name.clone();
        let wakes_at = pacing.began + pacing.interval;
        self.background_jobs.add(BackgroundJob::ContinueAcquire(caller), wakes_at);
        self.look_up_contention(caller, name);
        true
    }

    /// Delays the grant of a lock that the acquire has awaited behind a long hold. Returns whether it does.
    pub(super) fn delay_grant(&mut self, caller: Caller, lease: LeaseId) -> bool {
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else { return false };
        let until = acquire.wait_limit.until(acquire.since);
        let Some(pacing) = acquire.pacing() else { return false };
        let granted = self.leases.claim_and_expiry(lease);
        let Some((_, expiry)) = granted.filter(|(claim, _)| claim.name == pacing.name) else {
            return false;
        };
        if std::mem::replace(&mut pacing.step, Step::Undelayed) != Step::BehindLongHold {
            return false;
        }
        // An offer is not renewed, so half of its time stays for the caller's claim.
        let at = pacing.next_retry(self.now).min(until).min(self.now + expiry.since(self.now) / 2);
        pacing.step = Step::Delaying(at.min(self.now + pacing.margin()));
        let name = pacing.name.clone();
        let timer = self.background_jobs.add(BackgroundJob::ContinueAcquire(caller), at);
        acquire.stage = AcquireStage::DelayingGrant(lease, timer);
        self.look_up_contention(caller, name);
        true
    }

    fn look_up_contention(&mut self, caller: Caller, name: Arc<str>) {
        let deadline = self.now + self.response_timeout;
        self.send_request(ReplyTo::Contention { caller }, Request::Inspect { name }, deadline);
    }

    /// Handles a lookup of the holder and the queue. No timer waits for it, so a failure changes nothing.
    pub(super) fn handle_contention(&mut self, caller: Caller, response: &Result<Response>) {
        // The acquire may have ended before the response came, and the host reused its id.
        let (Some(acquire), Ok(Response::Inspection(seen))) =
            (self.pending_acquires.get_mut(&caller), response)
        else {
            return;
        };
        let until = acquire.wait_limit.until(acquire.since);
        let Some(phases) = &mut acquire.phases else { return };
        let Some(pacing) = phases.pacing.as_mut().filter(|pacing| *pacing.name == seen.name) else {
            return;
        };
        // Another library's holder has no known age. Its release is only noticed by a poll anyway.
        let is_long = seen.holders.iter().any(|holder| holder.held >= Some(pacing.lookup_delay()));
        // A caller whose time is running out gets the best chance in the queue.
        let may_retry = pacing.sleeps < MAX_SLEEPS && pacing.began + pacing.interval * 2 < until;
        match (pacing.step, acquire.stage, seen.waiters) {
            (Step::Asked, _, 0) if is_long => pacing.step = Step::BehindLongHold,
            (Step::Asked, AcquireStage::Delayed, 0) if seen.holders.is_empty() && may_retry => {
                phases.phase = Phase::Retry;
            }
            // With others in the queue, the lock lies idle only for the margin.
            (Step::Delaying(at), AcquireStage::DelayingGrant(lease, timer), 1..) => {
                self.background_jobs.remove(timer);
                let timer = self.background_jobs.add(BackgroundJob::ContinueAcquire(caller), at);
                acquire.stage = AcquireStage::DelayingGrant(lease, timer);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
