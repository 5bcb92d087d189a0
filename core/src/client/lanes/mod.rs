//! The rules for [lanes](crate::protocol::lane), the connections that callers write and read
//! themselves: which request takes one, when one opens and closes, and who has to read it.
//!
//! No caller waits for a lane. It uses the shared connection, and a lane opens in the background if
//! that happens often (`budget.rs`). An event loop has its lane for good. A thread borrows one, and
//! does what [`poll_lane`](Client::poll_lane) says (`loans.rs`). `requests.rs` sends requests and
//! handles their responses, and `lifetime.rs` opens and closes lanes.
//!
//! A *group* is the lanes beside one shared connection. They end with it, and a new connection to the
//! same server has a new group.

mod budget;
#[cfg(feature = "model")]
mod invariants;
mod lifetime;
mod loans;
mod requests;
#[cfg(test)]
pub(super) mod test_fixture;
#[cfg(test)]
mod tests;

use std::time::Duration;

use self::budget::Budgets;
pub(crate) use self::loans::Duty;
use self::loans::Loan;
pub(super) use self::requests::OnLane;
use super::{Client, Output};
use crate::base::clock::Moment;
use crate::base::ids::LoopId;
use crate::base::numbered::Numbered;
use crate::base::unhashed::Unhashed;
use crate::protocol::lane::{Lane, LaneGroup};
use crate::protocol::{ConnectionId, Dial, Request, RequestId};

/// WebAssembly has no lanes. This constant keeps their code out of the module.
pub(super) const HAS_LANES: bool = cfg!(not(target_family = "wasm"));

/// The longest pause between two reads of a lane whose server is slow. It bounds how long a response
/// that no caller waits for stays unread.
const MAX_READ_DELAY: Duration = Duration::from_millis(200);

/// The callers that use a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LaneUser {
    /// Any thread, one at a time.
    Thread,
    Loop(LoopId),
}

/// What the host must do with a lane.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(crate) enum LaneOutput {
    /// Connect, and call [`Client::lane_connected`] or [`Client::lane_broken`].
    Open(Box<Dial>, LaneUser),
    /// The current thread has borrowed this lane: follow [`Client::poll_lane`] until it returns
    /// `None`. Only a loan `for_call`, to the call that has just started, has duties that block.
    Lend {
        for_call: bool,
    },
    /// Write [the bytes](Client::transmit_lane) of this loop's lane now.
    Write,
    /// As `Write`, but once the loop has run its ready tasks, which may have more to send.
    WriteLater,
    /// Read this lane in its loop's place, without blocking, and call [`Client::check_lane`].
    Read,
    Close,
    /// Close the socket, and discard the bytes that the server has not received.
    Reset,
    /// Have the end of the process reset this socket, if the host can. A `Reset` follows.
    ResetOnClose,
}

/// The numbers in the rules for lanes. They are tuned, not derived: a lane saves a switch of threads,
/// and costs the server a connection, which is its scarcest resource. Only the model checker and the
/// simulator change them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The maximum number of lanes to one server, including those that are being closed.
    pub(super) max_lanes: usize,
    /// The first lane for threads, or for event loops, opens after this many requests in a second
    /// have found none. That is more than a single acquire and its release.
    pub(super) misses_for_first: u32,
    /// As `misses_for_first`, for each further lane. At a lower rate, the saved time is negligible.
    pub(super) misses_for_further: u32,
    /// The pause after a lane has opened or failed to. Neither a full server nor short-lived event
    /// loops must cause a flood of connections.
    pub(super) open_pause: Duration,
    /// A lane without a request for this long is closed, so that a quiet client has one connection.
    pub(super) idle_time: Duration,
    /// A lane that was used within this time is assumed to be open: no server restarts that quickly.
    pub(super) recent_use: Duration,
    /// How long a response that no caller waits for may stay unread on a thread's lane. It may ask
    /// for a retry, as after a missing script.
    pub(super) thread_read_delay: Duration,
    /// As `thread_read_delay`, for an event loop's lane. It is longer, as the loop reads the response
    /// itself unless the program blocks the loop.
    pub(super) loop_read_delay: Duration,
    /// Whether a lane on which a caller had to wait subscribes to its own grants.
    pub(super) subscribes: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_lanes: 4,
            misses_for_first: 3,
            misses_for_further: 100,
            open_pause: Duration::from_secs(1),
            idle_time: Duration::from_secs(10),
            recent_use: Duration::from_millis(5),
            thread_read_delay: Duration::from_millis(5),
            loop_read_delay: Duration::from_millis(20),
            subscribes: true,
        }
    }
}

