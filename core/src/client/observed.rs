//! Views of the client, and other limits for its lanes, for the model checker and the simulator.

use std::any::Any;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::Client;
use super::flow::Sizes;
use super::lanes::Limits;
use super::requests::Receiver;
use crate::base::clock::Moment;
use crate::base::ids::LeaseId;
use crate::base::token::Token;
pub use crate::decisions::machine::Held;
use crate::decisions::machine::ReplyTo;
use crate::protocol::ConnectionId;
use crate::protocol::factory::AnyProtocol;
use crate::protocol::lane::Lane;
use crate::protocol::redis::client::{RedisLane, RedisProtocol};

impl Client {
    pub(crate) fn held_leases(&self) -> impl Iterator<Item = Held> {
        self.machine.held_leases()
    }

    pub(crate) fn lease(&self, lease: LeaseId) -> Option<Held> {
        self.machine.lease(lease)
    }

    pub(crate) fn knows(&self, token: &Token) -> bool {
        let mut on_lanes = self.requests.all().filter(|request| request.lane.is_some());
        let is_on_lane = on_lanes.any(|request| match &request.receiver {
            Receiver::Machine(
                ReplyTo::Attempt { claim, .. } | ReplyTo::Cancel { claim, .. },
                _,
            ) => claim.all_claims().any(|claim| claim.token == *token),
            receiver => matches!(receiver, Receiver::Machine(ReplyTo::Token { .. }, _)),
        });
        is_on_lane || self.protocol.redis().knows(token) || self.machine.knows(token)
    }

    pub(crate) fn looks_in_time(&self, now: Moment) -> bool {
        self.machine.looks_in_time(now)
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.protocol.redis().is_connected()
    }

    pub(crate) fn is_asking(&self) -> bool {
        match &self.protocol {
            AnyProtocol::Redis(redis) => {
                redis.is_awaited() || self.requests.all().any(|request| request.lane.is_some())
            }
            AnyProtocol::Other(_) => !self.requests.is_empty(),
        }
    }

    pub(crate) fn is_at_rest(&self) -> bool {
        !self.is_asking() && !self.has_backlog() && self.machine.is_at_rest()
    }

    pub(crate) fn is_lane(&self, connection: ConnectionId) -> bool {
        self.lanes.contains(connection)
    }

    /// When a borrower has to check this lane at the latest.
    pub(crate) fn lane_timeout(&self, connection: ConnectionId) -> Moment {
        self.lanes.timeout_of(connection)
    }

    /// Opens a lane at each miss, as a simulated client makes too few requests for more than one.
    pub(crate) fn open_lanes_eagerly(&mut self) {
        let limits = &mut self.lanes.limits;
        (limits.misses_for_first, limits.misses_for_further) = (1, 1);
    }

    /// Fixes the size of all windows, so that a few callers have a backlog.
    pub(crate) fn set_window(&mut self, size: usize) {
        self.flow.sizes = Sizes { uncounted: 0, min: size, initial: size, max: size };
    }

    /// Makes the parts of a set smaller, so that a few locks need several.
    pub(crate) fn limit_set_size(&mut self, size: usize) {
        self.machine.set_max_set_size(self.settings.backend.max_set_size.min(size));
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.flow.has_backlog()
    }

    /// Keeps `count` lanes open, and sets timers only for requests, as each multiplies the states.
    pub(crate) fn keep_lanes_open(&mut self, count: usize, subscribes: bool) {
        *self.lanes.limits = Limits {
            max_lanes: count,
            misses_for_first: 1,
            misses_for_further: 1,
            open_pause: Duration::ZERO,
            idle_time: Duration::MAX,
            recent_use: Duration::MAX,
            thread_read_delay: Duration::MAX,
            loop_read_delay: Duration::MAX,
            subscribes,
        };
    }

    pub(crate) fn normalize_lanes(&mut self) {
        self.lanes.normalize();
    }
}

impl AnyProtocol {
    /// The model checker runs only Redis: the futures of other protocols can't be cloned.
    fn redis(&self) -> &RedisProtocol {
        match self {
            Self::Redis(redis) => redis,
            Self::Other(other) => unreachable!("the model checker can't run {other:?}"),
        }
    }
}

impl Clone for AnyProtocol {
    fn clone(&self) -> Self {
        Self::Redis(self.redis().clone())
    }
}

impl PartialEq for AnyProtocol {
    fn eq(&self, other: &Self) -> bool {
        self.redis() == other.redis()
    }
}

impl Eq for AnyProtocol {}

impl Hash for AnyProtocol {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.redis().hash(state);
    }
}

fn redis_lane(lane: &dyn Lane) -> &RedisLane {
    let Some(lane) = (lane as &dyn Any).downcast_ref() else {
        unreachable!("only Redis has lanes")
    };
    lane
}

impl Clone for Box<dyn Lane> {
    fn clone(&self) -> Self {
        Box::new(redis_lane(&**self).clone())
    }
}

impl PartialEq for dyn Lane {
    fn eq(&self, other: &Self) -> bool {
        redis_lane(self) == redis_lane(other)
    }
}

/// Lets `PartialEq` be derived for a type with a boxed lane (rust-lang/rust#31740).
impl PartialEq<&Self> for Box<dyn Lane> {
    fn eq(&self, other: &&Self) -> bool {
        **self == ***other
    }
}

impl Eq for dyn Lane {}

impl Hash for dyn Lane {
    fn hash<H: Hasher>(&self, state: &mut H) {
        redis_lane(self).hash(state);
    }
}
