//! The server's tables for one lock. A client has one token, so its index stands for the token.

use super::setting::CLIENTS;

/// The fence and slot that a client is granted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Grant {
    pub fence: u8,
    pub slot: u8,
}

/// The holder in the lock's row, or a row of a sharer.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Lease {
    pub grant: Grant,
    /// The ticks until the lease expires.
    pub left: u8,
    /// Whether the lease was released, and its row remains as a tombstone.
    pub ended: bool,
    /// Whether the lease was renewed or reclaimed during the current pause.
    pub confirmed: bool,
}

/// The logged tables, of which a crash or a fail-over leaves an earlier state.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Tables {
    /// The fence of the last grant.
    pub fence: u8,
    /// The lock's fence at the last forced release.
    pub forced: u8,
    pub leases: [Option<Lease>; CLIENTS],
    /// Each client's position in the queue, from 1; 0 if it is not waiting.
    pub places: [u8; CLIENTS],
    pub used: Used,
    /// The user's own data: the greatest fence under which a sole holder has written.
    pub written: u8,
}

/// The durable mark that locks are in use.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Used {
    /// The ticks until the mark and its grace period have both ended.
    pub left: u8,
    pub longest: u8,
    pub timeline: u8,
}

/// The unlogged row, which a crash and a fail-over take away.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Boot {
    /// The ticks left in the pause, during which no new lease is granted.
    pub pause: u8,
    /// The ticks until the mark expires.
    pub marked: u8,
    pub longest: u8,
}

impl Tables {
    pub(super) fn tick(&mut self) {
        self.used.left = self.used.left.saturating_sub(1);
        for lease in self.leases.iter_mut().flatten() {
            lease.left = lease.left.saturating_sub(1);
        }
    }

    /// Clears all confirmations, as each is valid only in the pause in which it was made.
    pub(super) fn unconfirmed(mut self) -> Self {
        for lease in self.leases.iter_mut().flatten() {
            lease.confirmed = false;
        }
        self
    }

    pub(super) fn first_in_queue(&self) -> Option<usize> {
        self.places.iter().position(|&place| place == 1)
    }

    pub(super) fn join_queue(&mut self, client: usize) {
        if self.places[client] == 0 {
            self.places[client] = self.places.into_iter().max().unwrap_or(0) + 1;
        }
    }

    pub(super) fn leave_queue(&mut self, client: usize) {
        let left = std::mem::take(&mut self.places[client]);
        for place in self.places.iter_mut().filter(|place| left > 0 && **place > left) {
            *place -= 1;
        }
    }
}