/// The lanes of one client.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Lanes {
    pub(super) limits: Unhashed<Limits>,
    connecting: Numbered<ConnectionId, Connecting>,
    open: Numbered<ConnectionId, Open>,
    /// When to close each subscribed socket that has outlived its lane.
    retired: Numbered<ConnectionId, Moment>,
    /// The sockets whose lanes have ended with a request that must not arrive late.
    to_reset: Numbered<ConnectionId, ()>,
    /// The lanes that can take a request now, with the most recently used one last.
    ready: Vec<(LaneGroup, LaneUser, ConnectionId)>,
    budgets: Budgets,
    /// No lane needs a check before this moment.
    next_check: Unhashed<Moment>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Connecting {
    group: LaneGroup,
    user: LaneUser,
    deadline: Moment,
    subscription: Subscription,
}

#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Open {
    lane: Box<dyn Lane>,
    group: LaneGroup,
    user: LaneUser,
    stage: Stage,
    /// Whether the lane is in [`Lanes::ready`].
    is_ready: bool,
    loan: Loan,
    /// How many requests of the table are on this lane, and for how many of them a caller waits.
    in_flight: u32,
    awaited: u32,
    /// A release that is held back until a read shows that the lane is still open.
    held_release: Option<Box<(RequestId, Request, Moment)>>,
    subscription: Subscription,
    times: Unhashed<Times>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    LoggingIn,
    Serving,
    /// The lane closes after its last response. If it `retires`, its socket stays subscribed.
    Closing {
        retires: bool,
    },
}

/// A lane on which a caller had to wait subscribes to a channel of its own. Its next waiter is then
/// notified without a hop between threads, which would cost as much as the server's whole work.
/// That channel is the lane's listener, whose id is the lane's `ConnectionId`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Subscription {
    None,
    Wanted,
    /// The socket may be subscribed, but claims must not rely on that.
    Requested,
    Confirmed,
}

#[derive(Clone, Copy, Debug)]
struct Times {
    /// When the lane last sent a request or received anything.
    used_at: Moment,
    /// No request times out before this moment.
    timeout_at: Moment,
    /// When the host reads the responses that no caller waits for.
    read_at: Moment,
    /// How many such reads in a row have found nothing. Each doubles the delay.
    empty_reads: u32,
}

impl Default for Lanes {
    fn default() -> Self {
        Self {
            limits: Unhashed::default(),
            connecting: Numbered::default(),
            open: Numbered::default(),
            retired: Numbered::default(),
            to_reset: Numbered::default(),
            ready: Vec::new(),
            budgets: Budgets::default(),
            next_check: Unhashed(Moment::NEVER),
        }
    }
}

impl Lanes {
    pub(super) fn next_check(&self) -> Moment {
        *self.next_check
    }

    fn check_by(&mut self, moment: Moment) {
        *self.next_check = self.next_check.min(moment);
    }
}

impl Open {
    fn takes_requests(&self) -> bool {
        self.stage == Stage::Serving && self.lane.is_usable()
    }

    /// Sets when the host reads responses in a caller's place, and returns when the lane needs its
    /// next check. A borrower checks its lane by itself.
    fn plan_check(&mut self, limits: &Limits, needs_responses: bool, now: Moment) -> Moment {
        if self.loan != Loan::None {
            return Moment::NEVER;
        }
        let times = &mut self.times;
        if !self.lane.is_busy() {
            (times.timeout_at, times.read_at) = (Moment::NEVER, Moment::NEVER);
            return times.used_at + limits.idle_time;
        }
        let is_thread = self.user == LaneUser::Thread;
        let has_reader = !is_thread
            && self.stage == Stage::Serving
            && self.in_flight == self.awaited
            && !needs_responses;
        if has_reader {
            times.read_at = Moment::NEVER;
        } else if times.read_at == Moment::NEVER {
            let first = if is_thread { limits.thread_read_delay } else { limits.loop_read_delay };
            // The limit only keeps the shift from overflowing.
            let delay = first.saturating_mul(1 << times.empty_reads.min(8));
            times.read_at = now + delay.min(MAX_READ_DELAY.max(first));
        }
        times.timeout_at.min(times.read_at)
    }
}

