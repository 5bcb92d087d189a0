//! The client's rules for the order of requests.
//!
//! One connection keeps its requests in order. But a request can overtake another on a second
//! connection, or in a backlog. `send/` tells [`Order`] where each request goes and when it ends, and
//! asks it before a request takes a lane or leaves a backlog.
//!
//! | promise | scope | kept by |
//! |---|---|---|
//! | An event loop's acquires and releases, and a drop-in's calls, run in the order in which the program made them, even if it awaits none | lock | a turn for each call (`turns.rs`) |
//! | A caller's next request does not overtake a release that it has not awaited | client | [`Order::may_use_lane`]: not while such a release is off the lanes |
//! | A drop-in's call does not overtake its attempts that have left a backlog | client | [`Order::may_use_lane`]: not while such an attempt is in flight |
//! | A new waiter does not overtake one that has left a backlog | lock | [`Order::may_skip_backlog`]: it follows through the backlog |
//! | An attempt from a backlog does not overtake a waiter on a lane | server | `backlog.rs`: attempts stay until that waiter has its response |
//! | An attempt does not find its lock taken by a lease that the program has released before | server | `backlog.rs`: attempts stay behind older releases |
//! | The attempts at one lock leave a backlog oldest first, even under adaptive LIFO | lock | `backlog.rs`: the oldest goes in place of the newest |
//! | A drop-in's release or extension follows its earlier single attempts, unless that would endanger the lease | lock | `backlog.rs`: those attempts get the holder's priority |
//! | A cancel follows its attempt | request | `cancel_attempt` in `client/send/mod.rs`: it takes the same connection, or drops the unsent attempt |
//! | A single attempt does not report a lock as taken because of its own client's release or cancel | lock | the machine: `decisions/machine/unconfirmed.rs` retries the attempt after that response |
//! | On the spare connection, an extension does not overtake its holder's other requests | holder | the Redis protocol: `follows_holder` in `protocol/redis/client/passing.rs` |
//!
//! Each rule has the narrowest scope that is cheap to track. One queue for all of them would delay
//! more requests.
//!
//! These are not promised:
//! - A request that is retried has lost its place.
//! - A holder's calls pass an acquire of several requests, and the acquires behind it.
//! - When the grace period of a close has ended, a release waits for no earlier call.
//! - Inspections, forced releases and renewals have no turn. A program has to await them.
//! - Without a drop-in, a request on a lane has no turn. A later call that takes the shared connection,
//!   as for a full window or a set, can overtake it.
//! - The rules for a backlog apply only to requests with [`Priority::Attempt`]. The waiters on a lane
//!   that they know of are those of event loops that a window counts.

mod backlog;
#[cfg(feature = "model")]
mod invariants;
#[cfg(test)]
mod lane_tests;
#[cfg(test)]
mod tests;
mod turns;

use std::sync::Arc;

use rustc_hash::FxHashMap;

use self::turns::Turns;
pub(super) use self::turns::{Ahead, Extent, Ready};
use super::flow::{Queued, ServerIndex};
use super::send::{Route, Sender};
use crate::base::unhashed::Unhashed;
use crate::decisions::priority::Priority;
use crate::protocol::{Request, RequestId};

/// The state of all rules in the table above that the client keeps.
#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Order {
    pub(super) turns: Turns,
    /// Whether a drop-in has used the client. Programs of other libraries make calls on one lock without
    /// awaiting them, which needs stricter rules. Until then, the client saves that work.
    serves_drop_in: bool,
    /// The number of requests with [`CountedIn::is_shared_release`].
    shared_releases: u32,
    /// The number of requests with [`CountedIn::is_delayed_attempt`].
    delayed_attempts: Unhashed<usize>,
    /// For each server, the number of requests with that [`CountedIn::joins_on_lane_to`].
    joins_on_lanes: Unhashed<FxHashMap<ServerIndex, usize>>,
    /// For each lock, the last waiter's attempt that has left a backlog, until its response. The
    /// backlog has diverted it from its lane to the shared connection.
    diverted: Unhashed<FxHashMap<Arc<str>, RequestId>>,
}

