//! The client without I/O. The host feeds it with calls, received bytes and the time. The client
//! returns bytes to write, the outcomes of calls, and its next timeout.
//!
//! The *host* owns the sockets, and makes no decisions about locks. It gives each call an id, and
//! gets an [`Event`] when the call ends. After every method that takes a call's id, it drains the
//! [events](Client::next_event) and the [bytes to write](Client::to_write), and updates its
//! [timer](Client::wake_at).
//!
//! The decisions are made by the same `Machine` as in the native client. This module connects it to
//! a protocol.

mod blocked;
mod group;
mod host;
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
pub use self::leases::released;
pub use self::locks::Lock;
#[cfg(feature = "model")]
pub use self::observed::Held;
pub use crate::base::clock::Moment;
pub use crate::base::json;
pub use crate::base::measurement::{Batch, instruments_as_json, series_as_json};
pub use crate::base::options::LockSettings;
pub use crate::base::platform::{FileInfo, Platform};
pub use crate::base::tls::policy::HostTls;
pub use crate::decisions::group::Step;
pub use crate::protocol::{Address, Handshake, Holder, Inspection};

use self::blocked::{CatchUp, Retries};
use self::host::{Opening, Woken};
use self::logins::Logins;
use crate::base::error::{Error, LossReason, Result};
use crate::base::expiry::{ExpirySupport, TokenAction};
use crate::base::label::default_label;
use crate::base::numbered::Numbered;
use crate::base::options::{ClientOptions, check_name};
use crate::base::token::client_id_from;
use crate::base::url;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::{
    self, AcquireParams, Action, Machine, ONCE, ReplyTo, Request, RequestTimer, Response,
    TokenRequest, Tokens, release_outcome, why,
};
use crate::protocol::factory::{AnyProtocol, Factory};
use crate::protocol::times::TIMED;
use crate::protocol::{self, Input, Protocol, Released, RequestId};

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
    /// A held lease was lost.
    Lost {
        /// The lease's id.
        lease: u32,
        /// Why the lease was lost.
        reason: LossReason,
    },
}

/// The sender of a request, which handles its response.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
enum Requester {
    /// The machine. The second field is set if the request is measured.
    Machine(ReplyTo, Option<RequestTimer>),
    /// A `connect` call.
    Connect { call: u32, retries: Retries },
    /// An `inspect` call.
    Inspect { call: u32, name: String, retries: Retries },
    /// A `force_release` call.
    ForceRelease { call: u32, name: String },
}

/// The settings of a client, which never change.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Settings {
    /// The URL without its password.
    server: String,
    prefix: String,
    min_replicas: u32,
    is_in_process: bool,
    connect_timeout: Duration,
    response_timeout: Duration,
}

