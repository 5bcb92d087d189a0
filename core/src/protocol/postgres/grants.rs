//! Remembers a client's grants. The server finds a lease by its fence, and after a crash it needs
//! the fence and the slot from the client.

use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::base::clock::Moment;
use crate::base::sync::Mutex;
use crate::base::token::Token;
use crate::protocol::Granted;
use crate::protocol::tasks::now;

/// The grants that may still be held, each with a time by which its lease has certainly ended.
#[derive(Debug, Default)]
pub(super) struct Grants(Mutex<GrantMap>);

#[derive(Debug)]
struct Entry {
    grant: Granted,
    over: Moment,
    was_reclaimed: bool,
}

#[derive(Debug, Default)]
struct GrantMap {
    grants: FxHashMap<Token, Entry>,
    /// The size at which expired grants are removed. It doubles, so the amortized cost is constant.
    tidy_at: usize,
}

impl Grants {
    /// Records a grant whose lease began no later than now.
    pub(super) fn note(&self, token: Token, grant: Granted, ttl: Duration) {
        let (mut known, now) = (self.0.lock(), now());
        if known.grants.len() >= known.tidy_at {
            known.grants.retain(|_, entry| entry.over > now);
            known.tidy_at = 2 * known.grants.len() + 16;
        }
        known.grants.insert(token, Entry { grant, over: now + ttl, was_reclaimed: false });
    }

    /// Records a renewal that happened no later than now.
    pub(super) fn prolong(&self, token: &Token, ttl: Duration) {
        if let Some(Entry { over, .. }) = self.0.lock().grants.get_mut(token) {
            *over = (*over).max(now() + ttl);
        }
    }

    /// Returns a token's grant, unless its lease has certainly ended.
    pub(super) fn get(&self, token: &Token) -> Option<Granted> {
        let known = self.0.lock();
        known.grants.get(token).filter(|entry| entry.over > now()).map(|entry| entry.grant)
    }

    /// Records that a request may restore this lease on the server.
    pub(super) fn note_reclaim(&self, token: &Token) {
        if let Some(entry) = self.0.lock().grants.get_mut(token) {
            entry.was_reclaimed = true;
        }
    }

    pub(super) fn was_reclaimed(&self, token: &Token) -> bool {
        self.0.lock().grants.get(token).is_some_and(|entry| entry.was_reclaimed)
    }

    /// Removes a grant, so that it is never reclaimed.
    pub(super) fn take(&self, token: &Token) -> Option<Granted> {
        self.0.lock().grants.remove(token).map(|entry| entry.grant)
    }

    /// Whether any lease may still be held.
    pub(super) fn any(&self) -> bool {
        let now = now();
        self.0.lock().grants.values().any(|entry| entry.over > now)
    }
}
