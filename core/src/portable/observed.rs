//! Constructors and read-only views of the client, for the model checker and the simulator.

use std::hash::{Hash, Hasher};
use std::net::SocketAddr;

use super::Client;
use super::host::{HostFunctions, Woken};
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::ids::{ConnectionId, LeaseId};
use crate::base::options::ClientOptions;
use crate::base::token::Token;
use crate::client::{Held, Tokens};
use crate::protocol::{Endpoints, Input};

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
        self.inner.held_leases()
    }

    /// Returns a lease's view. For a lingering lock, it shows the outer lease's token and expiry.
    pub fn lease(&self, lease: u32) -> Option<Held> {
        self.inner.lease(LeaseId(lease))
    }

    /// Whether the client will still use or withdraw this token.
    pub fn knows(&self, token: &Token) -> bool {
        self.inner.knows(token)
    }

    /// Whether every waiter's next request is scheduled in time.
    pub fn looks_in_time(&self, now: Moment) -> bool {
        self.inner.looks_in_time(now)
    }

    /// Whether the client has a connection that is subscribed to grant messages.
    pub fn is_connected(&self) -> bool {
        self.inner.is_connected()
    }

    /// Whether the client waits for a response.
    pub fn is_asking(&self) -> bool {
        self.inner.is_asking()
    }

    /// Whether the client has no leases, no waits and no requests.
    pub fn is_at_rest(&self) -> bool {
        self.inner.is_at_rest()
    }

    /// Recounts the client's counters and indexes, in time proportional to its requests. Call it
    /// after draining the [events](Self::next_event).
    ///
    /// # Errors
    ///
    /// A description of the first invariant that is broken.
    pub fn check_invariants(&self) -> Result<(), String> {
        self.inner.check_invariants()
    }

    /// Fixes how many requests may be in flight to a server. Call it before the first request.
    pub fn set_window(&mut self, size: usize) {
        self.inner.set_window(size);
    }

    /// Limits how many locks one request may acquire, release or extend. Call it before the first request.
    pub fn limit_set_size(&mut self, size: usize) {
        self.inner.limit_set_size(size);
    }

    /// Whether a request waits for room in a window.
    pub fn has_backlog(&self) -> bool {
        self.inner.has_backlog()
    }

    /// As [`connected`](Self::connected), with the addresses of both ends, which bundles need.
    pub fn connected_from(
        &mut self,
        connection: u32,
        (local, remote): (SocketAddr, SocketAddr),
        now: Moment,
    ) {
        let connection = ConnectionId(connection);
        self.take_opening(connection);
        self.handle(
            Input::Connected { connection, endpoints: Some(Endpoints { local, remote }) },
            now,
        );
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
