//! What the host asks and wants of a lease.

use std::time::Duration;

use super::Client;
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::decisions::machine::{self, Hearing};

/// The error of a call on a lease that was released before, whose number is nobody's.
pub fn released(name: &str) -> Error {
    machine::released(name)
}

/// What is answered at once.
impl Client {
    /// Whether the lock is held at this moment.
    pub fn is_held(&mut self, lease: u32, now: Moment) -> bool {
        self.check(lease, now).is_ok()
    }

    /// How long the lease lasts unless it is renewed; zero once it is not held.
    pub fn remaining(&mut self, lease: u32, now: Moment) -> Duration {
        self.machine.remaining(lease, now)
    }

    /// The fence with which it was acquired.
    pub fn fence(&self, lease: u32) -> u64 {
        self.machine.grant(lease).map_or(0, |grant| grant.fence)
    }

    /// What the server knows it by, which is a secret; empty for a number that is nobody's.
    pub fn owner_token(&self, lease: u32) -> String {
        self.machine.owner_token(lease).unwrap_or_default()
    }

    /// Which of the lock's slots it has, 0 where there are none.
    pub fn slot(&self, lease: u32) -> u16 {
        self.machine.grant(lease).map_or(0, |grant| grant.slot)
    }

    /// How many replicas had it when it was acquired, if its lock asks for any.
    pub fn replicas(&self, lease: u32) -> u32 {
        self.machine.replicas(lease)
    }

    /// How long its acquire waited in the queue; zero if nobody was ahead of it.
    pub fn waited(&self, lease: u32) -> Duration {
        self.machine.time_waited(lease)
    }

    /// Whether the job was done before that was to run under it. If so, it is only to be released.
    pub fn is_done(&self, lease: u32) -> bool {
        self.machine.is_done(lease)
    }

    /// The lease of the next lock that was taken together with this one's, in the order in which they were given.
    pub fn next(&mut self, lease: u32) -> Option<u32> {
        self.machine.next(lease)
    }

    /// Why the lease was lost, if it was.
    pub fn loss(&mut self, lease: u32, now: Moment) -> Option<LossReason> {
        self.check(lease, now).err()?.loss()
    }

    /// Fails if the lease is not held any more: `Lost` or `NotHeld`.
    ///
    /// # Errors
    ///
    /// Those.
    pub fn check(&mut self, lease: u32, now: Moment) -> Result<()> {
        self.machine.check(lease, now)
    }

    /// By when somebody has to [wake](Self::wake) the client, or a lease that is renewed may be lost, or a waiter's
    /// place: then a third of its time is left. The end of a wait counts too.
    /// [`Moment::NEVER`] if there is neither.
    pub fn danger(&self) -> Moment {
        self.machine.danger()
    }
}

/// What the host wants.
impl Client {
    /// Whether an acquire may return this lease. Call it when the acquire's caller runs again, before any other use of
    /// the lease. If it is false, the lease is only an offer or has ended: call [`resume`](Self::resume).
    pub fn accept(&mut self, lease: u32, now: Moment) -> bool {
        let is_accepted = self.change(now, |machine| machine.accept(lease, now));
        if is_accepted {
            self.machine.end_acquire(lease);
        }
        is_accepted
    }

    /// Continues the acquire whose lease was not accepted, within its time limit. The call ends as the acquire does, and
    /// the lease's number is void.
    pub fn resume(&mut self, lease: u32, call: u32, now: Moment) {
        self.change(now, |machine| machine.resume(lease, call, Hearing::default(), now));
    }

    /// Gives the lock back. [`Event::Done`](super::Event::Done) follows, and the lease's number is nobody's then; or [`Event::Failed`](super::Event::Failed): after
    /// `limit` at the latest, while the release goes on.
    pub fn release(&mut self, lease: u32, call: u32, limit: Option<Duration>, now: Moment) {
        self.change(now, |machine| machine.release(lease, call, limit, now));
    }

    /// Gives a lock that lingers back to the client, without a request: its lease's number is nobody's then. False if
    /// nothing was done, as it does not linger or is lost.
    pub fn hand_on(&mut self, lease: u32, now: Moment) -> bool {
        self.change(now, |machine| machine.hand_on(lease, now))
    }

    /// Ends a lease's scope at once, if its lock lingers or has `confirm_release` off: its number is nobody's then. False
    /// if nothing was done: [`release`](Self::release) it then, which also reports a loss.
    pub fn leave(&mut self, lease: u32, now: Moment) -> bool {
        self.change(now, |machine| machine.leave(lease, now))
    }

    /// Renews a lease now, for its full TTL: [`Event::Done`](super::Event::Done) or [`Event::Failed`](super::Event::Failed).
    pub fn renew(&mut self, lease: u32, call: u32, now: Moment) {
        self.change(now, |machine| machine.renew(lease, call, now));
    }

    /// Notes that the job of this lease is done, so that no host does it again: [`Event::Done`](super::Event::Done) or [`Event::Failed`](super::Event::Failed).
    pub fn mark_done(&mut self, lease: u32, call: u32, now: Moment) {
        self.change(now, |machine| machine.mark_done(lease, call, now));
    }

    /// Nobody has this lease any more. If it was not released it is left to lapse: somebody may rely on it.
    pub fn discard(&mut self, lease: u32, now: Moment) {
        self.change(now, |machine| machine.discard(lease, now));
    }
}
