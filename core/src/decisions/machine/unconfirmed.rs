//! Tracks releases that their holders don't wait for, until the server responds.
//!
//! A later attempt may overtake such a release on another connection. A waiter then gets the lock
//! at the release. But a single attempt would find the lock taken by its own client, so it is held
//! back, and retried after the release.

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

/// The releases of one client that the server has not confirmed yet.
#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq))]
pub(super) struct Unconfirmed {
    /// The leases being released, by lock name.
    leases: FxHashMap<Arc<str>, Vec<LeaseId>>,
    /// The attempts that wait for one of these releases.
    held_back: Vec<HeldBack>,
}

/// A single attempt that found its lock taken, possibly by one of `leases`.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct HeldBack {
    caller: Caller,
    leases: Vec<LeaseId>,
    /// The background job that retries the attempt if no response arrives.
    timeout_job: JobId,
}

impl Unconfirmed {
    pub(super) fn add(&mut self, lock: &Arc<str>, lease: LeaseId) {
        self.leases.entry(lock.clone()).or_default().push(lease);
    }

    /// Returns this lock's leases with an unconfirmed release, which a new attempt could overtake.
    pub(super) fn leases_of(&self, lock: &str) -> &[LeaseId] {
        if self.leases.is_empty() || planted_bug::is_active(PlantedBug::ReleaseOvertaken) {
            return &[];
        }
        self.leases.get(lock).map_or(&[], Vec::as_slice)
    }

    /// Removes a release. Returns whether it was present.
    fn remove(&mut self, lock: &str, lease: LeaseId) -> bool {
        let Some(leases) = self.leases.get_mut(lock) else { return false };
        let Some(at) = leases.iter().position(|known| *known == lease) else { return false };
        leases.swap_remove(at);
        if leases.is_empty() {
            self.leases.remove(lock);
        }
        true
    }
}

impl Machine {
    /// Retries a single attempt once the releases of these leases are confirmed, or in time for its
    /// deadline.
    pub(super) fn hold_back(
        &mut self,
        caller: Caller,
        lock: &str,
        mut leases: Vec<LeaseId>,
        deadline: Moment,
    ) {
        leases.retain(|lease| self.unconfirmed.leases_of(lock).contains(lease));
        if leases.is_empty() {
            return self.retry_attempt(caller);
        }
        let until = self.now + MAX_HOLD_BACK.min(deadline.since(self.now) / 2);
        let timeout_job = self.background_jobs.add(BackgroundJob::RetryAttempt(caller), until);
        self.unconfirmed.held_back.push(HeldBack { caller, leases, timeout_job });
    }

    /// Stops an attempt from waiting for releases.
    pub(super) fn stop_holding_back(&mut self, caller: Caller) {
        let held_back = &mut self.unconfirmed.held_back;
        if let Some(at) = held_back.iter().position(|one| one.caller == caller) {
            self.background_jobs.remove(held_back.remove(at).timeout_job);
        }
    }

    /// Retries the attempts that waited for a release, once it is confirmed or its lease has
    /// expired.
    pub(super) fn handle_release_confirmed(&mut self, lease: LeaseId, lock: &str) {
        if self.unconfirmed.leases.is_empty() || !self.unconfirmed.remove(lock, lease) {
            return;
        }
        let mut free = Vec::new();
        for one in &mut self.unconfirmed.held_back {
            one.leases.retain(|known| *known != lease);
            free.extend(one.leases.is_empty().then_some(one.caller));
        }
        for caller in free {
            self.retry_attempt(caller);
        }
    }

    /// Logs the loss of a lease that its release found missing, if the holder did not wait for the
    /// result.
    pub(super) fn warn_of_unconfirmed(&mut self, lease: LeaseId, servers: &dyn Servers) {
        let Some(lock) = self.leases.name(lease) else { return };
        if self.unconfirmed.leases_of(&lock).contains(&lease) {
            let reason = self.loss_reason_of(lease, servers);
            self.report_loss(lease, reason);
        }
    }
}

#[cfg(feature = "model")]
impl std::hash::Hash for Unconfirmed {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        crate::base::hash_map(&self.leases, state);
        self.held_back.hash(state);
    }
}
