//! What the server keeps of one lock. A client has one token, so its number stands for the token.

use super::setting::CLIENTS;

/// What a client is told of its lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Grant {
    pub fence: u8,
    pub slot: u8,
}

/// The holder in the lock's row, or a row of a sharer.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Lease {
    pub grant: Grant,
    /// It lapses after so many ticks.
    pub left: u8,
    /// It was released, and its row still shows that it was there.
    pub ended: bool,
    /// It was renewed or claimed in this pause.
    pub confirmed: bool,
}

/// The logged tables, of which a crash or a fail-over leaves an earlier state.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Tables {
    /// The last grant had this fence.
    pub fence: u8,
    /// The lock had this fence at the last forced release.
    pub forced: u8,
    pub leases: [Option<Lease>; CLIENTS],
    /// Each client's place in the line, from 1; 0 if it does not wait.
    pub places: [u8; CLIENTS],
    pub used: Used,
    /// The user's own data: the greatest fence under which a sole holder has written.
    pub written: u8,
}

/// The durable mark that locks are in use.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Used {
    /// After so many ticks the mark is long over.
    pub left: u8,
    pub longest: u8,
    pub timeline: u8,
}

/// The unlogged row, which a crash and a fail-over take away.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Boot {
    /// Nobody new gets in for so many ticks.
    pub pause: u8,
    /// The mark runs out after so many ticks.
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

    /// A confirmation names its pause, so it means nothing in the next one.
    pub(super) fn unconfirmed(mut self) -> Self {
        for lease in self.leases.iter_mut().flatten() {
            lease.confirmed = false;
        }
        self
    }

    pub(super) fn first_in_line(&self) -> Option<usize> {
        self.places.iter().position(|&place| place == 1)
    }

    pub(super) fn join_line(&mut self, client: usize) {
        if self.places[client] == 0 {
            self.places[client] = self.places.into_iter().max().unwrap_or(0) + 1;
        }
    }

    pub(super) fn leave_line(&mut self, client: usize) {
        let left = std::mem::take(&mut self.places[client]);
        for place in self.places.iter_mut().filter(|place| left > 0 && **place > left) {
            *place -= 1;
        }
    }
}
