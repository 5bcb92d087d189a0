//! Recounts the client's counters and indexes from its tables, for the simulator.
//!
//! A counter that leaks breaks no promise at first, so a simulated run may end before it shows. The
//! checks take time in proportion to the requests, which is why only the simulator calls them.
//! Each part of the client has its checks in a child module `invariants`.

use std::fmt::Debug;

use super::Client;

/// The result of a check. The error describes the invariant that is broken.
pub(super) type Checked = Result<(), String>;

/// Checks that a value which the client keeps up to date equals its recount.
pub(super) fn same<T: PartialEq + Debug>(name: &str, kept: &T, recounted: &T) -> Checked {
    if kept == recounted { Ok(()) } else { Err(format!("{name} is {kept:?}, not {recounted:?}")) }
}

/// Checks that a search for a wrong entry has found none.
pub(super) fn none<T: Debug>(problem: &str, found: Option<T>) -> Checked {
    found.map_or(Ok(()), |entry| Err(format!("{problem}: {entry:?}")))
}

impl Client {
    /// Checks all invariants. They hold whenever the host has drained the outputs.
    pub(crate) fn check_invariants(&self) -> Checked {
        let credits: Vec<_> = self.requests.all().filter_map(|entry| *entry.credit).collect();
        let is_unsent = |id| self.requests.get(id).is_some_and(|entry| entry.credit.is_none());
        self.flow.check_invariants(&credits, is_unsent)?;
        self.order.check_invariants(&self.requests, self.settings.is_file)?;
        let turns = &self.order.turns;
        turns.check_invariants(&self.requests, self.now)?;
        self.lanes.check_invariants(&self.requests)?;
        let ended = turns.token_sets().find(|&call| self.machine.token_set_size(call).is_none());
        none("a call by tokens has ended, and still has its turns", ended)?;
        if self.requests.is_empty() && !self.flow.has_backlog() {
            // A call by tokens keeps its turns while it pauses before a retry.
            let is_free = turns.is_empty() || turns.token_sets().next().is_some();
            same("Turns::is_empty of an idle client", &is_free, &true)?;
            none("an idle machine has entries left", self.machine.leftovers())?;
        }
        Ok(())
    }
}
