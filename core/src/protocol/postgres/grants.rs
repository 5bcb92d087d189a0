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

#[derive(Debug, Default)]
struct GrantMap {
    grants: FxHashMap<Token, (Granted, Moment)>,
    /// The size at which expired grants are removed. It doubles, so the amortized cost is constant.
    tidy_at: usize,
}

impl Grants {
    /// Records a grant whose lease began no later than now.
    pub(super) fn note(&self, token: Token, grant: Granted, ttl: Duration) {
        let (mut known, now) = (self.0.lock(), now());
        if known.grants.len() >= known.tidy_at {
            known.grants.retain(|_, (_, over)| *over > now);
            known.tidy_at = 2 * known.grants.len() + 16;
        }
        known.grants.insert(token, (grant, now + ttl));
    }

    /// Records a renewal that happened no later than now.
    pub(super) fn prolong(&self, token: &Token, ttl: Duration) {
        if let Some((_, over)) = self.0.lock().grants.get_mut(token) {
            *over = (*over).max(now() + ttl);
        }
    }

    /// Returns a token's grant, unless its lease has certainly ended.
    pub(super) fn get(&self, token: &Token) -> Option<Granted> {
        let known = self.0.lock();
        known.grants.get(token).filter(|(_, over)| *over > now()).map(|(grant, _)| *grant)
    }

    /// Removes a grant, so that it is never reclaimed.
    pub(super) fn take(&self, token: &Token) -> Option<Granted> {
        self.0.lock().grants.remove(token).map(|(grant, _)| grant)
    }

    /// Whether any lease may still be held.
    pub(super) fn any(&self) -> bool {
        let now = now();
        self.0.lock().grants.values().any(|(_, over)| *over > now)
    }
}
