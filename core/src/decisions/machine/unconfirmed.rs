//! Tracks the releases and cancels that their callers don't wait for, until the server responds.
//!
//! A later attempt may overtake such a request on another connection. A waiter then gets the lock
//! a moment later. But a single attempt would find the lock taken by its own client, so it is held
//! back, and retried after the response.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;

use super::attempts::Caller;
use super::background_jobs::BackgroundJob;
use super::{Machine, Servers};
use crate::base::clock::Moment;
use crate::base::ids::{JobId, LeaseId};
use crate::base::planted_bug::{self, PlantedBug};

/// How long an attempt waits at most for a release's response, which a blocked event loop may never
/// read.
const MAX_HOLD_BACK: Duration = Duration::from_secs(1);

/// A request that removes one of this client's claims from the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Undo {
    /// The release of a lease that its holder has dropped.
    Release(LeaseId),
    /// The release of a lease that no caller has got.
    Unreturned(LeaseId),
    /// The cancel behind the attempt with this request id.
    Cancel(u64),
    /// The cancel that this background job sends.
    Withdrawal(JobId),
}

pub(super) type Undos = BTreeSet<Undo>;

/// The releases and cancels of one client that the server has not confirmed yet.
#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq))]
pub(super) struct Unconfirmed {
    by_lock: FxHashMap<Arc<str>, Undos>,
    held_back: Vec<HeldBack>,
}

/// A single attempt that found its lock taken, possibly by a claim that one of `undos` removes.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct HeldBack {
    caller: Caller,
    undos: Undos,
    /// The background job that retries the attempt if no response arrives.
    timeout_job: JobId,
}

/// Whether one of these requests belongs to an acquire that has ended without a lease.
pub(super) fn has_cancelled_acquire(undos: &Undos) -> bool {
    undos.iter().any(|undo| !matches!(undo, Undo::Release(_)))
}

impl Unconfirmed {
    pub(super) fn add(&mut self, lock: &Arc<str>, undo: Undo) {
        if planted_bug::is_active(PlantedBug::CancelOvertaken) && !matches!(undo, Undo::Release(_))
        {
            return;
        }
        self.by_lock.entry(lock.clone()).or_default().insert(undo);
    }

    /// Returns the requests that a new attempt at this lock could overtake.
    pub(super) fn of(&self, lock: &str) -> Undos {
        if self.by_lock.is_empty() || planted_bug::is_active(PlantedBug::ReleaseOvertaken) {
            return Undos::new();
        }
        self.by_lock.get(lock).cloned().unwrap_or_default()
    }

    fn contains(&self, lock: &str, undo: Undo) -> bool {
        self.by_lock.get(lock).is_some_and(|undos| undos.contains(&undo))
    }

    /// Removes a request. Returns whether it was present.
    fn remove(&mut self, lock: &str, undo: Undo) -> bool {
        let Some(undos) = self.by_lock.get_mut(lock) else { return false };
        let was_present = undos.remove(&undo);
        if undos.is_empty() {
            self.by_lock.remove(lock);
        }
        was_present
    }
}

impl Machine {
    /// Retries a single attempt once these requests are confirmed, or in time for its deadline.
    pub(super) fn hold_back(
        &mut self,
        caller: Caller,
        lock: &str,
        mut undos: Undos,
        deadline: Moment,
    ) {
        undos.retain(|undo| self.unconfirmed.contains(lock, *undo));
        if undos.is_empty() {
            return self.retry_attempt(caller);
        }
        let half = deadline.since(self.now) / 2;
        let time = if has_cancelled_acquire(&undos) { half } else { half.min(MAX_HOLD_BACK) };
        let timeout_job =
            self.background_jobs.add(BackgroundJob::RetryAttempt(caller), self.now + time);
        self.unconfirmed.held_back.push(HeldBack { caller, undos, timeout_job });
    }

    /// Stops an attempt from waiting for other requests. Returns those that are still unconfirmed.
    pub(super) fn stop_holding_back(&mut self, caller: Caller) -> Undos {
        let held_back = &mut self.unconfirmed.held_back;
        let Some(at) = held_back.iter().position(|one| one.caller == caller) else {
            return Undos::new();
        };
        let HeldBack { undos, timeout_job, .. } = held_back.remove(at);
        self.background_jobs.remove(timeout_job);
        undos
    }

    /// Retries the attempts that waited for a release, once it is confirmed or its lease has
    /// expired.
    pub(super) fn handle_release_confirmed(&mut self, lease: LeaseId, lock: &str) {
        self.handle_undone(Undo::Release(lease), lock);
        self.handle_undone(Undo::Unreturned(lease), lock);
    }

    /// Retries the attempts that waited only for this request.
    pub(super) fn handle_undone(&mut self, undo: Undo, lock: &str) {
        if self.unconfirmed.by_lock.is_empty() || !self.unconfirmed.remove(lock, undo) {
            return;
        }
        let mut free = Vec::new();
        for one in &mut self.unconfirmed.held_back {
            one.undos.remove(&undo);
            free.extend(one.undos.is_empty().then_some(one.caller));
        }
        for caller in free {
            self.retry_attempt(caller);
        }
    }

    /// Logs the loss of a lease that its release found missing, if the holder did not wait for the
    /// result.
    pub(super) fn warn_of_unconfirmed(&mut self, lease: LeaseId, servers: &dyn Servers) {
        let Some(lock) = self.leases.name(lease) else { return };
        if self.unconfirmed.contains(&lock, Undo::Release(lease)) {
            let reason = self.loss_reason_of(lease, servers);
            self.report_loss(lease, reason);
        }
    }
}

#[cfg(feature = "model")]
impl std::hash::Hash for Unconfirmed {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        crate::base::hash_map(&self.by_lock, state);
        self.held_back.hash(state);
    }
}