/// Which counters of [`Order`] include a request. The table of requests stores this until the
/// response.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CountedIn {
    /// A release that no caller waits for, on a shared connection or in a backlog.
    is_shared_release: bool,
    /// An attempt that has left a backlog.
    is_delayed_attempt: bool,
    /// For a waiter's first attempt on the lane of an event loop, its server.
    joins_on_lane_to: Option<ServerIndex>,
}

/// The questions that `send/` asks.
impl Order {
    /// Whether the calls that start on this route need turns. A thread does not: it blocks in each
    /// call. `has_lanes` tells whether the backend has lanes.
    pub(super) fn needs_turns(&self, route: Route, has_lanes: impl FnOnce() -> bool) -> bool {
        match route {
            Route::Loop(_) | Route::Background if self.serves_drop_in => true,
            Route::Loop(Some(_)) => has_lanes(),
            _ => false,
        }
    }

    pub(super) fn serves_drop_in(&self) -> bool {
        self.serves_drop_in
    }

    /// Whether a request may take a lane, where it would overtake those on the shared connection.
    pub(super) fn may_use_lane(&self, sender: Sender) -> bool {
        let follows_release = matches!(sender, Sender::Caller(_)) && self.shared_releases > 0;
        let follows_attempt = self.serves_drop_in && *self.delayed_attempts > 0;
        !follows_release && !follows_attempt
    }

    /// Whether some lock has a diverted waiter, so that [`may_skip_backlog`](Self::may_skip_backlog)
    /// can be false.
    pub(super) fn has_diverted_waiters(&self) -> bool {
        !self.diverted.is_empty()
    }

    /// Whether a request may be sent at once if its window has room. It could then take a lane.
    pub(super) fn may_skip_backlog(&self, request: &Request) -> bool {
        match request {
            Request::Attempt { claim, queue: true } => !self.diverted.contains_key(&claim.name),
            _ => true,
        }
    }
}

/// The events that `send/` reports.
impl Order {
    /// Notes a call of a drop-in, which turns the stricter rules on for good.
    pub(super) fn note_drop_in(&mut self) {
        self.serves_drop_in = true;
    }

    /// Notes that a request takes the shared connection, at once or after the backlog.
    pub(super) fn note_off_lanes(&mut self, counted_in: &mut CountedIn, sender: Sender) {
        if sender == Sender::Unawaited {
            counted_in.is_shared_release = true;
            self.shared_releases += 1;
        }
    }

    /// Notes that a waiter's first attempt takes the lane of an event loop.
    pub(super) fn note_join_on_lane(&mut self, counted_in: &mut CountedIn, server: ServerIndex) {
        counted_in.joins_on_lane_to = Some(server);
        *self.joins_on_lanes.entry(server).or_default() += 1;
    }

    /// Notes that a request from a backlog is sent.
    pub(super) fn note_left_backlog(
        &mut self,
        id: RequestId,
        counted_in: &mut CountedIn,
        queued: &Queued,
    ) {
        if queued.times.called_at.is_some() {
            counted_in.is_delayed_attempt = true;
            *self.delayed_attempts += 1;
        }
        if let Request::Attempt { claim, queue: true } = &queued.request
            && queued.description.priority == Priority::Attempt
        {
            self.diverted.insert(claim.name.clone(), id);
        }
    }

    /// Notes that a request has its last response. `lock` is set for an attempt. The request's turn
    /// ends separately, once it is known whether its call continues.
    pub(super) fn note_ended(
        &mut self,
        id: RequestId,
        counted_in: CountedIn,
        lock: Option<&Arc<str>>,
    ) {
        self.shared_releases -= u32::from(counted_in.is_shared_release);
        if let Some(server) = counted_in.joins_on_lane_to {
            self.joins_on_lanes.entry(server).and_modify(|count| *count -= 1);
        }
        if counted_in.is_delayed_attempt {
            *self.delayed_attempts -= 1;
            if let Some(lock) = lock.filter(|&lock| self.diverted.get(lock) == Some(&id)) {
                self.diverted.remove(lock);
            }
        }
    }
}
