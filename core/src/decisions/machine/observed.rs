//! The machine as the model checker looks at it.

use super::Machine;
use crate::base::clock::Moment;
use crate::base::token::Token;

/// A lease that its client believes to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// Whose it is.
    pub token: Token,
    /// Until when it is valid.
    pub until: Moment,
    /// Its slot, 0 where the lock has none.
    pub slot: u16,
}

impl Machine {
    /// The leases that it believes to have: also those that are over, until it notices.
    pub(crate) fn held_leases(&self) -> impl Iterator<Item = Held> {
        self.leases.held().into_iter().filter_map(|lease| self.lease(lease))
    }

    /// What the server knows of this lease, or of the one that it is a part of.
    pub(crate) fn lease(&self, lease: u32) -> Option<Held> {
        self.leases.observed(lease)
    }

    /// Whether it will use this token, or withdraw it.
    pub(crate) fn knows(&self, token: &Token) -> bool {
        self.leases.uses(token)
            || self.waits.table.waiters().any(|(_, waiter)| waiter.claim.token == *token)
            || self.waits.table.was_replaced(token)
            || self.chores.claims().any(|claim| claim.token == *token)
    }

    /// Whether it will look for everybody who waits, by the time at which that is due.
    pub(crate) fn looks_in_time(&self, now: Moment) -> bool {
        self.waits.look_in_time(now)
    }

    /// Whether it has nothing to do: no lease, no wait, nothing in the background.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.attempts.is_empty()
            && self.wishes.is_empty()
            && self.token_calls.is_empty()
            && self.chores.claims().next().is_none()
            && self.leases.is_empty()
    }
}
