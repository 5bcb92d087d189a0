//! The invariants of the turns; see [`crate::client::invariants`].

use super::{Order, Stage};
use crate::base::clock::Moment;
use crate::base::ids::CallId;
use crate::client::invariants::{Checked, none, same};
use crate::client::requests::Requests;

impl Order {
    /// The calls by tokens that have turns.
    pub(in crate::client) fn token_sets(&self) -> impl Iterator<Item = CallId> {
        self.of_token_sets.iter().map(|(call, _)| *call)
    }

    pub(in crate::client) fn check_invariants(&self, requests: &Requests, now: Moment) -> Checked {
        let mut unsent = 0;
        for (id, turn) in self.turns.iter() {
            let is_dropped = turn.stage == Stage::Dropped;
            let has_gone_on = self
                .continued
                .iter()
                .any(|(next, turn)| turn == id && requests.peek(*next).is_some())
                || !is_dropped && self.of_token_sets.values().flatten().any(|turn| turn == id);
            if (requests.peek(*id).is_some() || has_gone_on) == is_dropped {
                return Err(format!("the table of requests disagrees with turn {id}: {turn:?}"));
            }
            let is_waiting = match turn.stage {
                Stage::Unsent { deadline, .. } => {
                    unsent += 1;
                    now < deadline
                }
                _ => is_dropped,
            };
            let has_turn_ahead = turn.ahead.iter().any(|ahead| self.turns.contains_key(ahead));
            if is_waiting && !has_turn_ahead && !self.to_check.contains(id) {
                return Err(format!("turn {id} waits for nothing: {turn:?}"));
            }
        }
        same("the size of Order::deadlines", &self.deadlines.len(), &unsent)?;
        let stale = self.continued.iter().find(|(_, turn)| !self.turns.contains_key(turn));
        none("Order::continued names a turn that has ended", stale)?;
        let ended = self.latest.iter().find(|(_, id)| !self.turns.contains_key(id));
        none("Order::latest names a turn that has ended", ended)
    }
}
