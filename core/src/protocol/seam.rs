//! The [`Protocol`] trait: the seam between the backends and the code that moves their bytes.

use std::net::SocketAddr;

use super::lane::{LaneEnd, LaneGroup, LaneSource};
use super::{Claim, Request, Response, Signal};
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::base::expiry::ExpirySupport;
use crate::base::ids::{ConnectionId, ServerId};
use crate::base::log::log;
use crate::base::options::LockOptions;
use crate::base::url::Host;

/// Identifies a request. The caller of [`Protocol::submit`] chooses the id.
pub(crate) type RequestId = u64;

/// A backend without sockets, threads or a clock.
///
/// Requests, bytes and the time go in; bytes, responses and the next timeout come out. After any
/// input, the driver calls [`poll_event`](Self::poll_event) and
/// [`poll_transmit`](Self::poll_transmit) until neither returns anything, and then sets its timer
/// by [`poll_timeout`](Self::poll_timeout).
pub(crate) trait Protocol: std::fmt::Debug + Send {
    fn capabilities(&self) -> Capabilities;

    /// Starts a request. Its last [`Event::Response`] follows soon after the deadline at the
    /// latest.
    fn submit(&mut self, id: RequestId, request: Request, deadline: Moment, now: Moment);

    /// Cancels an attempt that has no response yet, and withdraws its claim behind it on the same
    /// connection: on another one, the withdrawal could arrive first.
    ///
    /// The attempt's response is then `Done`, or an error if the caller has to withdraw the claim
    /// again.
    fn cancel(&mut self, id: RequestId, now: Moment);

    fn handle(&mut self, input: Input<'_>, now: Moment);

    fn poll_event(&mut self, now: Moment) -> Option<Event>;

    /// Appends the bytes that one connection has to send, and returns that connection.
    fn poll_transmit(&mut self, out: &mut Vec<u8>) -> Option<ConnectionId>;

    /// When the protocol needs [`Input::Timeout`]; [`Moment::NEVER`] if it waits for nothing.
    fn poll_timeout(&self) -> Moment;

    /// Notes what a recovery pause can do for the client. Call it after each [`Signal::Suspect`].
    fn note_restorables(&mut self, _restorables: Restorables) {}

    /// Offers the names of the locks that the client holds. Call it before each [`Input::Timeout`].
    fn note_leases(&mut self, _locks: &mut dyn Iterator<Item = &str>, _now: Moment) {}

    /// Returns what is known about the server of a lock, without sending a request.
    fn status(&self, _lock: &str) -> ServerStatus {
        ServerStatus::default()
    }

    /// Whether renewals can overtake a burst of requests to this server, on a spare connection.
    /// False from a failure to open that connection until one has opened.
    fn allows_spare(&self, _server: ServerId) -> bool {
        false
    }

    /// Whether the server renews this lease together with others, by one request.
    fn batches_renewal(&self, _claim: &Claim) -> bool {
        true
    }

    /// Whether one request can serve both locks, if the backend [takes sets](Capabilities::max_set_size).
    /// If that turns out to be wrong, the protocol sends a request for each lock.
    fn shares_request(&self, _lock: &str, _other: &str) -> bool {
        true
    }

    /// Whether this lease can be part of a [`Request::ReleaseAll`], if the backend takes sets.
    fn batches_release(&self, _claim: &Claim) -> bool {
        true
    }

    /// The Redis database that has the locks; `None` for another backend.
    fn database(&self) -> Option<Database> {
        None
    }

    /// Returns the source of lanes; `None` if all requests use the shared connections.
    fn lanes(&mut self) -> Option<&mut dyn LaneSource> {
        None
    }
}

/// What a backend supports. It is the same for as long as the client lives.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capabilities {
    /// The attribute `fencelock.backend` of measurements.
    pub(crate) name: &'static str,
    /// Whether a client may hand a lock on among its own callers.
    pub(crate) lingers: bool,
    pub(crate) expiries: ExpirySupport,
    /// Whether the backend serves [`Request::InspectAll`].
    pub(crate) inspects_in_bulk: bool,
    /// Whether a lease ends within a TTL of its last renewal, even in an outage. Kubernetes accepts a
    /// renewal however late that comes. On `ZooKeeper`, a handshake or an election prolongs a session.
    pub(crate) expires_leases: bool,
    /// How many locks one request may acquire or release. It is 1 if the backend takes no sets: no
    /// further claims, no [`Request::ReleaseAll`] and no [`Request::ExpireAll`].
    pub(crate) max_set_size: usize,
    /// Fails if the backend can't serve a lock with these options.
    pub(crate) check_options: fn(&LockOptions) -> Result<()>,
}

/// The Redis database of a client, which decides whether one script can reach several locks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Database {
    /// A text that the clients of one database share, if their URLs spell its hosts alike.
    pub(crate) address: String,
    /// Whether a script can only use the keys of one hash slot, as in a cluster.
    pub(crate) has_slots: bool,
}

/// What a client knows about the server of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServerStatus {
    /// The server's id in [`Scope::Server`](super::Scope::Server).
    pub(crate) number: ServerId,
    /// When the server last took over from another one; [`Moment::PAST`] if it never did.
    pub(crate) failed_over_at: Moment,
    /// When the server's last recovery pause should end, unless the client knows that it has ended.
    pub(crate) pause_ends: Option<Moment>,
}

impl Default for ServerStatus {
    fn default() -> Self {
        Self { number: ServerId::ONLY, failed_over_at: Moment::PAST, pause_ends: None }
    }
}

impl ServerStatus {
    /// Returns the loss reason for a refused lease that was last confirmed at `confirmed`.
    pub(crate) fn loss_reason_of(self, confirmed: Moment) -> LossReason {
        if self.failed_over_at != Moment::PAST && self.failed_over_at >= confirmed {
            LossReason::FailedOver
        } else {
            LossReason::Refused
        }
    }
}

