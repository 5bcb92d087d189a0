//! Finds the entries that an idle machine would keep for good, for the simulator.

use super::{Machine, Unconfirmed};

impl Machine {
    /// Describes the attempts and unconfirmed requests that no work is left to remove. Call it only
    /// while no request is in flight, as a response could remove them.
    pub(crate) fn leftovers(&self) -> Option<String> {
        if self.is_busy() || !self.pending_acquires.is_empty() || !self.actions.is_empty() {
            return None;
        }
        let Unconfirmed { all, by_lock, held_back, .. } = &self.unconfirmed;
        let sizes = [all.len(), by_lock.len(), held_back.len(), self.attempts.len()];
        (sizes != [0; 4]).then(|| format!("{:?}, attempts: {:?}", self.unconfirmed, self.attempts))
    }
}
