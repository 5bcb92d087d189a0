//! Lanes: connections on which a caller's own thread or event loop writes a request and reads its
//! response. A hop to the engine's thread and back would cost more than the rest of the call.
//!
//! A lane carries first attempts, their withdrawals, releases, and messages about grants. It is a
//! state machine of its own, which never routes and never retries: it hands such a request back, for
//! the shared connection. `client/lanes` decides when lanes are opened, used and closed.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use super::{Claim, ConnectionId, Dial, Endpoints, Failure, Request, RequestId, Response, Signal};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
pub(crate) use crate::base::ids::LaneGroup;
use crate::base::ids::ListenerId;

/// Identifies a request on its lane, for a cancel.
pub(crate) type Ticket = u64;

/// The part of a [`Protocol`](super::Protocol) that makes lanes.
pub(crate) trait LaneSource {
    /// Returns the group whose lanes lead to the server of `lock`, or to the only server if `lock`
    /// is `None`. Returns `None` if the request has to use the shared connection.
    fn group(&mut self, lock: Option<&str>) -> Option<LaneGroup>;

    /// Where to connect for a new lane; `None` while the shared connection to that server is down.
    fn dial(&self, group: LaneGroup, now: Moment) -> Option<Dial>;

    /// Returns the id for a new lane's connection, which no shared connection gets.
    fn next_connection(&mut self) -> ConnectionId;

    /// Makes the lane for a new connection. It is ready once it is not [busy](Lane::is_busy).
    fn open(&self, group: LaneGroup, socket: Connected, now: Moment) -> Result<Box<dyn Lane>>;

    /// Whether lanes of this group may [subscribe](Lane::subscribe).
    fn delivers_grants(&self, group: LaneGroup) -> bool;

    /// Handles a report from a lane of this group.
    fn report(&mut self, group: LaneGroup, report: LaneReport, now: Moment);
}

/// What a host knows about a lane's new connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Connected {
    pub(crate) round_trip: Duration,
    /// The socket's addresses, if the lane batches requests before it writes them.
    pub(crate) endpoints: Option<Endpoints>,
}

/// A caller's own connection. After any input, call [`poll_event`](Self::poll_event) until it
/// returns `None`, and then write what [`transmit`](Self::transmit) gives.
pub(crate) trait Lane: Any + std::fmt::Debug + Send {
    /// Starts an `Attempt` or a `Release`.
    fn submit(&mut self, id: RequestId, request: Request, deadline: Moment, now: Moment) -> Ticket;

    /// As [`Protocol::cancel`](super::Protocol::cancel).
    fn cancel(&mut self, ticket: Ticket, now: Moment);

    /// Subscribes this lane to the grant messages of claims that carry this listener id.
    fn subscribe(&mut self, listener: ListenerId, now: Moment);

    /// Takes some of the received bytes. Poll its events before it gets the rest.
    fn receive(&mut self, bytes: &mut &[u8]);

    /// Appends the bytes to write.
    fn transmit(&mut self, out: &mut Vec<u8>);

    /// Fails all requests, as the connection has broken.
    fn broken(&mut self, failure: Failure);

    /// Fails all requests with this error.
    fn end(&mut self, why: Error);

    /// Fails the requests whose deadline has passed.
    fn expire(&mut self, now: Moment);

    fn poll_event(&mut self, now: Moment) -> Option<LaneEvent>;

    /// When to call [`expire`](Self::expire). This looks at every outstanding request.
    fn poll_timeout(&self) -> Moment;

    /// When to check whether the server is silent, by [`expire`](Self::expire).
    fn next_silence_check(&self) -> Moment;

    /// Whether the server still owes a reply, even one that nobody waits for.
    fn is_busy(&self) -> bool;

    /// Whether a request that can take a lock has no reply, even if the lane has ended since.
    fn needs_reset(&self) -> bool {
        self.is_busy()
    }

    /// Whether the lane may take a new request.
    fn is_usable(&self) -> bool;

    /// Whether the lane has failed all its requests, and wants no more bytes.
    fn has_ended(&self) -> bool;
}

#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(crate) enum LaneEvent {
    Response(RequestId, Result<Response>),
    /// Submit this request to the protocol, in place of the one with this id.
    Redirect(RequestId, Request),
    Signal(Signal),
    /// Claims may name the lane's listener from now on.
    Subscribed,
    /// Pass this to [`LaneSource::report`].
    Report(LaneReport),
}

/// What a lane reports to its protocol.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(crate) enum LaneReport {
    /// The server has released this lease. A replica that takes over may still have it.
    Released(Arc<Claim>),
    /// The lane has tried this lock, on a server that needs upkeep while it is used.
    Attempted(Arc<str>),
    /// A claim waits for this lock.
    Waiting(Arc<str>),
    /// This lock was granted, and further waiters may share it.
    Shared(Arc<str>),
    /// The lane's login has reached another server than the shared connection.
    OtherServer,
    /// Locks have moved to another server.
    Moved,
    /// A proxy has refused a request for several locks.
    RefusedSet,
    /// A request has failed, and may succeed later.
    Failed,
    /// The server is silent, or is the wrong one. Other connections to it may be unusable, too.
    Unusable(LaneEnd),
}

/// The reason why a group of lanes ends, and how its connections close.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) struct LaneEnd {
    pub(crate) why: Error,
    pub(crate) how: Closing,
}

/// How the connections of a group of lanes are closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Closing {
    /// At once, as their responses no longer count.
    Abort,
    /// Close each lane once its outstanding responses have arrived.
    Finish,
    /// As `Finish`, but a subscribed socket stays open until the client has reconnected: the server
    /// may still hand locks on, and passes over a waiter without a subscription.
    KeepSubscription,
}
