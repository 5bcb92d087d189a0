//! Counts the releases and extensions in flight for each lease, so that an extension overtakes
//! none of them.

use std::collections::hash_map::Entry;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::base::sync::Mutex;
use crate::base::token::Token;
use crate::protocol::Claim;

#[derive(Debug, Default)]
pub(super) struct Unanswered(Mutex<FxHashMap<Token, usize>>);

/// Counts one request until it is dropped.
#[must_use]
pub(super) struct Counted<'a> {
    unanswered: &'a Unanswered,
    claims: &'a [Arc<Claim>],
}

impl Unanswered {
    pub(super) fn count<'a>(&'a self, claims: &'a [Arc<Claim>]) -> Counted<'a> {
        let mut counts = self.0.lock();
        for claim in claims {
            *counts.entry(claim.token).or_default() += 1;
        }
        Counted { unanswered: self, claims }
    }
}

impl Counted<'_> {
    /// Whether no other request is in flight for any of these leases.
    pub(super) fn is_alone(&self) -> bool {
        let counts = self.unanswered.0.lock();
        self.claims.iter().all(|claim| counts.get(&claim.token) == Some(&1))
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        let mut counts = self.unanswered.0.lock();
        for claim in self.claims {
            if let Entry::Occupied(mut count) = counts.entry(claim.token) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
    }
}
