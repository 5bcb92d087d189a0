//! The invariants of the turns; see [`crate::client::invariants`].

use super::{Stage, Turns};
use crate::base::clock::Moment;
use crate::base::ids::CallId;
use crate::client::invariants::{Checked, none, same};
use crate::client::requests::Requests;

impl Turns {
    /// The calls by tokens that have turns.
    pub(in crate::client) fn token_sets(&self) -> impl Iterator<Item = CallId> {
        self.by_token_set.iter().map(|(call, _)| *call)
    }

    pub(in crate::client) fn check_invariants(&self, requests: &Requests, now: Moment) -> Checked {
        let mut unsent = 0;
        for (id, turn) in self.all.iter() {
            let is_dropped = turn.stage == Stage::Dropped;
            let is_continued = self
                .follow_ups
                .iter()
                .any(|(next, turn)| turn == id && requests.get(*next).is_some())
                || !is_dropped && self.by_token_set.values().flatten().any(|turn| turn == id);
            if (requests.get(*id).is_some() || is_continued) == is_dropped {
                return Err(format!("the table of requests disagrees with turn {id}: {turn:?}"));
            }
            let is_waiting = match turn.stage {
                Stage::Unsent { deadline, .. } => {
                    unsent += 1;
                    now < deadline
                }
                _ => is_dropped,
            };
            let has_turn_ahead = turn.ahead.iter().any(|ahead| self.all.contains_key(ahead));
            if is_waiting && !has_turn_ahead && !self.to_check.contains(id) {
                return Err(format!("turn {id} waits for nothing: {turn:?}"));
            }
        }
        same("the size of Turns::deadlines", &self.deadlines.len(), &unsent)?;
        let stale = self.follow_ups.iter().find(|(_, turn)| !self.all.contains_key(turn));
        none("Turns::follow_ups names a turn that has ended", stale)?;
        let ended = self.latest.iter().find(|(_, id)| !self.all.contains_key(id));
        none("Turns::latest names a turn that has ended", ended)
    }
}
