//! Decides when a client opens another lane to a server. A lane only saves time, so a quiet client
//! has none, and a busy one has a few, however many threads and event loops call it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::base::clock::Moment;

/// The maximum number of lanes to one server, including those that are being closed.
const MAX_LANES: usize = 4;
/// The time over which requests without a lane are counted.
const WINDOW: Duration = Duration::from_secs(1);
/// The first lane for threads, or for event loops, opens after this many requests in a window have
/// found none. That is more than a single acquire and its release.
const MISSES_FOR_FIRST: u32 = 3;
/// As [`MISSES_FOR_FIRST`], for each further lane.
const MISSES_FOR_FURTHER: u32 = 100;
/// The pause after a lane has opened or failed to. Neither a full server nor short-lived event loops
/// must cause a flood of connections.
const OPEN_PAUSE: Duration = Duration::from_secs(1);

/// The kind of caller that uses a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LaneUser {
    Thread,
    EventLoop,
}

/// The right to have one socket open. It is kept with the socket.
#[derive(Debug)]
pub(super) struct Permit(Arc<()>);

impl Permit {
    /// Returns a function that says whether this permit still exists.
    pub(super) fn watch(&self) -> impl Fn() -> bool + Send + use<> {
        let permit = Arc::downgrade(&self.0);
        move || permit.strong_count() > 0
    }
}

/// The lanes of one client to one server, and the demand for more.
#[derive(Debug)]
pub(super) struct Budget {
    permits: Vec<(LaneUser, Weak<()>)>,
    misses: u32,
    window_ends: Moment,
    /// No lane is opened before this moment; `NEVER` while one is being opened.
    paused_until: Moment,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            permits: Vec::new(),
            misses: 0,
            window_ends: Moment::PAST,
            paused_until: Moment::PAST,
        }
    }
}

impl Budget {
    /// Counts a request that has found no lane. If a lane is to be opened, returns its permit; call
    /// [`finish_opening`](Self::finish_opening) afterwards.
    pub(super) fn count_miss(&mut self, user: LaneUser, now: Moment) -> Option<Permit> {
        if now >= self.window_ends {
            (self.misses, self.window_ends) = (0, now + WINDOW);
        }
        self.misses += 1;
        self.permits.retain(|(_, permit)| permit.strong_count() > 0);
        let has_lane = self.permits.iter().any(|(of, _)| *of == user);
        let needed = if has_lane { MISSES_FOR_FURTHER } else { MISSES_FOR_FIRST };
        if self.misses < needed || now < self.paused_until || self.permits.len() >= MAX_LANES {
            return None;
        }
        let permit = Arc::new(());
        self.permits.push((user, Arc::downgrade(&permit)));
        (self.misses, self.paused_until) = (0, Moment::NEVER);
        Some(Permit(permit))
    }

    /// Notes that a lane has opened, or has failed to.
    pub(super) fn finish_opening(&mut self, now: Moment) {
        self.paused_until = now + OPEN_PAUSE;
    }

    /// Whether a new budget would decide as this one does.
    pub(super) fn is_unused(&self, now: Moment) -> bool {
        now >= self.paused_until && self.permits.iter().all(|(_, of)| of.strong_count() == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts `per_second` misses in each of these seconds, and returns the permits that it got.
    fn miss(
        budget: &mut Budget,
        user: LaneUser,
        seconds: std::ops::Range<u64>,
        per_second: u64,
    ) -> Vec<Permit> {
        let times = (seconds.start * per_second..seconds.end * per_second)
            .map(|number| Moment::from_nanos(number * 1_000_000_000 / per_second));
        let open = |now| budget.count_miss(user, now).inspect(|_| budget.finish_opening(now));
        times.filter_map(open).collect()
    }

    #[test]
    fn the_number_of_lanes_follows_the_demand_up_to_a_bound() {
        for (per_second, lanes) in [(2, 0), (3, 1), (99, 1), (10_000, MAX_LANES)] {
            let opened = miss(&mut Budget::default(), LaneUser::Thread, 0..60, per_second);
            assert_eq!(opened.len(), lanes, "at {per_second} requests per second");
        }
    }

    #[test]
    fn threads_and_event_loops_each_get_a_first_lane_but_share_the_bound() {
        let mut budget = Budget::default();
        let threads = miss(&mut budget, LaneUser::Thread, 0..5, 10);
        let loops = miss(&mut budget, LaneUser::EventLoop, 5..10, 10);
        let more = miss(&mut budget, LaneUser::EventLoop, 10..20, 1000);
        assert_eq!((threads.len(), loops.len(), more.len()), (1, 1, MAX_LANES - 2));
        drop(threads);
        assert_eq!(miss(&mut budget, LaneUser::Thread, 20..30, 1000).len(), 1);
    }

    #[test]
    fn lanes_that_close_at_once_are_opened_only_once_a_second() {
        let (mut budget, mut opened) = (Budget::default(), 0);
        for ms in 0..10_000 {
            let now = Moment::from_nanos(ms * 1_000_000);
            if budget.count_miss(LaneUser::EventLoop, now).is_some() {
                budget.finish_opening(now);
                opened += 1;
            }
        }
        assert_eq!(opened, 10);
    }
}
