//! The history of a path that the rules need.

use std::collections::BTreeSet;

use fencelock::model::{Moment, Token};

/// The history of a path that the rules need.
#[derive(Clone, Debug, Default, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Ledger {
    /// Every grant that the server made, in order.
    pub(crate) grants: Vec<Grant>,
    /// The largest fence so far.
    pub(crate) fence: u64,
    /// The newest write that a fenced store has accepted: the grant's index and its fence.
    pub(crate) store: Option<(usize, u64)>,
    /// Whether a fault has broken the assumptions under which exclusion is promised.
    pub(crate) outside_guarantee: bool,
    /// Whether the server has lost state.
    pub(crate) lost: bool,
    /// The clients that were connected at the last failover or restart, and so notice it immediately.
    /// Cleared by any later fault that could keep them from noticing.
    pub(crate) saw_replaced: Vec<usize>,
    /// The server's clock was set back.
    pub(crate) back: bool,
    /// The allowed clock drift has been used up.
    pub(crate) slewed: bool,
    /// Tokens that may be left to expire on the server.
    pub(crate) excused: Vec<Token>,
    /// Whether a process died or a request was late, so that leftovers may be left to expire.
    pub(crate) allows_leftovers: bool,
    /// Until when a foreign holder considers its lock valid.
    pub(crate) foreign: Option<Moment>,
    /// Until when another library holds the lock with the token that callers choose.
    pub(crate) same_token: Option<Moment>,
    /// Whether there was a fault other than a caller's optional action. A message may then have been
    /// lost, and waiters find their grants only by polling.
    pub(crate) had_fault: bool,
    /// Since when a waiter has been waiting for the current holder.
    pub(crate) wanted: Option<Moment>,
    /// How many waiters of a dead client were added to the queue.
    pub(crate) ghosts: u8,
    /// The tokens that have claimed a companion (`sets.rs`).
    pub(crate) companions: BTreeSet<Token>,
}

/// A grant that the server made.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Grant {
    pub(crate) token: Token,
    pub(crate) fence: u64,
    /// When the server last granted or confirmed the lease.
    pub(crate) confirmed_at: Moment,
}

impl Ledger {
    /// The fence may repeat: state was lost, and the clock set back.
    pub(crate) fn fence_may_repeat(&self) -> bool {
        self.lost && self.back
    }

    pub(crate) fn excuse(&mut self, token: Token) {
        if !self.excused.contains(&token) {
            self.excused.push(token);
            self.excused.sort_unstable();
        }
    }

    /// The index of the grant with this token and fence. If the lock `lingers`, a later grant of the
    /// token matches too, as the fences between two of its grants belong to the holder.
    pub(crate) fn number(&self, token: &Token, fence: u64, lingers: bool) -> Option<usize> {
        let fits = |grant: &Grant| grant.fence == fence || lingers && grant.fence > fence;
        self.grants.iter().position(|grant| grant.token == *token && fits(grant))
    }

    /// Records that the server has confirmed this token's lease at `now`.
    pub(crate) fn record_confirmation(&mut self, token: &Token, now: Moment) {
        for grant in self.grants.iter_mut().filter(|grant| grant.token == *token) {
            grant.confirmed_at = now;
        }
    }
}
