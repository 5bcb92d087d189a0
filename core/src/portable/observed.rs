//! Constructors and read-only views of the client, for the model checker and the simulator.

use std::hash::{Hash, Hasher};
use std::net::SocketAddr;

use super::Client;
use super::host::{HostFunctions, Woken};
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::options::ClientOptions;
use crate::base::token::Token;
pub use crate::decisions::machine::Held;
use crate::decisions::machine::{AcquireParams, Caller, GrantChannel, ReplyTo, Tokens};
use crate::protocol::factory::AnyProtocol;
use crate::protocol::redis::client::RedisProtocol;
use crate::protocol::redis::client::model_driver::LaneSettings;
use crate::protocol::{Input, Protocol};

impl Client {
    /// Creates a client with a fixed name, whose tokens count up from `last_token`. Two such
    /// clients with the same history are equal.
    ///
    /// # Errors
    ///
    /// As [`Client::new`].
    pub fn counted(url: &str, name: &str, last_token: u64, now: Moment) -> Result<Self> {
        let host = HostFunctions::for_redis(|| 0, |_, _| Err(String::new()));
        Self::with_tokens(
            url,
            ClientOptions::default(),
            host,
            name.to_owned(),
            Tokens::Counted(last_token),
            now,
        )
    }

    /// The leases that the client believes it holds, including expired ones that it has not
    /// noticed.
    pub fn held_leases(&self) -> impl Iterator<Item = Held> {
        self.machine.held_leases()
    }

    /// Returns a lease's view. For a lingering lock, it shows the outer lease's token and expiry.
    pub fn lease(&self, lease: u32) -> Option<Held> {
        self.machine.lease(lease)
    }

    /// Whether the client will still use or withdraw this token.
    pub fn knows(&self, token: &Token) -> bool {
        self.protocol.redis().knows(token) || self.machine.knows(token)
    }

    /// Whether every waiter's next request is scheduled in time.
    pub fn looks_in_time(&self, now: Moment) -> bool {
        self.machine.looks_in_time(now)
    }

    /// Whether the client has a connection that is subscribed to grant messages.
    pub fn is_connected(&self) -> bool {
        self.protocol.status("").is_listening
    }

    /// Whether the client waits for a response.
    pub fn is_asking(&self) -> bool {
        self.protocol.redis().is_awaited()
    }

    /// Whether the client has no leases, no waits and no requests.
    pub fn is_at_rest(&self) -> bool {
        let is_asking = match &self.protocol {
            AnyProtocol::Redis(redis) => redis.is_awaited(),
            AnyProtocol::Other(_) => !self.pending.is_empty(),
        };
        !is_asking && self.machine.is_at_rest()
    }

    /// As [`connected`](Self::connected), with the socket's own address, which bundles need.
    pub fn connected_from(&mut self, connection: u32, local: SocketAddr, now: Moment) {
        self.take_opening(connection);
        self.handle(Input::Connected { connection, local: Some(local) }, now);
    }

    /// While the client is corked, it writes nothing. Its requests then go out together, as those
    /// of one turn of a native event loop do, and may form bundles.
    pub fn set_corked(&mut self, is_corked: bool) {
        self.is_corked = is_corked;
        self.drive();
    }
}

impl Client {
    /// Gives the callers `count` connections of their own, which receive their grant messages if
    /// `hear` is set.
    pub fn enable_lanes(&mut self, count: u32, hear: bool) {
        if let AnyProtocol::Redis(redis) = &mut self.protocol {
            redis.own = LaneSettings { count, hear, is_next: false };
        }
    }

    /// Opens the callers' own connections.
    pub(super) fn open_lanes(&mut self, now: Moment) {
        if let AnyProtocol::Redis(redis) = &mut self.protocol {
            redis.open_lanes(now);
        }
    }

    /// Whether this connection is a caller's own.
    pub fn is_lane(&self, connection: u32) -> bool {
        self.protocol.redis().is_lane(connection)
    }

    /// Adds the channel for the grant message to the parameters of an acquire.
    pub(super) fn with_grant_channel(&self, lock: &str, params: AcquireParams) -> AcquireParams {
        let redis = match &self.protocol {
            AnyProtocol::Redis(redis) if redis.own.count > 0 => redis,
            _ => return params,
        };
        let listener =
            redis.subscribed_lane(lock).filter(|_| params.wait_limit.waits()).unwrap_or(0);
        AcquireParams {
            grant_channel: GrantChannel {
                is_subscribed: self.protocol.status(lock).is_listening,
                listener,
                ..params.grant_channel
            },
            ..params
        }
    }

    /// Records whether the next request is one that a caller sends on its own connection.
    pub(super) fn note_caller_request(&mut self, reply_to: &ReplyTo) {
        let AnyProtocol::Redis(redis) = &mut self.protocol else { return };
        redis.own.is_next = redis.own.count > 0
            && matches!(
                reply_to,
                ReplyTo::Attempt { caller: Caller::Call(_), .. } | ReplyTo::Release { .. }
            );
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

/// The flag is ignored in comparisons, since it is never set for a Redis client.
impl PartialEq for Woken {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Woken {}

impl Hash for Woken {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
