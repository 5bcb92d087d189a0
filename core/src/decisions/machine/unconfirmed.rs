//! Tracks the releases and cancels that their callers don't wait for, until the server responds.
//!
//! A later attempt may overtake such a request on another connection. A waiter then gets the lock
//! a moment later. But a single attempt would find the lock taken by its own client, so it is held
//! back, and retried after the response.

#[cfg(feature = "model")]
mod invariants;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rustc_hash::{FxHashMap, FxHashSet};

use super::attempts::Caller;
use super::background_jobs::BackgroundJob;
use super::{Machine, Servers};
use crate::base::clock::Moment;
use crate::base::ids::{JobId, LeaseId};
use crate::base::unhashed::Unhashed;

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
    /// The withdrawal of one of an attempt's further claims: the attempt's request id, and the
    /// claim's index.
    FurtherClaim(u64, u32),
    /// The cancel that this background job sends.
    Withdrawal(JobId),
}

/// The requests of one lock that a single attempt may have overtaken. The default is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Undos {
    /// None of the requests has a higher number; 0 if there are none.
    last: u64,
    /// Whether one of them belongs to an acquire that has ended without a lease.
    pub(super) has_cancelled_acquire: bool,
}

impl Undos {
    pub(super) fn is_empty(self) -> bool {
        self.last == 0
    }
}

/// The releases and cancels of one client that the server has not confirmed yet.
#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq))]
pub(super) struct Unconfirmed {
    all: FxHashSet<Undo>,
    by_lock: FxHashMap<Arc<str>, LockUndos>,
    held_back: FxHashMap<Caller, HeldBack>,
    /// Requests are numbered in the order in which they are added. Only that order matters.
    last_number: Unhashed<u64>,
}

/// The numbered requests of one lock. A confirmed one stays until it is the first of its queue.
#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct LockUndos {
    releases: VecDeque<(u64, Undo)>,
    cancels: VecDeque<(u64, Undo)>,
    /// The attempts that are held back, by the last number that they wait for.
    held_back: BTreeSet<(u64, Caller)>,
}

impl LockUndos {
    fn queue_of(&mut self, undo: Undo) -> &mut VecDeque<(u64, Undo)> {
        if matches!(undo, Undo::Release(_)) { &mut self.releases } else { &mut self.cancels }
    }

    /// The unconfirmed requests up to and including this number.
    fn up_to(&self, last: u64) -> Undos {
        let has_any =
            |queue: &VecDeque<(u64, Undo)>| queue.front().is_some_and(|first| first.0 <= last);
        let has_cancelled_acquire = has_any(&self.cancels);
        let last = if has_cancelled_acquire || has_any(&self.releases) { last } else { 0 };
        Undos { last, has_cancelled_acquire }
    }
}

/// A single attempt that found its lock taken, possibly by a claim that a request up to the number
/// `last` removes.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct HeldBack {
    lock: Arc<str>,
    last: u64,
    /// The background job that retries the attempt if no response arrives.
    timeout_job: JobId,
}

impl Unconfirmed {
    pub(super) fn add(&mut self, lock: &Arc<str>, undo: Undo) {
        if self.all.insert(undo) {
            *self.last_number += 1;
            let queue = self.by_lock.entry(lock.clone()).or_default().queue_of(undo);
            queue.push_back((*self.last_number, undo));
        }
    }

    /// Returns the requests that a new attempt at this lock could overtake.
    pub(super) fn of(&self, lock: &str) -> Undos {
        if self.by_lock.is_empty() {
            return Undos::default();
        }
        self.by_lock.get(lock).map_or_default(|requests| requests.up_to(*self.last_number))
    }

    /// Returns those of a lock's requests that are still unconfirmed.
    pub(super) fn remaining(&self, lock: &str, undos: Undos) -> Undos {
        self.by_lock.get(lock).map_or_default(|requests| requests.up_to(undos.last))
    }

