//! The rules of an acquire of several locks, which gets all of them or none. It takes them in the
//! order of `lock_order.rs`, and once it has them all, it restarts if it has lost one meanwhile,
//! up to [`MAX_ROUNDS`].
//! A *group* is such a set of locks while it is acquired.
//!
//! [`Step::after`] gives the next step, and [`limit_after_restart`] the wait limit after a restart.
//! The machine applies them to the locks of one client. Locks of different clients share no
//! machine, so a [`GroupAcquire`] returns the steps to the caller, who takes and releases each
//! lock.

use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::{AcquireParams, ONCE};

/// How often an acquire takes all of its locks. If one of the leases has ended each time, the set
/// probably takes longer than they last, and further rounds would only block its locks. A few rounds
/// get past a holder that was slow, or a process that was paused.
const MAX_ROUNDS: u8 = 5;

/// The advice for a set whose first leases end before it has the others.
pub(super) const SHORT_LEASE_ADVICE: &str =
    "give a longer max_hold or TTL, or take fewer locks together";

/// Counts a round in which a lease has ended for this `reason`, before the acquire could return it.
///
/// # Errors
///
/// `Lost` if that was the last round.
pub(crate) fn count_lost_round(rounds: &mut u8, reason: LossReason) -> Result<()> {
    *rounds += 1;
    if *rounds < MAX_ROUNDS { Ok(()) } else { Err(lost_before_last_lock(reason)) }
}

/// The error of an acquire whose first leases don't last until it has the others.
pub(crate) fn lost_before_last_lock(reason: LossReason) -> Error {
    let error = Error::lost(reason);
    let what = format!("a set was not acquired before one of its leases ended: {}", error.what());
    error.with_message(what).advise(SHORT_LEASE_ADVICE)
}

/// The state of one acquire of locks that belong to different clients.
#[derive(Clone, Debug)]
pub(crate) struct GroupAcquire {
    /// The positions of the locks, in the order in which they are taken.
    order: Vec<usize>,
    /// How many locks were requested since the last restart.
    requested: usize,
    lost_rounds: u8,
    wait_limit: WaitLimit,
    /// True for `try_acquire`: a taken lock is no error.
    is_try: bool,
    since: Moment,
}

/// What the caller of an acquire of several locks does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Take the lock at this position.
    Take(usize),
    /// Release all leases, as one was lost during the wait for another.
    Release,
    /// All locks are held.
    Done,
}

impl Step {
    /// The next step once `taken` of `count` locks are acquired. `are_held` says whether all their
    /// leases are still held. `position` maps an index in the acquisition order to a lock's
    /// position.
    pub(crate) fn after(
        taken: usize,
        count: usize,
        are_held: bool,
        position: impl FnOnce(usize) -> usize,
    ) -> Self {
        match (taken < count, are_held) {
            (true, _) => Self::Take(position(taken)),
            (false, true) => Self::Done,
            (false, false) => Self::Release,
        }
    }
}

/// Returns the wait limit of an acquire that restarts with its first lock, and the moment from
/// which it counts. Once the caller's time limit has passed, each lock gets a single attempt.
pub(crate) fn limit_after_restart(
    limit: WaitLimit,
    since: Moment,
    now: Moment,
) -> (WaitLimit, Moment) {
    if now >= limit.until(since) { (ONCE, now) } else { (limit, since) }
}

impl GroupAcquire {
    pub(crate) fn new(order: Vec<usize>, params: AcquireParams) -> Self {
        let AcquireParams { wait_limit, is_try, since } = params;
        Self { order, requested: 0, lost_rounds: 0, wait_limit, is_try, since }
    }

    /// Returns the next step. `are_held` says whether all leases taken so far are still held.
    ///
    /// # Errors
    ///
    /// `Lost` after [`MAX_ROUNDS`]. The caller then releases its leases.
    pub(crate) fn step(&mut self, are_held: bool, now: Moment) -> Result<Step> {
        let step = Step::after(self.requested, self.order.len(), are_held, |at| self.order[at]);
        match step {
            Step::Take(_) => self.requested += 1,
            Step::Release => {
                count_lost_round(&mut self.lost_rounds, LossReason::Expired)
                    .map_err(Error::about_set)?;
                self.restart(now);
            }
            Step::Done => {}
        }
        Ok(step)
    }

    /// The parameters for acquiring the next lock.
    pub(crate) fn params(&self) -> AcquireParams {
        AcquireParams::new(self.wait_limit, self.is_try, self.since)
    }

    /// Whether the acquire may return its leases. The caller may run long after [`Step::Done`], so
    /// they may have ended since. If it may not, they are released, and the acquire is
    /// [restarted](Self::restart). An acquire that no longer waits returns them anyway, so that it ends.
    pub(crate) fn accepts(&self, are_held: bool) -> bool {
        are_held || !self.wait_limit.waits()
    }

    /// Restarts the acquire with the first lock.
    pub(crate) fn restart(&mut self, now: Moment) {
        self.requested = 0;
        (self.wait_limit, self.since) = limit_after_restart(self.wait_limit, self.since, now);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_lost_lease_restarts_the_acquire_until_its_time_limit() {
        let start = Moment::from_nanos(1);
        let mut group =
            GroupAcquire::new(vec![1, 0], AcquireParams::new(WaitLimit::For(SECOND), false, start));
        let mut round =
            |are_held, now| [true, true, are_held].map(|held| group.step(held, now).unwrap());
        assert_eq!(round(false, start), [Step::Take(1), Step::Take(0), Step::Release]);
        assert_eq!(round(true, start), [Step::Take(1), Step::Take(0), Step::Done]);
        assert!(group.accepts(true) && !group.accepts(false));

        group.restart(start + SECOND);
        assert_eq!(group.step(true, start + SECOND).unwrap(), Step::Take(1));
        assert_eq!((group.params().wait_limit, group.params().is_try), (ONCE, false));
        assert!(group.accepts(false), "the last attempt is not repeated");
    }

    #[test]
    fn an_acquire_fails_if_it_loses_a_lease_in_each_round() {
        let now = Moment::from_nanos(1);
        let mut group =
            GroupAcquire::new(vec![0, 1], AcquireParams::new(WaitLimit::Forever, false, now));
        let error = (0..3 * MAX_ROUNDS).find_map(|_| group.step(false, now).err()).unwrap();
        assert!(error.to_string().contains("longer max_hold or TTL"), "{error}");
    }
}