/// A client of one backend, driven by its host.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub struct Client {
    settings: Arc<Settings>,
    /// The time that the host last reported.
    now: Moment,
    machine: Machine,
    protocol: AnyProtocol,
    logins: Logins,
    woken: Arc<Woken>,
    catch_up: CatchUp,
    /// Requests to send again, with their timeouts. They wait until the protocol has no more events,
    /// as the failure of the old connection may be among them, and would fail them, too.
    due_retries: Vec<(Requester, Request, Duration)>,
    /// The receiver of each response.
    pending: Numbered<RequestId, Requester>,
    last_request: RequestId,
    /// The connections that the host is opening.
    opening: Vec<(u32, Opening)>,
    /// The bytes that the host has not taken yet, by connection.
    output: Vec<(u32, Vec<u8>)>,
    events: VecDeque<Event>,
    /// Whether requests are buffered instead of written; see [`set_corked`](Self::set_corked).
    #[cfg(feature = "model")]
    is_corked: bool,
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
        let id = TIMED.to_owned() + &client_id_from((host.random)());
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
        options.check()?;
        let parsed = url::parse(url)?;
        options.prefix = parsed.prefix_with(options.prefix)?;
        let (min_replicas, resources) = (parsed.min_replicas(), host.resources());
        let factory = Factory::new(parsed, &options, &resources)?;
        let (woken, options) = (Arc::new(Woken::default()), options.with_credential_cache());
        let protocol = factory.protocol(&options, id, woken.clone().into(), &resources);
        let settings = Settings {
            server: factory.to_string(),
            prefix: options.prefix.clone().unwrap_or_default(),
            min_replicas,
            is_in_process: factory.is_in_process(),
            connect_timeout: options.connect_timeout,
            response_timeout: options.response_timeout,
        };
        let backend = protocol.capabilities();
        let mut machine =
            Machine::new(options.response_timeout, backend.lingers, backend.expiries, tokens, now);
        machine.set_backend(backend.name);
        machine.set_prefix(&settings.prefix);
        machine.set_url(&settings.server);
        machine.set_default_label(default_label(&host.platform));
        Ok(Self {
            settings: Arc::new(settings),
            now,
            machine,
            protocol,
            logins: Logins::new(factory, host.platform, options.credential_cache)?,
            woken,
            catch_up: CatchUp::NONE,
            due_retries: Vec::new(),
            pending: Numbered::default(),
            last_request: 0,
            opening: Vec::new(),
            output: Vec::new(),
            events: VecDeque::new(),
            #[cfg(feature = "model")]
            is_corked: false,
        })
    }

    /// The server, without password, for people to read.
    pub fn server(&self) -> String {
        self.settings.server.clone()
    }

    /// The prefix of every lock's name.
    pub fn prefix(&self) -> &str {
        &self.settings.prefix
    }

    /// Whether the locks are in this process's memory, so that other clients can change
    /// [`wake_at`](Self::wake_at).
    pub fn is_in_process(&self) -> bool {
        self.settings.is_in_process
    }

    /// How the backend keeps a lock with a fixed expiry.
    pub fn expiry_support(&self) -> ExpirySupport {
        self.protocol.capabilities().expiries
    }

    /// The TLS settings for connections; `None` without TLS.
    pub fn tls(&self) -> Option<&HostTls> {
        self.logins.tls.as_ref()
    }

    /// Turns measuring on or off. Leases and waits that were counted always report their end.
    pub fn set_measuring(&mut self, is_on: bool) {
        self.machine.set_measuring(is_on);
    }

    /// Moves the measurements into a batch. Call this after each turn, as only the batch is
    /// bounded.
    pub fn report(&mut self, batch: &mut Batch) {
        if self.machine.has_measurements() {
            let mut measurements = self.machine.take_measurements();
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
        self.now = now;
        let requester = Requester::Connect { call, retries: Retries::default() };
        self.send_request(requester, Request::Connect, self.settings.connect_timeout);
        #[cfg(feature = "model")]
        self.open_lanes(now);
        self.drive();
    }

    /// Looks up a lock's holders and its number of waiters. The call ends with [`Event::Told`].
    pub fn inspect(&mut self, call: u32, name: &str, now: Moment) {
        let request = Request::Inspect { name: name.into() };
        let requester =
            Requester::Inspect { call, name: name.to_owned(), retries: Retries::default() };
        self.send_lock_request(requester, request, call, name, now);
    }

    /// Waits until the id of a lock's first holder differs from `known`, which is empty for a free
    /// lock. Without `known`, any state counts. The call ends with [`Event::Told`], or with
    /// [`Event::Failed`] after an error that is not retryable.
    pub fn watch(&mut self, call: u32, name: &str, known: Option<&str>, now: Moment) {
        match check_name(&self.settings.prefix, name) {
            Ok(()) => self.with_machine(now, |machine| machine.watch(call, name, known, now)),
            Err(error) => self.events.push_back(Event::Failed { call, error: error.at(name) }),
        }
    }

    /// Ends the current holder's lease, and grants the lock to the next waiter.
    pub fn force_release(&mut self, call: u32, name: &str, now: Moment) {
        let request = Request::ForceRelease { name: name.into() };
        self.send_lock_request(
            Requester::ForceRelease { call, name: name.to_owned() },
            request,
            call,
            name,
            now,
        );
    }

    /// Renews the abandoned lease with this owner token for `ttl`, or releases it if `ttl` is
    /// `None`.
    pub fn by_token(
        &mut self,
        call: u32,
        name: &str,
        token: &str,
        ttl: Option<Duration>,
        now: Moment,
    ) {
        match TokenRequest::for_lease(name, token, ttl) {
            Ok(request) => self.act_on_token(call, request, now),
            Err(error) => self.events.push_back(Event::Failed { call, error }),
        }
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
                self.act_on_token(call, request, now);
            }
            Err(error) => self.events.push_back(Event::Failed { call, error: error.at(name) }),
        }
    }

    fn act_on_token(&mut self, call: u32, request: TokenRequest<'_>, now: Moment) {
        let request = TokenRequest { min_replicas: self.settings.min_replicas, ..request };
        let begun = check_name(&self.settings.prefix, request.name).and_then(|()| {
            self.with_machine(now, |machine| machine.act_on_token(call, request, now))
        });
        if let Err(error) = begun {
            self.events.push_back(Event::Failed { call, error: error.at(request.name) });
        }
    }

    fn send_lock_request(
        &mut self,
        requester: Requester,
        request: Request,
        call: u32,
        name: &str,
        now: Moment,
    ) {
        self.now = now;
        match check_name(&self.settings.prefix, name).and_then(|()| self.machine.check_open()) {
            Ok(()) => self.send_request(requester, request, self.settings.response_timeout),
            Err(error) => self.events.push_back(Event::Failed { call, error: error.at(name) }),
        }
        self.drive();
    }

    /// Sends a request that bypasses the machine. `within` is its response timeout.
    fn send_request(&mut self, requester: Requester, request: Request, within: Duration) {
        // The machine's requests have the even ids.
        self.submit((self.last_request + 1) | 1, requester, request, self.now + within);
    }

    fn submit(&mut self, id: RequestId, requester: Requester, request: Request, deadline: Moment) {
        self.last_request = self.last_request.max(id);
        self.pending.insert(id, requester);
        self.protocol.submit(id, request, deadline, self.now);
    }

    /// Acquires a lock. `wait` is the timeout: `None` is no limit, and zero makes one attempt. The
    /// call ends with [`Event::Acquired`] or [`Event::Failed`].
    pub fn acquire(&mut self, call: u32, lock: &Arc<Lock>, wait: Option<Duration>, now: Moment) {
        let params = AcquireParams::new(wait_limit(wait), false, now);
        #[cfg(feature = "model")]
        let params = self.with_grant_channel(&lock.name, params);
        self.with_machine(now, |machine| machine.acquire(call, lock, params, now));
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
        #[cfg(feature = "model")]
        let params = self.with_grant_channel(&lock.name, params);
        self.with_machine(now, |machine| machine.acquire(call, lock, params, now));
    }

    /// Takes a lingering lock that no call is using, without a request. Returns the lease's id.
    pub fn take_lingering(&mut self, lock: &Arc<Lock>, now: Moment) -> Option<u32> {
        self.with_machine(now, |machine| machine.take_lingering(lock, now))
    }

    /// Cancels a watch or an acquire call, and releases any lock that it gets. No event follows.
    pub fn give_up(&mut self, call: u32, now: Moment) {
        self.with_machine(now, |machine| machine.give_up(call, now));
    }

    /// Rejects new calls, ends every wait with `Closed`, and lets leases continue for `grace`. Then
    /// it releases the remaining leases and closes the connections, within 1 s. A further call can
    /// shorten the grace period.
    pub fn close(&mut self, call: u32, grace: Duration, now: Moment) {
        self.protocol.handle(Input::Closing, now);
        self.with_machine(now, |machine| machine.close(call, grace, now));
    }

    /// Reports that a connection is open, including its TLS handshake if it has one.
    pub fn connected(&mut self, connection: u32, now: Moment) {
        if let Some(Opening::Dialing(dial)) = self.take_opening(connection)
            && !dial.tls
            && self.tls().is_some()
        {
            self.opening.push((connection, Opening::Plain(dial.name)));
        }
        self.handle(Input::Connected { connection, local: None }, now);
    }

    /// Reports that the handshake of [`Event::StartTls`] is complete.
    pub fn tls_started(&mut self, connection: u32, handshake: Handshake, now: Moment) {
        self.opening.retain(|(opening, _)| *opening != connection);
        self.handle(Input::TlsStarted(connection, handshake), now);
    }

    /// Passes bytes that were received on a connection.
    pub fn received(&mut self, connection: u32, bytes: &[u8], now: Moment) {
        self.handle(Input::Received(connection, bytes), now);
    }

    /// Reports that a connection has ended or could not be opened. `cause` is 0, or a TLS failure
    /// code.
    pub fn broken(&mut self, connection: u32, cause: u32, why: &str, now: Moment) {
        let opening = self.forget_connection(connection);
        let failure = host::failure(self.tls(), opening.as_ref(), cause, why);
        self.handle(Input::Broken(connection, failure), now);
    }

    fn handle(&mut self, input: Input<'_>, now: Moment) {
        self.now = now;
        self.protocol.handle(input, now);
        self.drive();
    }

    /// Drops a connection's unsent bytes. Returns its state if it was still being opened.
    fn forget_connection(&mut self, connection: u32) -> Option<Opening> {
        self.output.retain(|(of, _)| *of != connection);
        self.take_opening(connection)
    }

    fn take_opening(&mut self, connection: u32) -> Option<Opening> {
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
        self.protocol.handle(Input::Timeout, now);
        self.with_machine(now, |machine| machine.handle_timeout(now));
    }

    /// When to call [`wake`](Self::wake); [`Moment::NEVER`] if there is nothing to wait for.
    pub fn wake_at(&self) -> Moment {
        self.due_at().max(self.catch_up.until)
    }

    /// When the next timeout is due.
    fn due_at(&self) -> Moment {
        if self.woken.0.load(Relaxed) {
            return Moment::PAST;
        }
        self.protocol
            .poll_timeout()
            .min(self.machine.poll_timeout())
            .min(self.logins.next_deadline())
    }

    /// Takes the next event for the host.
    pub fn next_event(&mut self) -> Option<Event> {
        let event = self.events.pop_front();
        if let Some(Event::Close(connection)) = event {
            self.forget_connection(connection);
        }
        event.or_else(|| {
            loop {
                if let Some(event) = Event::from_machine(self.machine.poll_event()?) {
                    return Some(event);
                }
            }
        })
    }

    /// The pending bytes of each connection that has any. Call [`written`](Self::written) after
    /// writing.
    pub fn to_write(&self) -> impl Iterator<Item = (u32, &[u8])> {
        self.output.iter().map(|(connection, bytes)| (*connection, &**bytes))
    }

    /// Takes all pending bytes, in place of [`to_write`](Self::to_write) and
    /// [`written`](Self::written).
    pub fn take_writes(&mut self) -> impl Iterator<Item = (u32, Vec<u8>)> {
        self.output.drain(..)
    }

    /// Reports that the host has taken the first `count` pending bytes of a connection.
    pub fn written(&mut self, connection: u32, count: usize) {
        if let Some((_, bytes)) = self.output.iter_mut().find(|(of, _)| *of == connection) {
            bytes.drain(..count.min(bytes.len()));
        }
        self.output.retain(|(_, bytes)| !bytes.is_empty());
    }

    /// Calls the machine, and then processes its output.
    fn with_machine<T>(&mut self, now: Moment, change: impl FnOnce(&mut Machine) -> T) -> T {
        self.now = now;
        let result = change(&mut self.machine);
        self.drive();
        result
    }

    /// Passes actions and events between the machine and the protocol until neither has any left.
    fn drive(&mut self) {
        loop {
            self.machine.run_due(!self.pending.is_empty());
            if let Some(action) = self.machine.poll_action() {
                self.handle_action(action);
            } else if let Some(event) = self.protocol.poll_event(self.now) {
                self.handle_protocol_event(event);
            } else if let Some((requester, request, timeout)) = self.due_retries.pop() {
                self.send_request(requester, request, timeout);
            } else if !self.take_output() {
                break;
            }
        }
        self.woken.0.store(false, Relaxed);
        while let Some(log_record) = self.machine.poll_log_record() {
            log_record.log();
        }
    }

    /// Takes the next bytes that the protocol has to send; returns whether there were any.
    fn take_output(&mut self) -> bool {
        #[cfg(feature = "model")]
        if self.is_corked {
            return false;
        }
        let mut bytes = Vec::new();
        let Some(connection) = self.protocol.poll_transmit(&mut bytes) else { return false };
        match self.output.iter_mut().find(|(of, _)| *of == connection) {
            Some((_, unsent)) => unsent.append(&mut bytes),
            None => self.output.push((connection, bytes)),
        }
        true
    }

    fn handle_action(&mut self, action: Action) {
        match action {
            Action::Request { request_id, reply_to, request, deadline } => {
                #[cfg(feature = "model")]
                self.note_caller_request(&reply_to);
                let measured = self.machine.request_begun(&reply_to, &request);
                self.submit(request_id, Requester::Machine(reply_to, measured), request, deadline);
            }
            Action::Cancel { request_id, reply_to } => {
                if let Some(requester) = self.pending.get_mut(&request_id) {
                    *requester = Requester::Machine(reply_to, None);
                    self.protocol.cancel(request_id, self.now);
                }
            }
            Action::Shutdown { until } => self.protocol.handle(Input::Shutdown { until }, self.now),
        }
    }

    fn handle_protocol_event(&mut self, event: protocol::Event) {
        let (protocol, now) = (&self.protocol, self.now);
        let servers = |lock: &str| protocol.status(lock);
        match event {
            protocol::Event::Connect(connection, dial) => self.open(connection, dial),
            protocol::Event::StartTls(connection, host) => {
                self.logins.reload_certificate();
                let name = match self.take_opening(connection) {
                    Some(Opening::Plain(name)) => name,
                    _ => host.clone(),
                };
                self.opening.push((connection, Opening::StartingTls { name, host: host.clone() }));
                self.events.push_back(Event::StartTls { connection, host });
            }
            // Hosts can't identify the user at the other end of a socket.
            protocol::Event::IdentifyPeer(connection) => {
                self.protocol.handle(Input::PeerUser(connection, None), now);
            }
            protocol::Event::Close(connection) if self.logins.forget(connection) => {}
            protocol::Event::Close(connection) => self.events.push_back(Event::Close(connection)),
            protocol::Event::Signal(signal) => self.machine.handle_signal(signal, &servers, now),
            protocol::Event::Response { id, response, is_last } => {
                let requester =
                    if is_last { self.pending.remove(&id) } else { self.pending.get(&id).cloned() };
                match requester {
                    Some(Requester::Machine(reply_to, timed)) => {
                        if let Some(timed) = timed {
                            self.machine.request_ended(timed, &response, now);
                        }
                        let response = match (&reply_to, response) {
                            // The cancel came too late. An error makes the machine withdraw the
                            // claim.
                            (ReplyTo::Cancel { .. }, Ok(Response::Attempt(_))) => {
                                Err(Error::closed())
                            }
                            (_, response) => response,
                        };
                        self.machine.handle_response(reply_to, response, &servers, now);
                    }
                    Some(requester) if !self.retry(&requester, &response) => {
                        self.handle_response(requester, response);
                    }
                    _ => {}
                }
            }
            protocol::Event::Closed => self.machine.handle_shutdown(),
            protocol::Event::EndLanes(..) => {}
        }
    }

    /// Handles the response to a request that bypassed the machine.
    fn handle_response(&mut self, requester: Requester, response: Result<Response>) {
        if let Requester::Inspect { name, .. } | Requester::ForceRelease { name, .. } = &requester {
            let servers = |lock: &str| self.protocol.status(lock);
            self.machine.note_host_response(name, &response, &servers, self.now);
        }
        let event = match requester {
            Requester::Machine(..) => return,
            Requester::Connect { call, .. } => match response {
                Ok(_) => Event::done(call, None),
                Err(error) => Event::Failed { call, error },
            },
            Requester::Inspect { call, name, .. } => match response {
                Ok(Response::Inspection(seen)) => Event::Told { call, inspection: Box::new(seen) },
                response => Event::Failed { call, error: why(response).at(&name) },
            },
            Requester::ForceRelease { call, name } => match release_outcome(response) {
                Ok(Released::NotHeld) => Event::done(call, None),
                Ok(_) => Event::done(call, Some(Duration::ZERO)),
                Err(error) => Event::Failed { call, error: error.at(&name) },
            },
        };
        self.events.push_back(event);
    }
}

