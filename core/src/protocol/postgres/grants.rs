//! Remembers a client's grants. The server finds a lease by its fence, and after a crash it needs
//! the fence and the slot from the client.

use std::time::Duration;

use rustc_hash::FxHashMap;

use super::statements::BRIEF_TTL;
use crate::base::clock::Moment;
use crate::base::sync::Mutex;
use crate::base::token::Token;
use crate::protocol::Granted;
use crate::protocol::tasks::now;

/// The grants that may still be held, each with a time by which its lease has certainly ended.
#[derive(Debug, Default)]
pub(super) struct Grants(Mutex<GrantMap>);

#[derive(Clone, Copy, Debug)]
struct Entry {
    grant: Granted,
    over: Moment,
    /// The TTL of the grant, or of its last renewal.
    ttl: Duration,
    is_reclaiming: bool,
    is_released: bool,
}

impl Entry {
    fn may_be_held(&self, now: Moment) -> bool {
        self.over > now && !self.is_released
    }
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
        let entry = Entry { grant, over: now + ttl, ttl, is_reclaiming: false, is_released: false };
        known.grants.insert(token, entry);
    }

    /// Records a renewal that happened no later than now.
    pub(super) fn prolong(&self, token: &Token, ttl: Duration) {
        if let Some(entry) = self.0.lock().grants.get_mut(token) {
            entry.over = entry.over.max(now() + ttl);
            entry.ttl = ttl;
        }
    }

    /// Returns a token's grant, unless its lease has certainly ended.
    pub(super) fn get(&self, token: &Token) -> Option<Granted> {
        let known = self.0.lock();
        known.grants.get(token).filter(|entry| entry.may_be_held(now())).map(|entry| entry.grant)
    }

    /// Records whether a reclaim of this lease lacks its response.
    pub(super) fn set_reclaiming(&self, token: &Token, is_reclaiming: bool) {
        if let Some(entry) = self.0.lock().grants.get_mut(token) {
            entry.is_reclaiming = is_reclaiming;
        }
    }

    /// Ends a grant, so that no further reclaim is sent. Returns it, and whether an earlier reclaim
    /// may still reach the server. In that case, a retry of the release gets the same result.
    pub(super) fn end(&self, token: &Token) -> Option<(Granted, bool)> {
        let grants = &mut self.0.lock().grants;
        let entry @ Entry { grant, is_reclaiming, .. } = grants.remove(token)?;
        if is_reclaiming {
            grants.insert(*token, Entry { is_released: true, ..entry });
        }
        Some((grant, is_reclaiming))
    }

    /// Whether any lease may still be held.
    pub(super) fn any(&self) -> bool {
        let now = now();
        self.0.lock().grants.values().any(|entry| entry.may_be_held(now))
    }

    /// Whether a lease may still be held whose renewals don't wait for the disk.
    pub(super) fn any_brief(&self) -> bool {
        let now = now();
        self.0.lock().grants.values().any(|entry| entry.ttl <= BRIEF_TTL && entry.may_be_held(now))
    }
}
