//! Delays an acquire until the end of the recovery pause that would otherwise fail it.

use std::time::Duration;

use super::attempts::Caller;
use super::background_jobs::BackgroundJob;
use super::holder_lookups::HolderLookup;
use super::jobs::MarkerStage;
use super::pending_acquires::{AcquireStage, PendingAcquire};
use super::{Machine, Servers};
use crate::base::clock::Moment;
use crate::base::error::Error;
use crate::base::expiry::Expiry;
use crate::base::options::LockOptions;
use crate::base::recovery_pause::{
    AWAITED_PAUSE, LONGEST_DEFAULT_PAUSE, PAUSE_END_GRACE, RecoveryPause,
};
use crate::decisions::attempt::{MIN_RESPONSE_TIMEOUT, WaitLimit};
use crate::protocol::{Mode, Restorables, pause_error};

/// The shortest wait for the end of a recovery pause, as a server rounds the time that is left.
const MIN_PAUSE_WAIT: Duration = Duration::from_millis(10);
/// The longest wait before a job asks again whether a recovery pause has ended. An administrator or
/// a step of the clock can end the pause early.
const MAX_PAUSE_WAIT: Duration = Duration::from_secs(1);

impl PendingAcquire {
    /// Returns when a periodic job tries again in a pause with this time `left`, and its limit from
    /// then on. `None` for another acquire, or if the caller's own time limit ends first. All hosts
    /// meet the same pause, so an error would cost the job a whole period.
    fn next_try_of_job(&self, left: Duration, now: Moment) -> Option<(Moment, WaitLimit)> {
        let (Some(_), WaitLimit::Once(within)) = (self.lock.options.every, self.wait_limit) else {
            return None;
        };
        let at = now + left.clamp(MIN_PAUSE_WAIT, MAX_PAUSE_WAIT);
        let rest = within.checked_sub(at.since(self.since))?;
        (within >= (now + left).since(self.since)).then_some((at, WaitLimit::Once(rest)))
    }

    /// Returns when the acquire tries again in a pause with this time `left`, and its limit from then
    /// on. It gets back the time that a short pause takes, but only once: `None` if that is used up.
    fn next_try_after_short_pause(
        &mut self,
        left: Duration,
        response_timeout: Duration,
        now: Moment,
    ) -> Option<(Moment, WaitLimit)> {
        let own_limit = match self.wait_limit {
            WaitLimit::Once(_) => self.wait_limit.deadline(self.since, now, response_timeout),
            limit => limit.until(self.since),
        };
        let limit = *self.limit_with_pause.get_or_insert(own_limit.max(now) + AWAITED_PAUSE);
        let at = now + left.max(MIN_PAUSE_WAIT);
        let rest = limit.since(at);
        let wait_limit = match self.wait_limit {
            WaitLimit::Once(within) => WaitLimit::Once(within.min(rest.max(MIN_RESPONSE_TIMEOUT))),
            WaitLimit::For(time) => {
                WaitLimit::For(own_limit.since(at).max(time.min(AWAITED_PAUSE)).min(rest))
            }
            WaitLimit::Forever => WaitLimit::Forever,
        };
        (left <= AWAITED_PAUSE && at <= limit).then_some((at, wait_limit))
    }
}

impl Machine {
    /// Notes the kind of a lock that the client tries.
    pub(super) fn note_expiry(&mut self, options: &LockOptions) {
        let is_long =
            |expiry| !matches!(expiry, Expiry::After(time) if time <= LONGEST_DEFAULT_PAUSE);
        // A shared lock with an expiry has an ordinary lease, which its holder restores.
        *self.has_only_long_expiries.get_or_insert(true) &=
            options.expiry.is_some_and(is_long) && options.mode() == Mode::Exclusive;
    }

    pub(crate) fn restorables(&self) -> Restorables {
        Restorables {
            count: self.leases.count() + self.kept_markers.count(),
            has_only_long_expiries: self.has_only_long_expiries == Some(true),
        }
    }

    /// Returns when an acquire tries again in a pause with this time `left`, and its limit from then
    /// on; `None` if the pause fails it.
    fn next_try_in_pause(&mut self, caller: Caller, left: Duration) -> Option<(Moment, WaitLimit)> {
        let timeout = self.timeout_for(self.pending_acquires.get(&caller)?.lock.options.ttl);
        let acquire = self.pending_acquires.get_mut(&caller)?;
        match acquire.next_try_of_job(left, self.now) {
            None if self.recovery_pause != RecoveryPause::Off => {
                acquire.next_try_after_short_pause(left, timeout, self.now)
            }
            next_try => next_try,
        }
    }

    /// Repeats the lookup that would start a job, if the marker's server is in a recovery pause: the
    /// last run's marker may not be restored yet. The job's lock can be from before the pause, or from
    /// another node of a cluster. Returns whether the lookup is repeated.
    pub(super) fn await_restored_marker(
        &mut self,
        caller: Caller,
        stage: MarkerStage,
        servers: &dyn Servers,
    ) -> bool {
        let (MarkerStage::Checking(_), Some(acquire)) = (stage, self.pending_acquires.get(&caller))
        else {
            return false;
        };
        let ends = servers.pause_end_of(&acquire.current_lock().marker_name());
        let Some(ends) = ends else { return false };
        let left = ends.since(self.now);
        if self.now > ends + PAUSE_END_GRACE {
            let what =
                "the server refuses writes or is silent, and may have lost the job's done marker";
            self.schedule_marker_retry(
                caller,
                AcquireStage::Marker(stage),
                Error::unavailable(what),
            );
        } else if self.next_try_in_pause(caller, left).is_some() {
            let at = self.now + (left + MIN_PAUSE_WAIT).min(MAX_PAUSE_WAIT);
            self.background_jobs.add(BackgroundJob::ContinueAcquire(caller), at);
        } else {
            self.schedule_marker_retry(caller, AcquireStage::Marker(stage), pause_error(left));
        }
        true
    }

    /// Delays an acquire that has failed with the error of a recovery pause, if it is to outlast that
    /// pause. Returns whether it does.
    pub(super) fn await_pause_end(&mut self, caller: Caller, error: &Error) -> bool {
        let next_try = error.pause_left().and_then(|left| self.next_try_in_pause(caller, left));
        let (Some((at, wait_limit)), Some(acquire)) =
            (next_try, self.pending_acquires.get_mut(&caller))
        else {
            return false;
        };
        let timer = self.background_jobs.add(BackgroundJob::ContinueAcquire(caller), at);
        acquire.wait_limit = wait_limit;
        acquire.holder_lookup = HolderLookup::NotSent;
        acquire.stage = AcquireStage::AwaitingPauseEnd(timer);
        // A wait that has timed out has released its earlier locks already, so every set starts over.
        let (offers, taken) = (acquire.take_offers(0), std::mem::take(&mut acquire.taken));
        for lease in offers.into_iter().chain(taken) {
            self.release_unreturned(lease);
        }
        true
    }
}

#[cfg(test)]
mod tests;
