//! Remembers the grants of a client: the server finds a lease by its fence, and after a crash it
//! needs the fence and the slot from us.

use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::backend::Granted;
use crate::base::clock::Moment;
use crate::base::sync::Mutex;
use crate::base::token::Token;

/// The grants that may still be held, each with a moment at which its lease is surely over.
#[derive(Debug, Default)]
pub(super) struct Grants(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    grants: FxHashMap<Token, (Granted, Moment)>,
    /// At this size, leases that are over are removed. It doubles, so that takes constant time each.
    tidy_at: usize,
}

impl Grants {
    /// Notes a grant whose lease has begun by now.
    pub(super) fn note(&self, token: Token, grant: Granted, ttl: Duration) {
        let (mut known, now) = (self.0.lock(), Moment::now());
        if known.grants.len() >= known.tidy_at {
            known.grants.retain(|_, (_, over)| *over > now);
            known.tidy_at = 2 * known.grants.len() + 16;
        }
        known.grants.insert(token, (grant, now + ttl));
    }

    /// Notes that a lease was renewed by now.
    pub(super) fn prolong(&self, token: &Token, ttl: Duration) {
        if let Some((_, over)) = self.0.lock().grants.get_mut(token) {
            *over = (*over).max(Moment::now() + ttl);
        }
    }

    /// The grant of a token, unless its lease is surely over.
    pub(super) fn get(&self, token: &Token) -> Option<Granted> {
        let known = self.0.lock();
        known.grants.get(token).filter(|(_, over)| *over > Moment::now()).map(|(grant, _)| *grant)
    }

    /// Forgets a grant: nobody claims it back from here on.
    pub(super) fn take(&self, token: &Token) -> Option<Granted> {
        self.0.lock().grants.remove(token).map(|(grant, _)| grant)
    }

    /// Whether a lease may still be held.
    pub(super) fn any(&self) -> bool {
        let now = Moment::now();
        self.0.lock().grants.values().any(|(_, over)| *over > now)
    }
}
