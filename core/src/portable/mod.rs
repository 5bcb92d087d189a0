//! The client for a host that moves its bytes: WebAssembly's, the simulator and the model checker.
//! The host feeds it with calls, received bytes and the time. The client returns bytes to write, the
//! outcomes of calls, and its next timeout.
//!
//! The *host* owns the sockets, and makes no decisions about locks. It gives each call an id, and
//! gets an [`Event`] when the call ends. After every method that takes a call's id, it drains the
//! [events](Client::next_event) and the [bytes to write](Client::to_write), and updates its
//! [timer](Client::wake_at).
//!
//! This module wraps the same `client` as the native side does. It adds only what such a host can't
//! do: it buffers bytes, waits for credentials, and explains failed connections.

mod blocked;
mod group;
mod host;
#[cfg(feature = "model")]
mod lanes;
mod lease_sets;
mod leases;
mod locks;
mod logins;
#[cfg(feature = "model")]
mod observed;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub use self::group::Group;
pub use self::host::{HostFunctions, resolve_url};
#[cfg(feature = "model")]
pub use self::lanes::CallerKind;
pub use self::leases::released;
pub use self::locks::Lock;
pub use crate::base::clock::Moment;
pub use crate::base::measurement::{Batch, instruments_as_json, series_as_json};
pub use crate::base::options::LockSettings;
pub use crate::base::platform::{FileInfo, Platform};
pub use crate::base::tls::policy::HostTls;
use crate::base::unhashed::Unhashed;
#[cfg(feature = "model")]
pub use crate::client::Held;
pub use crate::client::{HeldLocks, SetEnd};
pub use crate::decisions::group::Step;
pub use crate::protocol::{Address, Handshake, Holder, Inspection};

use self::blocked::CatchUp;
use self::host::{Opening, Woken};
use self::logins::Logins;
use crate::base::error::{Error, LossReason, Result};
use crate::base::expiry::{ExpirySupport, TokenAction};
use crate::base::ids::{CallId, ConnectionId};
use crate::base::label::default_label;
use crate::base::options::ClientOptions;
use crate::base::token::client_id_from;
use crate::client::{
    self, AcquireParams, Command, ConnectionEvent, ONCE, Outcome, Output, Settings, TokenRequest,
    TokenSetRequest, Tokens, parse_url, wait_limit,
};
use crate::decisions::attempt::WaitLimit;
use crate::decisions::listing::Selection;
use crate::protocol::factory::Factory;
use crate::protocol::{Input, Protocol};

/// An action that the host must perform, or an outcome that it must report to its users.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub enum Event {
    /// Open a connection, then call [`Client::connected`] or [`Client::broken`].
    Connect {
        /// The connection's id.
        connection: u32,
        /// The address to connect to.
        place: Address,
        /// Whether to use TLS, with the settings of [`Client::tls`].
        is_private: bool,
        /// Whether to send a keepalive probe, or begin a further TCP handshake, about each second.
        probes_often: bool,
    },
    /// Perform a TLS handshake ([`Client::tls`]) on an open connection, then call
    /// [`Client::tls_started`] or [`Client::broken`].
    StartTls {
        /// The connection's id.
        connection: u32,
        /// The server's name.
        host: String,
    },
    /// Close this connection. Write its [pending bytes](Client::to_write) before taking this event.
    /// The client ignores further reports about the connection.
    Close(u32),
    /// As `Close`, but discard the bytes that the server has not received, as by `SO_LINGER` 0.
    /// The client has given up a request on this connection, which must not arrive later.
    Reset(u32),
    /// Call the program's credentials function without blocking, then call
    /// [`Client::credentials`]. A host that can't call it now reports a failure.
    CredentialsWanted {
        /// The number to pass back. The client chooses it, unlike the ids of the host's calls.
        call: u32,
    },
    /// A call has ended with a lease.
    Acquired {
        /// The call's id.
        call: u32,
        /// The lease's id.
        lease: u32,
        /// The lease's fencing token.
        fence: u64,
        /// The lease's slot; 0 for a lock without slots.
        slot: u16,
    },
    /// A call that returns no lease has succeeded.
    Done {
        /// The call's id.
        call: u32,
        /// Whether [`Client::force_release`] or a call by token has found a holder.
        found: bool,
        /// How long the lock of a call by token is held, from the start of the call.
        /// `Duration::MAX` is without end.
        valid: Duration,
    },
    /// A call of [`Client::token_set_action`] has ended.
    HeldLocks {
        /// The call's id.
        call: u32,
        /// How many of the locks are held, and for how long.
        held: HeldLocks,
    },
    /// The lock is taken, and the call does not wait.
    Busy {
        /// The call's id.
        call: u32,
    },
    /// A call has failed.
    Failed {
        /// The call's id.
        call: u32,
        /// The error for the caller.
        error: Error,
    },
    /// A call of [`Client::inspect`] or [`Client::watch`] has ended.
    Told {
        /// The call's id.
        call: u32,
        /// The lock's holders and its number of waiters.
        inspection: Box<Inspection>,
    },
    /// A call of [`Client::list`] has ended.
    Listed {
        /// The call's id.
        call: u32,
        /// The locks, sorted by name.
        locks: Box<[Inspection]>,
    },
    /// A held lease was lost.
    Lost {
        /// The lease's id.
        lease: u32,
        /// Why the lease was lost.
        reason: LossReason,
    },
    /// A held lease of a [set](Client::form_set) was lost. This follows the lease's own `Lost`.
    MemberLost {
        /// The set's id.
        set: u32,
        /// The lease's index in the set.
        index: u32,
        /// Why the lease was lost.
        reason: LossReason,
    },
}