impl Event {
    fn done(call: u32, held: Option<Duration>) -> Self {
        Self::Done { call, found: held.is_some(), valid: held.unwrap_or_default() }
    }

    fn from_machine(event: machine::Event) -> Option<Self> {
        Some(match event {
            machine::Event::Acquired { call, lease, grant } => {
                Self::Acquired { call, lease, fence: grant.fence, slot: grant.slot }
            }
            machine::Event::Done { call } => Self::done(call, None),
            machine::Event::Held { call, valid } => Self::done(call, valid),
            machine::Event::Changed { call, inspection } => Self::Told { call, inspection },
            machine::Event::Busy { call } => Self::Busy { call },
            machine::Event::Failed { call, error } => Self::Failed { call, error },
            machine::Event::Lost { lease, reason } => Self::Lost { lease, reason },
            // This client has no sleeping threads to wake.
            machine::Event::Soon { .. } => return None,
        })
    }
}

/// Converts a timeout: `None` is no limit, and zero makes one attempt.
fn wait_limit(wait: Option<Duration>) -> WaitLimit {
    match wait {
        None => WaitLimit::Forever,
        Some(Duration::ZERO) => ONCE,
        Some(time) => WaitLimit::For(time),
    }
}

/// The error of a call on a closed client.
pub fn closed() -> Error {
    Error::closed()
}
