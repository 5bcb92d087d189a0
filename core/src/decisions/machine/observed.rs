//! Read-only views of the machine, for the model checker.

use super::Machine;
use crate::base::clock::Moment;
use crate::base::ids::LeaseId;
use crate::base::token::Token;
use crate::decisions::periodic::MARKER_SUFFIX;

/// A lease that its client believes it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// The token of the lease's claim.
    pub token: Token,
    /// When the lease ends.
    pub until: Moment,
    /// The lease's slot; 0 for a lock without slots.
    pub slot: u16,
    /// Whether the lease only reserves a lock with a fixed expiry.
    pub is_offer: bool,
}

impl Machine {
    /// Changes how many locks one request may have, so that a small set takes several.
    pub(crate) fn set_max_set_size(&mut self, size: usize) {
        self.max_set_size = size;
    }

    /// The leases that the machine believes it holds, including expired ones that it has not
    /// noticed.
    pub(crate) fn held_leases(&self) -> impl Iterator<Item = Held> {
        self.leases.held().into_iter().filter_map(|lease| self.lease(lease))
    }

    /// Returns a lease's view. A sub-lease shows its outer lease's token and expiry.
    pub(crate) fn lease(&self, lease: LeaseId) -> Option<Held> {
        self.leases.observed(lease)
    }

    /// Whether the machine will still use or withdraw this token.
    pub(crate) fn knows(&self, token: &Token) -> bool {
        self.leases.uses(token)
            || self.waits.table.waiters().any(|(_, waiter)| waiter.claim.token == *token)
            || self.waits.table.was_replaced(token)
            || self.background_jobs.claims().any(|claim| claim.token == *token)
    }

    /// Whether every waiter's next request is scheduled in time.
    pub(crate) fn looks_in_time(&self, now: Moment) -> bool {
        self.waits.is_scheduled_in_time(now)
    }

    /// Whether the machine has no leases, no waits and no background requests.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.attempts.is_empty()
            && self.pending_acquires.is_empty()
            && self.token_calls.is_empty()
            // The last cancel of a request is due a TTL later: for a periodic job's marker, in weeks.
            && self.background_jobs.claims().all(|claim| claim.name.ends_with(MARKER_SUFFIX))
            && self.leases.is_empty()
    }
}