/// A client of one backend, driven by its host.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub struct Client {
    inner: client::Client,
    /// The time that the host last reported.
    now: Moment,
    is_in_process: bool,
    logins: Logins,
    woken: Arc<Woken>,
    catch_up: CatchUp,
    /// The connections that the host is opening.
    opening: Vec<(ConnectionId, Opening)>,
    /// The bytes that the host has not taken yet, by connection.
    output: Vec<(u32, Vec<u8>)>,
    /// When the first of those bytes was ready.
    output_since: Unhashed<Moment>,
    events: VecDeque<Event>,
    #[cfg(feature = "model")]
    callers: lanes::Callers,
}

impl Client {
    /// Creates a client that connects on first use.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` for a URL that can't be read or options out of range, `Unsupported` for a
    /// `file:`, a backend that was left out, or a TLS setting that no host can enforce.
    pub fn new(
        url: &str,
        options: ClientOptions,
        host: HostFunctions,
        now: Moment,
    ) -> Result<Self> {
        let id = client_id_from((host.random)());
        Self::with_tokens(url, options, host, id, Tokens::Random(host.random), now)
    }

    fn with_tokens(
        url: &str,
        mut options: ClientOptions,
        host: HostFunctions,
        id: String,
        tokens: Tokens,
        now: Moment,
    ) -> Result<Self> {
        let (parsed, defaults) = parse_url(url, &mut options)?;
        let resources = host.resources();
        let factory = Factory::new(parsed, &options, &resources)?;
        let (woken, options) = (Arc::new(Woken::default()), options.with_credential_cache());
        let protocol = factory.protocol(&options, id, woken.clone().into(), &resources);
        let backend = protocol.capabilities();
        let settings = Settings::new(factory.to_string(), defaults, &options, backend);
        let label = default_label(&host.platform);
        Ok(Self {
            inner: client::Client::new(settings.into(), protocol, tokens, label, now),
            now,
            is_in_process: factory.is_in_process(),
            logins: Logins::new(factory, host.platform, options.credential_cache)?,
            woken,
            catch_up: CatchUp::NONE,
            opening: Vec::new(),
            output: Vec::new(),
            output_since: Unhashed(now),
            events: VecDeque::new(),
            #[cfg(feature = "model")]
            callers: lanes::Callers::default(),
        })
    }

    /// The server, without password, for people to read.
    pub fn server(&self) -> String {
        self.inner.settings().server.clone()
    }

    /// The prefix of every lock's name.
    pub fn prefix(&self) -> &str {
        &self.inner.settings().prefix
    }