/// What a recovery pause can do for a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Restorables {
    /// How many leases and done markers the client would restore on a server that has lost them.
    pub(crate) count: usize,
    /// Whether the client has tried locks, but only with fixed expiries that outlast any default pause.
    pub(crate) has_only_long_expiries: bool,
}

/// The address of a server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Address {
    /// A name or an IP address, and a port.
    Host(Host),
    /// The path of a Unix socket.
    Socket(String),
}

/// A connection that a protocol wants opened.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Dial {
    pub(crate) to: Address,
    /// The server's name in error messages. It contains no password.
    pub(crate) name: String,
    /// Whether the connection begins with a TLS handshake, by the client's TLS settings.
    pub(crate) tls: bool,
    /// When the protocol abandons the connection if it is not open yet.
    pub(crate) deadline: Moment,
    /// How many of a name's addresses to move from the front to the end, as they have just answered
    /// in another protocol.
    pub(crate) skip: usize,
    /// Whether the host has to notice within about a second that the server has vanished and another
    /// has its address, so that holders are back in that server's recovery pause.
    pub(crate) probes_often: bool,
}

/// The addresses of the two ends of a TCP connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Endpoints {
    pub(crate) local: SocketAddr,
    pub(crate) remote: SocketAddr,
}

/// An input from the driver to a protocol.
#[derive(Debug)]
pub(crate) enum Input<'a> {
    /// A connection is open; with TLS, after the handshake. `endpoints` is `None` if the driver
    /// does not know them.
    Connected {
        connection: ConnectionId,
        endpoints: Option<Endpoints>,
    },
    Received(ConnectionId, &'a [u8]),
    /// The handshake of [`Event::StartTls`] is complete. All later bytes are encrypted.
    TlsStarted(ConnectionId, Handshake),
    /// The result of [`Event::IdentifyPeer`]: a user name, or `None` if the driver can't get it.
    PeerUser(ConnectionId, Option<String>),
    /// A connection has ended or could not be opened. The driver has closed it.
    Broken(ConnectionId, Failure),
    /// The time of [`Protocol::poll_timeout`] has come. An early timeout does no harm.
    Timeout,
    /// The client is about to release its leases, and the process may end before it reads a reply.
    Closing,
    /// Closes every connection, and fails all requests. Withdrawals may finish first, until this
    /// moment. [`Event::Closed`] follows.
    Shutdown {
        until: Moment,
    },
}

/// What a driver knows about a finished TLS handshake. The default is that it knows nothing; a
/// protocol then refuses the settings that depend on the missing facts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Handshake {
    /// The server's own certificate, in DER.
    pub certificate: Option<Vec<u8>>,
    /// Whether the server asked for a client certificate, and got one.
    pub has_sent_certificate: Option<bool>,
    /// The application protocol that the server chose (ALPN).
    pub alpn: Option<Vec<u8>>,
}

/// Why a connection has ended or could not be opened.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// The server could not be reached.
    Unreachable(Error),
    /// The TLS handshake failed, or the server refused the client's certificate after it.
    Tls(Error),
    /// An open connection broke, for this reason.
    Broken(String),
}

/// An event from a protocol to its driver.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum Event {
    /// Open a connection, and report [`Input::Connected`] or [`Input::Broken`].
    Connect(ConnectionId, Dial),
    /// Perform a TLS handshake on an open connection, by the client's TLS settings for the host
    /// with this name, and report [`Input::TlsStarted`] or [`Input::Broken`]. The failure is
    /// [`Failure::Broken`] if the server hung up or did not answer in TLS.
    ///
    /// The protocol has nothing left to transmit, and limits the time. Bytes that the driver
    /// reports before the handshake is complete are plain text, and fail the connection.
    StartTls(ConnectionId, String),
    /// Report [`Input::PeerUser`]: the user that the other end of an open Unix socket runs as.
    IdentifyPeer(ConnectionId),
    /// Close a connection, after writing what fits without blocking. Later input for it is ignored.
    Close(ConnectionId),
    /// As `Close`, for a connection that is given up with an unanswered request that can take or
    /// prolong a lock. Discard the bytes that the server has not received: after a normal close, the
    /// kernel keeps retransmitting them, and an acquire could arrive long after its cancel.
    Reset(ConnectionId),
    /// A connection needs a `Reset`, but waiters may rely on its subscription. Reset it at its `Close`,
    /// or sooner, and then report [`Input::Broken`].
    ResetOnClose(ConnectionId),
    /// The response to a request, or a part of it: leases on a healthy server must not wait for a
    /// silent one.
    Response {
        id: RequestId,
        response: Result<Response>,
        is_last: bool,
    },
    Signal(Signal),
    /// The lanes of this group take no further requests. An `Abort` may follow an earlier `Finish`.
    EndLanes(LaneGroup, LaneEnd),
    /// The shutdown is complete, and no event follows.
    Closed,
}

impl Failure {
    /// Converts the failure into a caller's error that names `server`.
    pub(crate) fn into_error(self, server: &str) -> Error {
        match self {
            Self::Unreachable(error) | Self::Tls(error) => error,
            Self::Broken(why) => {
                Error::unavailable(format!("the connection to {server} broke: {why}"))
            }
        }
    }
}

/// Logs that a server which answers has not given the client its spare connection.
pub(super) fn warn_of_missing_spare(server: &dyn std::fmt::Display, why: &Error) {
    log!(
        warn,
        "could not open a second connection to {server} for renewals, so a burst of calls can \
         delay them until short leases are lost; allow each client one more connection: {why}"
    );
}
