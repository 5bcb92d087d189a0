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
use crate::base::impossible::impossible;
use crate::base::recovery_pause::{AWAITED_PAUSE, RecoveryPause};
use crate::decisions::attempt::WaitLimit;
use crate::protocol::pause_error;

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

    /// The limit for the try that follows the default pause, `at` its end. The acquire keeps the rest
    /// of its time, or gets back the time that it has lost, which is at most the length of that pause.
    fn limit_after_short_pause(&self, at: Moment) -> WaitLimit {
        match self.wait_limit {
            WaitLimit::For(time) => {
                WaitLimit::For((self.since + time).since(at).max(time.min(AWAITED_PAUSE)))
            }
            limit => limit,
        }
    }
}

impl Machine {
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
        // Only the server's reply ends the default pause.
        let lasts = |ends: &Moment| self.recovery_pause == RecoveryPause::Short || self.now < *ends;
        let ends = servers.pause_end_of(&acquire.current_lock().marker_name()).filter(lasts);
        let Some(left) = ends.map(|ends| ends.since(self.now)) else { return false };
        if left <= AWAITED_PAUSE || acquire.next_try_of_job(left, self.now).is_some() {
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
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else {
            impossible!("an acquire that has ended handles an error");
            return false;
        };
        let Some(left) = error.pause_left() else { return false };
        let next_try = if self.recovery_pause == RecoveryPause::Short && left <= AWAITED_PAUSE {
            // The default pause counts as connecting, so it fails no call.
            let at = self.now + left.max(MIN_PAUSE_WAIT);
            Some((at, acquire.limit_after_short_pause(at)))
        } else {
            acquire.next_try_of_job(left, self.now)
        };
        let Some((at, wait_limit)) = next_try else { return false };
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