    /// Whether the locks are in this process's memory, so that other clients can change
    /// [`wake_at`](Self::wake_at).
    pub fn is_in_process(&self) -> bool {
        self.is_in_process
    }

    /// How the backend keeps a lock with a fixed expiry.
    pub fn expiry_support(&self) -> ExpirySupport {
        self.inner.settings().backend.expiries
    }

    /// The TLS settings for connections; `None` without TLS.
    pub fn tls(&self) -> Option<&HostTls> {
        self.logins.tls.as_ref()
    }

    /// Turns measuring on or off. Leases and waits that were counted always report their end.
    pub fn set_measuring(&mut self, is_on: bool) {
        self.inner.set_measuring(is_on);
    }

    /// Moves the measurements into a batch. Call this after each pass of the host, as only the batch is
    /// bounded.
    pub fn report(&mut self, batch: &mut Batch) {
        if let Some(mut measurements) = self.inner.take_measurements() {
            if let Some(warning) = batch.admit(&mut measurements) {
                tracing::warn!("{warning}");
            }
            for measurement in measurements {
                batch.add(measurement);
            }
        }
    }

    /// Connects, unless the client is already connected.
    pub fn connect(&mut self, call: u32, now: Moment) {
        self.start(call, Command::Connect, now);
    }

    /// Looks up a lock's holders and its number of waiters. The call ends with [`Event::Told`].
    pub fn inspect(&mut self, call: u32, name: &str, now: Moment) {
        self.start_on(name, call, Command::Inspect(name), now);
    }

    /// Lists the first `limit` locks in use whose names match a pattern with `*` and `?`. The call
    /// ends with [`Event::Listed`], and [`give_up`](Self::give_up) cancels it.
    pub fn list(&mut self, call: u32, pattern: &str, limit: usize, now: Moment) {
        self.start(call, Command::List(Selection::Pattern(pattern.into()), limit), now);
    }

    /// Waits until the id of a lock's first holder differs from `known`, which is empty for a free
    /// lock. Without `known`, any state counts. The call ends with [`Event::Told`], or with
    /// [`Event::Failed`] after an error that is not retryable.
    pub fn watch(&mut self, call: u32, name: &str, known: Option<&str>, now: Moment) {
        self.start_on(name, call, Command::Watch { name, known }, now);
    }

    /// Ends the current holder's lease, and grants the lock to the next waiter.
    pub fn force_release(&mut self, call: u32, name: &str, now: Moment) {
        self.start_on(name, call, Command::ForceRelease(name), now);
    }

    /// Acts on a lock if this token holds it: [`Event::Done`] or [`Event::Failed`]. While the
    /// server is unreachable, the request is retried for `outage`, by default the response timeout.
    pub fn token_action(
        &mut self,
        call: u32,
        (name, token): (&str, &[u8]),
        action: Result<TokenAction>,
        outage: Option<Duration>,
        now: Moment,
    ) {
        match action {
            Ok(action) => {
                let request = TokenRequest { name, token, action, outage, min_replicas: 0 };
                self.start_on(name, call, Command::ByToken(request), now);
            }
            Err(error) => self.events.push_back(Event::Failed { call, error: error.at(name) }),
        }
    }

    /// As [`token_action`](Self::token_action) for several locks, each with its name and token:
    /// [`Event::HeldLocks`] or [`Event::Failed`]. A new expiry is given to all locks or to none.
    pub fn token_set_action(
        &mut self,
        call: u32,
        locks: &[(&str, &[u8])],
        action: Result<TokenAction>,
        outage: Option<Duration>,
        now: Moment,
    ) {
        match action {
            Ok(action) => {
                self.start(call, Command::ByTokens(TokenSetRequest { locks, action, outage }), now);
            }
            Err(error) => self.events.push_back(Event::Failed { call, error }),
        }
    }

    /// Starts a call. A refusal becomes its event.
    fn start(&mut self, call: u32, command: Command<'_>, now: Moment) {
        if let Err(error) = self.try_start(call, command, now) {
            self.events.push_back(Event::Failed { call, error });
        }
    }