    /// Removes a request, and returns the attempts that waited only for it.
    fn remove(&mut self, lock: &str, undo: Undo) -> Vec<Caller> {
        // A release that its holder waits for has no entry, and a repeated cancel is confirmed twice.
        let Some(of_lock) = self.by_lock.get_mut(lock) else { return Vec::new() };
        if !self.all.remove(&undo) {
            return Vec::new();
        }
        let queue = of_lock.queue_of(undo);
        while queue.front().is_some_and(|(_, first)| !self.all.contains(first)) {
            queue.pop_front();
        }
        let free = of_lock.held_back.iter().take_while(|(last, _)| of_lock.up_to(*last).is_empty());
        let free = free.map(|(_, caller)| *caller).collect();
        if of_lock.up_to(u64::MAX).is_empty() {
            self.by_lock.remove(lock);
        }
        free
    }
}

impl Machine {
    /// Retries a single attempt once these requests are confirmed, or in time for its deadline.
    pub(super) fn hold_back(
        &mut self,
        caller: Caller,
        lock: Arc<str>,
        undos: Undos,
        deadline: Moment,
    ) {
        let last = undos.last;
        let of_lock = self.unconfirmed.by_lock.get_mut(&lock);
        let Some(of_lock) = of_lock.filter(|requests| !requests.up_to(last).is_empty()) else {
            return self.retry_attempt(caller);
        };
        of_lock.held_back.insert((last, caller));
        let undos = of_lock.up_to(last);
        let half = deadline.since(self.now) / 2;
        let time = if undos.has_cancelled_acquire { half } else { half.min(MAX_HOLD_BACK) };
        let timeout_job =
            self.background_jobs.add(BackgroundJob::RetryAttempt(caller), self.now + time);
        self.unconfirmed.held_back.insert(caller, HeldBack { lock, last, timeout_job });
    }

    /// Stops an attempt from waiting for other requests. Returns those that are still unconfirmed.
    pub(super) fn stop_holding_back(&mut self, caller: Caller) -> Undos {
        let Unconfirmed { held_back, by_lock, .. } = &mut self.unconfirmed;
        let Some(HeldBack { lock, last, timeout_job }) = held_back.remove(&caller) else {
            return Undos::default();
        };
        self.background_jobs.remove(timeout_job);
        // The lock's entry is removed once its last request is confirmed.
        let Some(of_lock) = by_lock.get_mut(&lock) else { return Undos::default() };
        of_lock.held_back.remove(&(last, caller));
        of_lock.up_to(last)
    }

    /// Retries the attempts that waited for a release, once it is confirmed or its lease has
    /// expired.
    pub(super) fn handle_release_confirmed(&mut self, lease: LeaseId, lock: &str) {
        self.handle_undone(Undo::Release(lease), lock);
        self.handle_undone(Undo::Unreturned(lease), lock);
    }

    /// Retries the attempts that waited only for this request.
    pub(super) fn handle_undone(&mut self, undo: Undo, lock: &str) {
        if self.unconfirmed.by_lock.is_empty() {
            return;
        }
        for caller in self.unconfirmed.remove(lock, undo) {
            self.retry_attempt(caller);
        }
    }

    /// Logs the loss of a lease that its release found missing, if the holder did not wait for the
    /// result.
    pub(super) fn warn_of_unconfirmed(&mut self, lease: LeaseId, servers: &dyn Servers) {
        if self.leases.contains(lease) && self.unconfirmed.all.contains(&Undo::Release(lease)) {
            let reason = self.loss_reason_of(lease, servers);
            self.report_loss(lease, reason);
        }
    }
}

#[cfg(feature = "model")]
impl std::hash::Hash for Unconfirmed {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        crate::base::hash_map(&self.by_lock, state);
        crate::base::hash_map(&self.held_back, state);
        self.all.iter().collect::<BTreeSet<_>>().hash(state);
    }
}

#[cfg(test)]
mod tests;
