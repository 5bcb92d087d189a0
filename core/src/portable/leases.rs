//! The host's calls on a lease.

use std::time::Duration;

use super::Client;
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::base::ids::LeaseId;
use crate::client::{self, Command};

/// The error of a call on a lease that was already released.
pub fn released(name: &str) -> Error {
    client::released(name)
}

/// Queries about a lease, which need no request.
impl Client {
    /// Whether the lock is held at this moment.
    pub fn is_held(&mut self, lease: u32, now: Moment) -> bool {
        self.check(lease, now).is_ok()
    }

    /// How long the lease lasts without a renewal; zero if it is not held.
    pub fn remaining(&mut self, lease: u32, now: Moment) -> Duration {
        self.inner.remaining(LeaseId(lease), now)
    }

    /// The lease's fencing token.
    pub fn fence(&self, lease: u32) -> u64 {
        self.inner.lease_info(LeaseId(lease)).map_or(0, |info| info.grant.fence)
    }

    /// The lease's owner token, which is a secret; empty for an unknown lease.
    pub fn owner_token(&self, lease: u32) -> String {
        self.inner.lease_info(LeaseId(lease)).map_or_default(|info| info.claim.owner_token())
    }

    /// The lease's slot; 0 for a lock without slots.
    pub fn slot(&self, lease: u32) -> u16 {
        self.inner.lease_info(LeaseId(lease)).map_or(0, |info| info.grant.slot)
    }

    /// How many replicas had the lease when it was acquired; 0 without `min_replicas`.
    pub fn replicas(&self, lease: u32) -> u32 {
        self.inner.lease_info(LeaseId(lease)).map_or(0, |info| info.replicas)
    }

    /// How long the lease's acquire waited in the queue; zero if no other caller was ahead.
    pub fn waited(&self, lease: u32) -> Duration {
        self.inner.lease_info(LeaseId(lease)).map_or(Duration::ZERO, |info| info.waited)
    }

    /// Whether the lease's `once` job was already done. If so, only release the lease.
    pub fn is_done(&self, lease: u32) -> bool {
        self.inner.lease_info(LeaseId(lease)).is_some_and(|info| info.is_done)
    }

    /// Takes the next lease that was acquired together with this one, in the order the locks were
    /// given.
    pub fn next(&mut self, lease: u32) -> Option<u32> {
        self.inner.take_other(LeaseId(lease)).map(|other| other.0)
    }

    /// Why the lease was lost, if it was.
    pub fn loss(&mut self, lease: u32, now: Moment) -> Option<LossReason> {
        self.check(lease, now).err()?.loss()
    }

    /// Checks that the lease is still held.
    ///
    /// # Errors
    ///
    /// `Lost` with the reason, or `NotHeld` after a release.
    pub fn check(&mut self, lease: u32, now: Moment) -> Result<()> {
        self.inner.check(LeaseId(lease), now)
    }
}

/// Calls that accept, renew or end a lease.
impl Client {
    /// Whether an acquire may return this lease. Call it when the acquire's caller runs again,
    /// before any other use of the lease. If it is false, the lease is only an offer or has ended:
    /// call [`resume`](Self::resume).
    pub fn accept(&mut self, lease: u32, now: Moment) -> bool {
        let is_accepted = self.with_client(now, |client| client.accept(LeaseId(lease), now));
        if is_accepted {
            self.inner.end_acquire(LeaseId(lease));
        }
        is_accepted
    }

    /// Continues the acquire whose lease was not accepted, within its time limit. The call ends as
    /// the acquire does, and the lease's number is void.
    pub fn resume(&mut self, lease: u32, call: u32, now: Moment) {
        self.start(call, Command::Resume(LeaseId(lease)), now);
    }

    /// Releases a lease. The call ends with [`Event::Done`](super::Event::Done), which invalidates
    /// the lease's id, or with [`Event::Failed`](super::Event::Failed). After `limit` the call
    /// fails, and the release continues in the background.
    pub fn release(&mut self, lease: u32, call: u32, limit: Option<Duration>, now: Moment) {
        self.start(call, Command::Release { lease: LeaseId(lease), limit }, now);
    }

    /// Returns a lingering lock to the client without a request, and invalidates the lease's id.
    /// Returns false, and does nothing, if the lock does not linger or the lease is lost.
    pub fn hand_on(&mut self, lease: u32, now: Moment) -> bool {
        self.with_client(now, |client| client.hand_on(LeaseId(lease), now))
    }

    /// Ends a lease at once if its lock lingers or has `confirm_release` off, and invalidates its
    /// id. Otherwise returns false: call [`release`](Self::release), which also reports a loss.
    pub fn leave(&mut self, lease: u32, now: Moment) -> bool {
        let route = self.leaving_route();
        self.with_client(now, |client| client.leave(LeaseId(lease), route, now))
    }

    /// Renews a lease now, for its full TTL. The call ends with [`Event::Done`](super::Event::Done)
    /// or [`Event::Failed`](super::Event::Failed).
    pub fn renew(&mut self, lease: u32, call: u32, now: Moment) {
        self.start(call, Command::Renew(LeaseId(lease)), now);
    }

    /// Marks a lease's job as done, so that no other client runs it again. The call ends with
    /// [`Event::Done`](super::Event::Done) or [`Event::Failed`](super::Event::Failed).
    pub fn mark_done(&mut self, lease: u32, call: u32, now: Moment) {
        self.start(call, Command::MarkDone(LeaseId(lease)), now);
    }

    /// Ends a lease, leaves its lock taken for `keep`, and returns the text that adopts the lease.
    /// Hand the text out only if the call ends with [`Event::Done`](super::Event::Done). The lease's
    /// id is invalid from here on.
    ///
    /// # Errors
    ///
    /// Without an event, and without a change to the lease: as [`check`](Self::check),
    /// `InvalidArgument` for `keep`, and `Unsupported` for a lease that can't be passed.
    pub fn detach(
        &mut self,
        lease: u32,
        call: u32,
        keep: Option<Duration>,
        now: Moment,
    ) -> Result<String> {
        let mut text = String::new();
        self.try_start(
            call,
            Command::Detach { lease: LeaseId(lease), keep, text: &mut text },
            now,
        )?;
        Ok(text)
    }

    /// Checks the lease for a [fenced](crate::fenced) write, and returns the lock's name with the
    /// client's prefix.
    ///
    /// # Errors
    ///
    /// As [`check`](Self::check). Without a mark, `Unsupported` unless Redis knows the fence.
    pub fn fenced_name(&mut self, lease: u32, has_mark: bool, now: Moment) -> Result<String> {
        self.inner.fenced_name(LeaseId(lease), has_mark, now)
    }

    /// Has the server confirm a lease soon, because a resource has refused its fence.
    pub fn confirm(&mut self, lease: u32, now: Moment) {
        self.with_client(now, |client| client.confirm(LeaseId(lease), now));
    }

    /// Drops the handle of a lease that a garbage collector has found. A renewed lease stays held until
    /// the client closes, and its loss is still reported. Another is [discarded](Self::discard).
    pub fn forget(&mut self, lease: u32, now: Moment) {
        self.with_client(now, |client| client.forget(LeaseId(lease), now));
    }

    /// Drops the host's handle to a lease. A held lease is left to expire, as the program may rely
    /// on it.
    pub fn discard(&mut self, lease: u32, now: Moment) {
        self.with_client(now, |client| client.discard(LeaseId(lease), now));
    }
}