    /// As [`start`](Self::start), for a call on the lock of this name.
    fn start_on(&mut self, name: &str, call: u32, command: Command<'_>, now: Moment) {
        if let Err(error) = self.try_start(call, command, now) {
            self.events.push_back(Event::Failed { call, error: error.at(name) });
        }
    }

    fn try_start(&mut self, call: u32, command: Command<'_>, now: Moment) -> Result<()> {
        let route = self.begin_call(CallId(call));
        self.with_client(now, |client| client.start(CallId(call), command, route, now))
    }

    /// Acquires a lock. `wait` is the timeout: `None` is no limit, and zero makes one attempt. The
    /// call ends with [`Event::Acquired`] or [`Event::Failed`].
    pub fn acquire(&mut self, call: u32, lock: &Arc<Lock>, wait: Option<Duration>, now: Moment) {
        let params = AcquireParams::new(wait_limit(wait), false, now);
        self.start(call, Command::Acquire(lock, params), now);
    }

    /// Acquires a lock if it is free. `within` shortens the response timeout. The call ends with
    /// [`Event::Acquired`], [`Event::Busy`] or [`Event::Failed`].
    pub fn try_acquire(
        &mut self,
        call: u32,
        lock: &Arc<Lock>,
        within: Option<Duration>,
        now: Moment,
    ) {
        let params = AcquireParams::new(within.map_or(ONCE, WaitLimit::Once), true, now);
        self.start(call, Command::Acquire(lock, params), now);
    }

    /// Takes a lingering lock that no call is using, without a request. Returns the lease's id.
    pub fn take_lingering(&mut self, lock: &Arc<Lock>, now: Moment) -> Option<u32> {
        self.with_client(now, |client| client.take_lingering(lock, true, now)).map(|lease| lease.0)
    }

    /// Cancels a watch or an acquire call, and releases any lock that it gets. No event follows.
    pub fn give_up(&mut self, call: u32, now: Moment) {
        let (call, route) = (CallId(call), self.leaving_route());
        self.end_call(call);
        self.with_client(now, |client| client.cancel(call, route, now));
    }

    /// Rejects new calls, ends every wait with `Closed`, and lets leases continue for `grace`. Then
    /// it releases the remaining leases and closes the connections, within 1 s of the last
    /// confirmed release. A further call can shorten the grace period.
    pub fn close(&mut self, call: u32, grace: Duration, now: Moment) {
        self.start(call, Command::Close(grace), now);
    }

    /// As [`close`](Self::close), for the program's exit. Leases that are held stay held, as the
    /// program may still write under them. The call ends with the releases that have begun.
    pub fn close_at_exit(&mut self, call: u32, now: Moment) {
        self.start(call, Command::CloseAtExit, now);
    }

    /// Reports that a connection is open, including its TLS handshake if it has one.
    pub fn connected(&mut self, connection: u32, now: Moment) {
        let connection = ConnectionId(connection);
        if let Some(Opening::Dialing(dial)) = self.take_opening(connection)
            && !dial.tls
            && self.tls().is_some()
        {
            self.opening.push((connection, Opening::Plain(dial.name)));
        }
        self.handle(Input::Connected { connection, endpoints: None }, now);
    }

    /// Reports that the handshake of [`Event::StartTls`] is complete.
    pub fn tls_started(&mut self, connection: u32, handshake: Handshake, now: Moment) {
        let connection = ConnectionId(connection);
        self.opening.retain(|(opening, _)| *opening != connection);
        self.handle(Input::TlsStarted(connection, handshake), now);
    }

    /// Passes bytes that were received on a connection.
    pub fn received(&mut self, connection: u32, bytes: &[u8], now: Moment) {
        self.handle(Input::Received(ConnectionId(connection), bytes), now);
    }

    /// Reports that a connection has ended or could not be opened. `cause` is 0, or a TLS failure
    /// code.
    pub fn broken(&mut self, connection: u32, cause: u32, why: &str, now: Moment) {
        let connection = ConnectionId(connection);
        let opening = self.forget_connection(connection);
        let failure = host::failure(self.tls(), opening.as_ref(), cause, why);
        self.handle(Input::Broken(connection, failure), now);
    }

