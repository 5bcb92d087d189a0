//! Orders the waiters of one lock by their deadlines, so that no event has to visit all of them.

use std::collections::BTreeSet;

use super::waiter::{WaitStage, Waiter};
use crate::base::clock::Moment;

/// How many different TTLs of one lock are compared, from the longest one down.
const MAX_TTLS: usize = 16;

/// A list of waiters, ordered by a moment and then by id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum List {
    /// All waiters, by their timeout or the warning of a long wait.
    Timers,
    /// The waiters that will join, by when.
    Joins,
    /// The waiters that have moved here from `Joins`, by id alone: callers join in their order.
    DueJoins,
    /// The queued waiters, by their next poll.
    Polls,
    /// The waiters that no outage has reached, by their next request.
    Healthy,
    /// The waiters without a time limit that an outage has reached, by its start.
    Failing,
    /// The waiters with this TTL in ms, by their next request. These lists must sort last.
    WithTtl(u64),
}

/// The places of one waiter in the lists. The default is none.
#[derive(Clone, Copy, Default)]
pub(super) struct Places([Option<(List, Moment)>; 4]);

impl Places {
    pub(super) fn of<C>(waiter: &Waiter<C>) -> Self {
        let timer = Some((List::Timers, waiter.until.min(waiter.warn_at)));
        let (request, at) = match waiter.stage {
            WaitStage::Attempting => return Self([timer, None, None, None]),
            WaitStage::Join { at } => (List::Joins, at),
            WaitStage::Queued { poll_at, .. } => (List::Polls, poll_at),
        };
        let outage = match waiter.failing_since {
            Moment::NEVER => Some((List::Healthy, at)),
            since => (waiter.until == Moment::NEVER).then_some((List::Failing, since)),
        };
        Self([timer, Some((request, at)), outage, Some((List::WithTtl(waiter.claim.ttl_ms), at))])
    }
}

/// All lists share one tree, so that a lock with a single waiter needs one allocation.
#[derive(Clone, Debug, Default)]
pub(super) struct WaitIndex(BTreeSet<(List, Moment, u64)>);

impl WaitIndex {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn move_waiter(&mut self, id: u64, from: Places, to: Places) {
        for (from, to) in from.0.into_iter().zip(to.0).filter(|(from, to)| from != to) {
            if let Some((list, at)) = from
                && !self.0.remove(&(list, at, id))
                && list == List::Joins
            {
                self.0.remove(&(List::DueJoins, Moment::PAST, id));
            }
            self.0.extend(to.map(|(list, at)| (list, at, id)));
        }
    }

    /// The moments and ids of a list, in order.
    pub(super) fn entries(&self, list: List) -> impl Iterator<Item = (Moment, u64)> {
        let rest = self.0.range((list, Moment::PAST, 0)..);
        rest.map_while(move |&(its_list, at, id)| (its_list == list).then_some((at, id)))
    }

    /// The first moment of a list; `NEVER` if it is empty.
    pub(super) fn earliest(&self, list: List) -> Moment {
        self.entries(list).next().map_or(Moment::NEVER, |(at, _)| at)
    }

    /// The ids in a list up to and including this moment.
    pub(super) fn due_by(&self, list: List, moment: Moment) -> Vec<u64> {
        self.entries(list).map_while(|(at, id)| (at <= moment).then_some(id)).collect()
    }

    /// Returns the oldest waiter whose join is due.
    pub(super) fn first_due_join(&mut self, now: Moment) -> Option<u64> {
        while let Some((at, id)) = { self.entries(List::Joins).next() }
            && at <= now
        {
            self.0.remove(&(List::Joins, at, id));
            self.0.insert((List::DueJoins, Moment::PAST, id));
        }
        self.entries(List::DueJoins).next().map(|(_, id)| id)
    }

    /// Returns the earliest request of a waiter with a longer TTL than this, and that waiter's id.
    pub(super) fn first_with_longer_ttl(&self, ttl_ms: u64) -> Option<(Moment, u64)> {
        let previous = |list: &List| Some(self.0.range(..(*list, Moment::PAST, 0)).next_back()?.0);
        let lists = std::iter::successors(self.0.last().map(|last| last.0), previous);
        let longer = lists.take_while(|list| *list > List::WithTtl(ttl_ms)).take(MAX_TTLS);
        longer.filter_map(|list| self.entries(list).next()).min()
    }
}
