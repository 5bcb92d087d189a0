//! Indexes the attempts in a backlog by their locks.

use std::collections::BTreeSet;
use std::hash::BuildHasher;

use rustc_hash::FxBuildHasher;

use crate::protocol::{Request, RequestId};

/// An entry for each lock of each attempt. A lock is stored as the hash of its name: a collision only
/// keeps two unrelated attempts in order. Ids grow, so the lowest id is the oldest attempt.
#[derive(Clone, Debug, Default)]
pub(super) struct AttemptsByLock(pub(super) BTreeSet<(u64, RequestId)>);

impl AttemptsByLock {
    pub(super) fn insert(&mut self, id: RequestId, request: &Request) {
        self.0.extend(lock_hashes(request).map(|lock| (lock, id)));
    }

    pub(super) fn remove(&mut self, id: RequestId, request: &Request) {
        for lock in lock_hashes(request) {
            self.0.remove(&(lock, id));
        }
    }

    /// Returns the oldest attempt that shares a lock with a request, if it is older than that request.
    pub(super) fn oldest_before(&self, id: RequestId, request: &Request) -> Option<RequestId> {
        lock_hashes(request).filter_map(|lock| self.at_lock(lock, id).next()).min()
    }

    /// Returns the attempts that share a lock with a request and are older than it, lock by lock.
    pub(super) fn all_before(
        &self,
        id: RequestId,
        request: &Request,
    ) -> impl Iterator<Item = RequestId> {
        lock_hashes(request).flat_map(move |lock| self.at_lock(lock, id))
    }

    /// Returns the attempts at a lock whose ids are below `end`, the oldest first.
    fn at_lock(&self, lock: u64, end: RequestId) -> impl Iterator<Item = RequestId> {
        self.0.range((lock, 0)..(lock, end)).map(|&(_, id)| id)
    }
}

pub(super) fn lock_hashes(request: &Request) -> impl Iterator<Item = u64> {
    let names = request.lock_name().into_iter().chain(request.further_locks());
    names.map(|name| FxBuildHasher.hash_one(name))
}