    fn handle(&mut self, input: Input<'_>, now: Moment) {
        #[cfg(feature = "model")]
        let Some(input) = self.handle_on_lane(input, now) else { return };
        self.with_client(now, |client| client.handle(input, now));
    }

    /// Drops a connection's unsent bytes. Returns its state if it was still being opened.
    fn forget_connection(&mut self, connection: ConnectionId) -> Option<Opening> {
        self.output.retain(|(target, _)| *target != connection.0);
        self.take_opening(connection)
    }

    fn take_opening(&mut self, connection: ConnectionId) -> Option<Opening> {
        let at = self.opening.iter().position(|(opening, _)| *opening == connection)?;
        Some(self.opening.remove(at).1)
    }

    /// Handles the timeout that [`wake_at`](Self::wake_at) gave. An early call is harmless.
    pub fn wake(&mut self, now: Moment) {
        if now < self.catch_up.until {
            self.catch_up.has_deferred = true;
            return;
        }
        self.catch_up = CatchUp::NONE;
        self.open_delayed(now);
        #[cfg(feature = "model")]
        self.check_borrowed_lanes(now);
        self.with_client(now, |client| client.handle_timeout(now));
    }

    /// When to call [`wake`](Self::wake); [`Moment::NEVER`] if there is nothing to wait for.
    pub fn wake_at(&self) -> Moment {
        self.due_at().max(self.catch_up.until)
    }

    /// When the next timeout is due.
    fn due_at(&self) -> Moment {
        if self.woken.0.load(Relaxed) || self.inner.needs_poll() {
            return Moment::PAST;
        }
        let due = self.inner.poll_timeout().min(self.logins.next_deadline());
        #[cfg(feature = "model")]
        let due = due.min(self.borrowed_lanes_timeout());
        due
    }

    /// Takes the next event for the host.
    pub fn next_event(&mut self) -> Option<Event> {
        self.take_outputs();
        let event = self.events.pop_front();
        if let Some(Event::Close(connection) | Event::Reset(connection)) = event {
            self.forget_connection(ConnectionId(connection));
        }
        event
    }

    /// For an [`Event::Connect`], how many of the name's addresses the host moves from the front to
    /// the end, as they have just answered in another protocol.
    pub fn addresses_to_skip(&self, connection: u32) -> usize {
        match self.opening.iter().find(|(opening, _)| opening.0 == connection) {
            Some((_, Opening::Dialing(dial))) => dial.skip,
            _ => 0,
        }
    }

    /// The pending bytes of each connection that has any. Call [`written`](Self::written) after
    /// writing.
    pub fn to_write(&self) -> impl Iterator<Item = (u32, &[u8])> {
        self.output.iter().map(|(connection, bytes)| (*connection, &**bytes))
    }

    /// Takes all pending bytes, in place of [`to_write`](Self::to_write) and
    /// [`written`](Self::written).
    pub fn take_writes(&mut self) -> impl Iterator<Item = (u32, Vec<u8>)> {
        if !self.output.is_empty() {
            self.inner.note_write(*self.output_since);
        }
        self.output.drain(..)
    }

    /// Reports that the host has taken the first `count` pending bytes of a connection.
    pub fn written(&mut self, connection: u32, count: usize) {
        if let Some((_, bytes)) = self.output.iter_mut().find(|(target, _)| *target == connection) {
            bytes.drain(..count.min(bytes.len()));
        }
        self.output.retain(|(_, bytes)| !bytes.is_empty());
    }

    /// Calls the client, and then runs it until it has nothing left to do.
    fn with_client<T>(&mut self, now: Moment, change: impl FnOnce(&mut client::Client) -> T) -> T {
        self.now = now;
        let result = change(&mut self.inner);
        loop {
            while let Some(event) = self.inner.poll_protocol(now) {
                self.handle_connection_event(event);
            }
            self.take_outputs();
            self.transmit();
            if !self.inner.needs_poll() {
                break;
            }
        }
        self.woken.0.store(false, Relaxed);
        result
    }

    /// Takes the bytes that the client has to send.
    fn transmit(&mut self) {
        #[cfg(feature = "model")]
        if !self.serve_lanes() {
            return;
        }
        let mut bytes = Vec::new();
        while let Some(connection) = self.inner.poll_transmit(&mut bytes) {
            self.buffer(connection, &mut bytes);
        }
    }

