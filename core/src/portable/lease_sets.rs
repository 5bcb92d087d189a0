//! The host's calls on a set of leases.

use std::time::Duration;

use super::{Client, SetEnd};
use crate::base::clock::Moment;
use crate::base::error::{LossReason, Result};
use crate::base::ids::{LeaseId, SetId};
use crate::client::Command;

impl Client {
    /// Makes a set of these leases, and returns its id, which is never 0. Each later loss is reported by
    /// [`Event::MemberLost`](super::Event::MemberLost). The leases keep their ids, and can still be
    /// released alone. An id that is no longer valid counts as a released lease.
    pub fn form_set(&mut self, leases: impl IntoIterator<Item = u32>, now: Moment) -> u32 {
        self.inner.form_set(leases.into_iter().map(LeaseId).collect(), now).0
    }

    /// Invalidates a set's id. Its leases, and a release that has begun, go on.
    pub fn forget_set(&mut self, set: u32) {
        self.inner.forget_set(SetId(set));
    }

    /// Checks that every lease of a set is held, except those that the program has released.
    ///
    /// # Errors
    ///
    /// `Lost` for the set's first loss, even if that lease was released since. `NotHeld` if all were.
    pub fn check_set(&mut self, set: u32, now: Moment) -> Result<()> {
        self.inner.check_set(SetId(set), now)
    }

    /// The time until the first lease of a set ends if none is renewed; zero if the set is not held.
    pub fn set_remaining(&mut self, set: u32, now: Moment) -> Duration {
        self.inner.remaining_of_set(SetId(set), now)
    }

    /// The index and the reason of each loss in a set, the earliest first. That includes the losses that
    /// a release has found.
    pub fn set_losses(&mut self, set: u32, now: Moment) -> Vec<(u32, LossReason)> {
        drop(self.check_set(set, now));
        self.inner.losses_of_set(SetId(set)).iter().map(|loss| (loss.index, loss.reason)).collect()
    }

    /// Releases the leases that a set has left, by one request for each part. The call ends with
    /// [`Event::Done`](super::Event::Done), or [fails](super::Event::Failed) with the set's first loss,
    /// or else with the first error of a release. `limit` is as for [`release`](Self::release).
    ///
    /// After `Done`, the ids of all leases are invalid. Otherwise [`discard`](Self::discard) each.
    pub fn release_set(
        &mut self,
        set: u32,
        call: u32,
        end: SetEnd,
        limit: Option<Duration>,
        now: Moment,
    ) {
        self.start(call, Command::ReleaseSet { set: SetId(set), end, limit }, now);
    }

    /// Checks a set for a [fenced](crate::fenced) write, and returns a text that describes its leases
    /// to `fenced::set_script_call`.
    ///
    /// # Errors
    ///
    /// The set's first loss. `Unsupported` unless Redis knows the fence of each lease.
    pub fn fenced_locks(&mut self, set: u32, now: Moment) -> Result<String> {
        self.inner.fenced_locks(SetId(set), now).map(|locks| locks.encode())
    }

    /// Interprets the reply to a set's fenced call. `failure` is the reply's text at the index
    /// `-status`, and at 1 for the status 0.
    ///
    /// # Errors
    ///
    /// `Lost` if the script has refused a fence. If that lock is in this set, the error names it, and
    /// the server is asked to confirm its lease. `Backend` if a command has failed.
    pub fn fenced_set_status(
        &mut self,
        set: u32,
        status: i64,
        failure: &str,
        now: Moment,
    ) -> Result<()> {
        self.with_client(now, |client| client.fenced_set_status(SetId(set), status, failure, now))
    }
}
