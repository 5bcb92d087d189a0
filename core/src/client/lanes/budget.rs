//! Decides when a client opens another lane to a server. A lane only saves time, so a quiet client
//! has none, and a busy one has a few, however many threads and event loops call it.

use std::time::Duration;

use super::{LaneUser, Limits};
use crate::base::clock::Moment;
use crate::base::unhashed::Unhashed;
use crate::protocol::lane::LaneGroup;
use crate::protocol::{Address, ConnectionId};

/// The time over which requests without a lane are counted. [`Limits`] has its thresholds per second.
const MISS_PERIOD: Duration = Duration::from_secs(1);

/// The budget of each server. It outlasts the server's groups, whose sockets may stay open.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Budgets(Vec<Budget>);

/// The sockets of one client's lanes to one server, and the demand for more.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Budget {
    address: Address,
    /// The server's latest group, which is quicker to look up than its address.
    group: LaneGroup,
    /// Each socket, and whether it is for threads.
    sockets: Vec<(ConnectionId, bool)>,
    /// The lane that has not logged in yet. No other one is opened meanwhile.
    opening: Option<ConnectionId>,
    demand: Unhashed<Demand>,
}

#[derive(Clone, Copy, Debug)]
struct Demand {
    misses: u32,
    period_ends: Moment,
    /// No lane is opened before this moment.
    paused_until: Moment,
}

impl Budgets {
    fn budget_for(&mut self, group: LaneGroup, address: &Address) -> &mut Budget {
        let at = self.0.iter().position(|budget| budget.address == *address).unwrap_or_else(|| {
            let demand =
                Demand { misses: 0, period_ends: Moment::PAST, paused_until: Moment::PAST };
            let (address, demand) = (address.clone(), Unhashed(demand));
            self.0.push(Budget { address, group, sockets: Vec::new(), opening: None, demand });
            self.0.len() - 1
        });
        self.0[at].group = group;
        &mut self.0[at]
    }

    /// Counts a request that has found no lane, and returns whether to open one. `address` returns
    /// `None` while the group's server is not connected.
    pub(super) fn count_miss(
        &mut self,
        group: LaneGroup,
        address: impl FnOnce() -> Option<Address>,
        user: LaneUser,
        limits: &Limits,
        now: Moment,
    ) -> bool {
        let budget = if let Some(budget) = self.0.iter_mut().find(|budget| budget.group == group) {
            budget
        } else {
            // No lane opens to a server that is not connected.
            let Some(address) = address() else { return false };
            self.0.retain(|budget| !budget.is_unused(now));
            self.budget_for(group, &address)
        };
        let demand = &mut budget.demand;
        if now >= demand.period_ends {
            (demand.misses, demand.period_ends) = (0, now + MISS_PERIOD);
        }
        demand.misses += 1;
        let has_lane = budget
            .sockets
            .iter()
            .any(|(_, for_threads)| *for_threads == (user == LaneUser::Thread));
        let needed = if has_lane { limits.misses_for_further } else { limits.misses_for_first };
        demand.misses >= needed
            && now >= demand.paused_until
            && budget.opening.is_none()
            && budget.sockets.len() < limits.max_lanes
    }

    /// Counts a lane that is being opened.
    pub(super) fn add(
        &mut self,
        group: LaneGroup,
        address: &Address,
        user: LaneUser,
        connection: ConnectionId,
    ) {
        let budget = self.budget_for(group, address);
        budget.sockets.push((connection, user == LaneUser::Thread));
        (budget.opening, budget.demand.misses) = (Some(connection), 0);
    }

    /// Notes that a lane has logged in, or has failed to. The next one opens at `next` at the earliest.
    pub(super) fn finish_opening(&mut self, connection: ConnectionId, next: Moment) {
        if let Some(budget) = self.0.iter_mut().find(|budget| budget.opening == Some(connection)) {
            (budget.opening, budget.demand.paused_until) = (None, next);
        }
    }

    pub(super) fn remove(&mut self, connection: ConnectionId) {
        for budget in &mut self.0 {
            budget.sockets.retain(|(socket, _)| *socket != connection);
        }
    }

    /// The number of sockets to all servers.
    #[cfg(any(test, feature = "model"))]
    pub(super) fn sockets(&self) -> usize {
        self.0.iter().map(|budget| budget.sockets.len()).sum()
    }
}

impl Budget {
    /// Whether a new budget would decide as this one does.
    fn is_unused(&self, now: Moment) -> bool {
        let Demand { period_ends, paused_until, .. } = *self.demand;
        self.sockets.is_empty() && now >= period_ends.max(paused_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::LoopId;

    /// Counts `per_second` misses in each of these seconds, and returns the lanes that were opened.
    fn miss(
        budgets: &mut Budgets,
        user: LaneUser,
        seconds: std::ops::Range<u32>,
        per_second: u32,
        stay_open: bool,
    ) -> Vec<ConnectionId> {
        let (limits, address) = (Limits::default(), Address::Socket("server".to_owned()));
        let mut opened = Vec::new();
        for number in seconds.start * per_second..seconds.end * per_second {
            let now = Moment::from_nanos(u64::from(number) * 1_000_000_000 / u64::from(per_second));
            let number = ConnectionId(number);
            if budgets.count_miss(LaneGroup(1), || Some(address.clone()), user, &limits, now) {
                budgets.add(LaneGroup(1), &address, user, number);
                budgets.finish_opening(number, now + limits.open_pause);
                opened.push(number);
                if !stay_open {
                    budgets.remove(number);
                }
            }
        }
        opened
    }

    #[test]
    fn the_number_of_lanes_follows_the_demand_up_to_a_bound() {
        for (per_second, lanes) in [(2, 0), (3, 1), (99, 1), (10_000, 4)] {
            let opened = miss(&mut Budgets::default(), LaneUser::Thread, 0..60, per_second, true);
            assert_eq!(opened.len(), lanes, "at {per_second} requests per second");
        }
    }

    #[test]
    fn threads_and_event_loops_each_get_a_first_lane_but_share_the_bound() {
        let mut budgets = Budgets::default();
        let threads = miss(&mut budgets, LaneUser::Thread, 0..5, 10, true);
        let loops = miss(&mut budgets, LaneUser::Loop(LoopId(1)), 5..10, 10, true);
        let more = miss(&mut budgets, LaneUser::Loop(LoopId(2)), 10..20, 1000, true);
        assert_eq!((threads.len(), loops.len(), more.len(), budgets.sockets()), (1, 1, 2, 4));
        budgets.remove(threads[0]);
        assert_eq!(miss(&mut budgets, LaneUser::Thread, 20..30, 1000, true).len(), 1);
    }

    #[test]
    fn lanes_that_close_at_once_are_opened_only_once_a_second() {
        assert_eq!(
            miss(&mut Budgets::default(), LaneUser::Loop(LoopId(1)), 0..10, 1000, false).len(),
            10
        );
    }
}