    fn buffer(&mut self, ConnectionId(connection): ConnectionId, bytes: &mut Vec<u8>) {
        if self.output.is_empty() {
            *self.output_since = self.now;
        }
        match self.output.iter_mut().find(|(target, _)| *target == connection) {
            Some((_, unsent)) => unsent.append(bytes),
            None => self.output.push((connection, std::mem::take(bytes))),
        }
    }

    fn handle_connection_event(&mut self, event: ConnectionEvent) {
        match event {
            ConnectionEvent::Connect(connection, dial) => self.open(connection, dial),
            ConnectionEvent::StartTls(connection, host) => {
                self.logins.reload_certificate();
                let name = match self.take_opening(connection) {
                    Some(Opening::Plain(name)) => name,
                    _ => host.clone(),
                };
                self.opening.push((connection, Opening::StartingTls { name, host: host.clone() }));
                self.events.push_back(Event::StartTls { connection: connection.0, host });
            }
            // Hosts can't identify the user at the other end of a socket.
            ConnectionEvent::IdentifyPeer(connection) => {
                self.inner.handle(Input::PeerUser(connection, None), self.now);
            }
            ConnectionEvent::Close(connection) if self.logins.forget(connection) => {}
            // Hosts reset a socket only as they close it.
            ConnectionEvent::ResetOnClose(_) => {}
            ConnectionEvent::Reset(connection) => self.events.push_back(Event::Reset(connection.0)),
            ConnectionEvent::Close(connection) => self.events.push_back(Event::Close(connection.0)),
        }
    }

    /// Turns the client's outputs into events.
    fn take_outputs(&mut self) {
        while let Some(output) = self.inner.poll_output() {
            match output {
                Output::Ended(call, outcome) => {
                    self.end_call(call);
                    let call = call.0;
                    let event = outcome.and_then(|outcome| self.event_of(call, outcome));
                    self.events
                        .push_back(event.unwrap_or_else(|error| Event::Failed { call, error }));
                }
                Output::LeaseEnded(lease, Some(reason)) => {
                    self.events.push_back(Event::Lost { lease: lease.0, reason });
                }
                Output::MemberLost(set, index, reason) => {
                    self.events.push_back(Event::MemberLost { set: set.0, index, reason });
                }
                Output::Log(record) => record.log(),
                #[cfg(feature = "model")]
                Output::Lane(connection, output) => self.handle_lane_output(connection, output),
                #[cfg(feature = "model")]
                Output::Continues(call) => self.end_call(call),
                // The other outputs are for threads, and for the file store.
                _ => {}
            }
        }
    }

    fn event_of(&self, call: u32, outcome: Outcome) -> Result<Event> {
        Ok(match outcome {
            Outcome::Lease(lease) => {
                let grant = self.inner.lease_info(lease).ok_or_else(Error::closed)?.grant;
                Event::Acquired { call, lease: lease.0, fence: grant.fence, slot: grant.slot }
            }
            Outcome::Busy => Event::Busy { call },
            Outcome::Held(Some(valid)) => Event::Done { call, found: true, valid },
            Outcome::Done | Outcome::Held(None) | Outcome::Response(_) => {
                Event::Done { call, found: false, valid: Duration::ZERO }
            }
            Outcome::HeldLocks(held) => Event::HeldLocks { call, held },
            Outcome::Inspection(inspection) => Event::Told { call, inspection },
            Outcome::Inspections(locks) => Event::Listed { call, locks },
        })
    }
}

/// Only the callers in the simulator and the model checker have lanes.
#[cfg(not(feature = "model"))]
#[expect(clippy::unused_self, reason = "the feature `model` needs it")]
impl Client {
    fn begin_call(&self, _: CallId) -> client::Route {
        client::Route::Background
    }

    fn leaving_route(&self) -> client::Route {
        client::Route::Background
    }

    fn end_call(&self, _: CallId) {}
}

/// The error of a call on a closed client.
pub fn closed() -> Error {
    Error::closed()
}