impl Client {
    fn lane_output(&mut self, connection: ConnectionId, output: LaneOutput) {
        self.outputs.push_back(Output::Lane(connection, output));
    }

    /// Whether a close or an unsent request waits for responses on lanes, whose loops may be blocked.
    fn needs_responses(&self) -> bool {
        self.machine.is_closing() || self.flow.has_backlog() || self.order.turns.has_unsent()
    }

    /// Updates all that follows from a lane's state: whether it closes, takes requests, or needs a
    /// check. Call it after every change.
    fn settle_lane(&mut self, connection: ConnectionId) {
        let needs_responses = self.needs_responses();
        // The change may have closed the lane already.
        let Some(open) = self.lanes.open.get_mut(&connection) else { return };
        let is_lent = open.user == LaneUser::Thread && open.loan != Loan::None;
        if is_lent && !open.is_ready {
            // The lane is settled when its borrower returns it.
            return;
        }
        let is_ready = !is_lent && open.takes_requests();
        if is_ready && !open.is_ready {
            self.lanes.ready.push((open.group, open.user, connection));
        } else if !is_ready && open.is_ready {
            self.lanes.ready.retain(|(.., ready)| *ready != connection);
        }
        open.is_ready = is_ready;
        let is_over = || matches!(open.stage, Stage::Closing { .. }) || !open.lane.is_usable();
        if !is_ready && !is_lent && open.in_flight == 0 && is_over() {
            return self.close_lane(connection);
        }
        let check_at = open.plan_check(&self.lanes.limits, needs_responses, self.now);
        self.lanes.check_by(check_at);
    }

    /// Has the host read the lanes of blocked event loops, as unsent requests wait for their responses.
    pub(super) fn check_lanes_now(&mut self) {
        self.lanes.check_by(self.now);
    }

    pub(super) fn settle_all_lanes(&mut self) {
        for connection in self.lanes.open.keys().copied().collect::<Vec<_>>() {
            self.settle_lane(connection);
        }
    }

    /// Has the lanes read whose requests may be late, and closes the sockets whose time is over.
    pub(super) fn run_lane_timers(&mut self) {
        if *self.lanes.next_check > self.now {
            return;
        }
        *self.lanes.next_check = Moment::NEVER;
        self.close_overdue_sockets(self.now);
        for connection in self.lanes.open.keys().copied().collect::<Vec<_>>() {
            let needs_responses = self.needs_responses();
            // The end of an earlier lane may have closed this one, too.
            let Some(open) = self.lanes.open.get_mut(&connection) else { continue };
            if open.plan_check(&self.lanes.limits, needs_responses, self.now) > self.now {
                self.settle_lane(connection);
            } else if open.lane.is_busy() {
                // The response may be there, so nothing times out before the lane was read.
                self.lend(connection, Loan::Check);
            } else {
                self.close_idle_lane(connection);
            }
        }
    }
}

/// Views for the model checker and the simulator.
#[cfg(feature = "model")]
impl Lanes {
    pub(super) fn contains(&self, connection: ConnectionId) -> bool {
        self.connecting.contains_key(&connection)
            || self.open.contains_key(&connection)
            || self.retired.contains_key(&connection)
    }

    /// When a request on this lane times out.
    pub(super) fn timeout_of(&self, connection: ConnectionId) -> Moment {
        self.open.get(&connection).map_or(Moment::NEVER, |open| open.lane.poll_timeout())
    }

    /// Makes the timers exact and sorts the ready lanes, so that equal states behave alike.
    pub(super) fn normalize(&mut self) {
        self.ready.sort_unstable_by_key(|(.., connection)| std::cmp::Reverse(*connection));
        let connecting = self.connecting.values().map(|connecting| connecting.deadline);
        let open = self.open.values_mut().filter(|open| open.loan == Loan::None).map(|open| {
            open.times.timeout_at = open.lane.poll_timeout();
            open.times.timeout_at
        });
        let all = connecting.chain(open).chain(self.retired.values().copied());
        *self.next_check = all.fold(Moment::NEVER, Moment::min);
    }
}
