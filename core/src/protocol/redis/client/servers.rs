//! The shared connections to the servers: connects, logs in, dispatches replies, and detects dead
//! connections. The driver has the sockets.

mod disconnect;
mod identity;
mod idle;
mod lanes;
mod name_proof;
mod pacing;
mod proxy;
mod retiring;
mod slot_watch;
mod spare;

use std::collections::VecDeque;
use std::sync::Arc;

pub(super) use self::identity::{is_same_server, moved};
pub(super) use self::name_proof::NameProof;
use self::pacing::Pacing;
pub(super) use self::proxy::HelloHangUp;
use self::retiring::Retired;
pub(super) use self::spare::Spare;
use super::config::Config;
use super::opening::Opening;
use super::pause::{Pause, PauseStep};
use super::replicating::{Replicating, Step};
use super::safety::SafetyCheck;
use super::slot_map::Tags;
use super::sweep::Sweeps;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::ids::{ConnectionId, ServerId};
use crate::base::numbered::Numbered;
use crate::base::recovery_pause::RecoveryPause;
use crate::base::unhashed::Unhashed;
use crate::base::url::Host;
use crate::protocol::lane::{Closing, Connected, LaneEnd, LaneGroup};
use crate::protocol::redis::call::Call;
use crate::protocol::redis::command::Command;
use crate::protocol::redis::connection::{
    ConnectionState, Event, RequestId, Times, Undo, UnusableReason, UnusedPassword, broken,
    timed_out, unexpected_reply,
};
use crate::protocol::redis::protocol::{CommandBuilder, PushMode};
use crate::protocol::redis::resp::Reply;
use crate::protocol::redis::slots::slot_channel;
use crate::protocol::redis::watermark::WatermarkScope;
use crate::protocol::restore_log::RestoreLog;
use crate::protocol::{Address, Dial, Endpoints, Failure, Replicated, Restorables};

/// An event about a server, or about a request to it.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) enum ServerEvent {
    /// Open a connection.
    Connect(ConnectionId, Dial),
    Close(ConnectionId),
    Reset(ConnectionId),
    ResetOnClose(ConnectionId),
    EndLanes(LaneGroup, LaneEnd),
    /// The server is ready for requests. `is_reconnect` is true after a reconnect: the server may
    /// have lost its data, or been replaced.
    Opened {
        server: ServerId,
        is_reconnect: bool,
    },
    /// A server that was full has accepted the subscription.
    Resubscribed,
    /// The sets that have waited for the proof of `name_proof.rs` can be sent.
    NameProofEnded,
    /// Open the server again, after looking up its address.
    Reopen {
        server: ServerId,
    },
    /// The server could not be opened.
    Failed {
        server: ServerId,
        error: Error,
    },
    /// The shared connection was lost. If it has ended, its requests have failed before this event.
    Lost {
        server: ServerId,
    },
    /// A connection that [`Servers::keep_for_once_only`] has kept awaits no further reply.
    KeptConnectionEnded {
        server: ServerId,
    },
    /// A renewal has waited behind a late burst. Sending it again takes it to the spare connection.
    ResendOnSpare {
        request: u64,
    },
    /// The reply to a request.
    Reply {
        request: u64,
        connection: ConnectionId,
        reply: Result<Reply>,
    },
    /// The result of waiting for replicas, for each lease.
    Replicated {
        request: u64,
        each: Result<Vec<Result<Replicated>>>,
    },
    /// A request to wait for replicas had not been sent when the shared connection was lost.
    Unsent {
        request: u64,
    },
    /// The server's leases need a renewal, as it was flushed or has begun to evict keys.
    Suspect {
        server: ServerId,
    },
    /// A server that had refused the pause's memo was asked again.
    PauseKnown {
        server: ServerId,
        result: Result<()>,
    },
    /// One of the server's slots has moved to another node.
    SlotMoved {
        server: ServerId,
    },
    /// A message has arrived on a subscribed channel.
    Message {
        server: ServerId,
        payload: Vec<u8>,
    },
}

/// Two hash tags whose slots are so far apart that no even split puts both on one server.
const TEST_TAGS: [&str; 2] = ["2", "0"];
const ANNOUNCED_ADVICE: &str = "check that the server runs; if its announced address can't be reached \
    from here (containers, NAT), or has no TLS, map it: ?announced=10.0.0.5:6379=localhost:7001";

/// The receiver of a command's reply on a shared connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Sent {
    /// The last command of the login: a `PING`, or the check of the server's identity.
    Login,
    /// Tests whether a published message reaches a subscriber.
    Publish,
    /// Tests whether the user may count subscribers.
    Count,
    /// Tests whether a message from a script reaches this client.
    ByScript,
    /// A part of the proof that all locks are on one server.
    OneServer,
    /// A part of that proof with keys like a lock's.
    NameProof,
    /// Checks whether the server may evict locks. `Regions` checks for an Active-Active database.
    Memory,
    Regions,
    /// Tests whether the server hangs up at `HELLO`.
    Probe,
    /// Tests whether further connections can recognize the server.
    Identity,
    /// Asks for a notification of each flush.
    Tracking,
    /// Asks for the recovery pause.
    Pause(PauseStep),
    /// The operation with this number.
    Request(u64),
    /// A step in the wait for replicas.
    Replicating(Step),
}

/// One Redis, as this client sees it.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Server {
    pub(super) address: Address,
    /// The server's name in errors.
    pub(super) name: String,
    pub(super) commands: CommandBuilder,
    /// How grants were reported on the last link.
    pub(super) mode: PushMode,
    /// The lanes that callers may use.
    pub(super) lanes: Option<LaneGroup>,
    /// The group before them, whose lanes may still wait for responses.
    last_lanes: Option<LaneGroup>,
    /// How many checks for idle servers have passed since its last use.
    pub(super) idle_checks: u8,
    pub(super) link: Option<Link>,
    pub(super) opening: Option<Opening>,
    pub(super) was_open: bool,
    /// Whether to use RESP2, because the URL says so or the server refuses RESP3.
    pub(super) resp2: bool,
    /// Whether a login has confirmed the server's kind, so that later ones skip that check.
    pub(super) is_known: bool,
    /// Whether the server has reported that it belongs to no cluster.
    pub(super) is_standalone: bool,
    pub(super) name_proof: NameProof,
    /// Hash tags for the message tests. Behind a proxy, their keys may be on other servers than the
    /// client's channel.
    pub(super) test_tags: Vec<String>,
    pub(super) hello_hang_up: HelloHangUp,
    /// Whether the opening that has just failed has shown how the next one may succeed.
    pub(super) should_retry_opening: bool,
    /// Whether the server has reported that it is a Sentinel.
    is_sentinel: bool,
    pub(super) safety: SafetyCheck,
    /// Whether the server has refused the last subscription because its memory was full.
    pub(super) was_full: bool,
    /// Whether the last optional commands, `CLIENT TRACKING` and `INFO`, got no reply. A proxy may
    /// hang up at them.
    pub(super) are_optionals_unanswered: bool,
    /// The time of the server's last fail-over; [`Moment::PAST`] if there was none.
    pub(super) failed_over_at: Moment,
    /// Set while a failed opening is retried: its deadline, and whether this is the second try.
    pub(super) retry: Option<(Moment, bool)>,
    /// The channels that are subscribed to notice slot moves, oldest first.
    watched: VecDeque<String>,
    pub(super) scripts: KnownScripts,
    /// The error that ended the last link.
    pub(super) why_unlinked: Option<Error>,
    pub(super) pacing: Pacing,
    pub(super) pause: Pause,
    pub(super) sweeps: Unhashed<Sweeps>,
}

/// The open shared connections to one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Link {
    pub(super) requests: ConnectionId,
    /// The separate connection for messages, which RESP2 needs.
    pub(super) messages: Option<ConnectionId>,
    /// How the client is notified of grants.
    pub(super) mode: PushMode,
    /// Whether the identity check works here, so that further connections can rely on it.
    pub(super) is_recognizable: bool,
    pub(super) spare: Spare,
}

#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Connection {
    pub(super) server: ServerId,
    /// `None` until the socket is connected.
    pub(super) state: Option<ConnectionState<Sent>>,
    /// Whether the connection is dedicated to waiting for replicas.
    pub(super) replicates: bool,
    /// Whether the connection has been replaced, and stays open only for the replies to requests
    /// that must run only once.
    is_kept: bool,
    dialed_at: Moment,
    /// The deadline for connecting and logging in.
    pub(super) deadline: Moment,
    /// The earliest time at which a request on this connection may time out.
    pub(super) next_timeout: Moment,
}

/// The servers of one client, and its connections to them.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Servers {
    pub(super) config: Arc<Config>,
    pub(super) all: Numbered<ServerId, Server>,
    pub(super) connections: Numbered<ConnectionId, Connection>,
    retired: Vec<Retired>,
    /// The last connection id. These ids are even, and `Discovery` uses the odd ones.
    last: ConnectionId,
    last_group: LaneGroup,
    /// When to check next which servers are idle.
    idle_check_at: Moment,
    pub(super) replicating: Replicating,
    /// Whether server 0 is a primary that Sentinels name.
    pub(super) has_sentinels: bool,
    /// Whether the log says that a spare connection could not be opened.
    pub(super) has_warned_of_spare: bool,
    /// What the client had when a server last became suspect.
    pub(super) restorables: Restorables,
    pub(super) restore_log: Unhashed<RestoreLog>,
    pub(super) events: VecDeque<ServerEvent>,
}

impl Server {
    fn new(address: Address, name: String, commands: CommandBuilder, config: &Config) -> Self {
        Self {
            address,
            name,
            mode: commands.mode,
            lanes: None,
            last_lanes: None,
            idle_checks: 0,
            commands: CommandBuilder {
                retention_ms: config.url.fence_retention_ms,
                reclaims: config.url.recovery_pause != RecoveryPause::Off,
                ..commands
            },
            link: None,
            opening: None,
            was_open: false,
            resp2: config.url.resp2,
            is_known: false,
            is_standalone: false,
            name_proof: NameProof::Settled,
            test_tags: TEST_TAGS.map(str::to_owned).to_vec(),
            hello_hang_up: HelloHangUp::Unknown,
            should_retry_opening: false,
            is_sentinel: false,
            safety: SafetyCheck::default(),
            was_full: false,
            are_optionals_unanswered: false,
            failed_over_at: Moment::PAST,
            retry: None,
            watched: VecDeque::new(),
            scripts: KnownScripts::default(),
            why_unlinked: None,
            pacing: Pacing::default(),
            pause: Pause::new(Some("0".to_owned())),
            sweeps: Unhashed::default(),
        }
    }

    /// Notes what the end of a connection says about the server.
    fn note_unusable(&mut self, reason: Option<UnusableReason>) {
        self.resp2 |= reason == Some(UnusableReason::NoResp3);
        self.is_sentinel |= reason == Some(UnusableReason::Sentinel);
        // The host name may resolve to another server by now, so check its kind again.
        self.is_known &=
            !matches!(reason, Some(UnusableReason::Silent | UnusableReason::WrongServer));
    }
}

impl Servers {
    pub(super) fn new(config: Arc<Config>) -> Self {
        let commands = CommandBuilder::new(config.client.clone(), config.prefix.clone());
        let named = Server::new(config.first_address(), config.url.to_string(), commands, &config);
        let mut all = Numbered::default();
        all.insert(ServerId::ONLY, named);
        Self {
            config,
            all,
            connections: Numbered::default(),
            retired: Vec::new(),
            last: ConnectionId::NONE,
            last_group: LaneGroup::default(),
            idle_check_at: Moment::NEVER,
            replicating: Replicating::default(),
            has_sentinels: false,
            has_warned_of_spare: false,
            restorables: Restorables::default(),
            restore_log: Unhashed::default(),
            events: VecDeque::new(),
        }
    }

    /// Adds a node of a cluster, without connecting.
    pub(super) fn add(&mut self, number: ServerId, host: Host, tags: Tags) {
        let pause = Pause::new(tags.channel.clone());
        let (client, mode) = match tags.channel {
            Some(tag) => (format!("{}{{{tag}}}", self.config.client), PushMode::ShardChannel),
            None => (self.config.client.clone(), PushMode::None),
        };
        let prefix = &self.config.prefix;
        let watermark = WatermarkScope::of_cluster(prefix);
        let commands = CommandBuilder { mode, watermark, ..CommandBuilder::new(client, prefix) };
        let name = format!("{}:{}", host.0, host.1);
        let server = Server::new(Address::Host(host), name, commands, &self.config);
        let test_tags = tags.far.into_iter().collect();
        self.all.insert(number, Server { test_tags, pause, ..server });
    }

    pub(super) fn remove(&mut self, number: ServerId) {
        self.all.remove(&number);
    }

    /// Sets the address of the primary, as Sentinels have named it.
    pub(super) fn set_address(&mut self, number: ServerId, address: Address, name: Option<String>) {
        if let Some(server) = self.all.get_mut(&number) {
            server.address = address;
            server.name = name.unwrap_or_default();
        }
    }

    pub(super) fn is_sentinel(&self, number: ServerId) -> bool {
        self.all.get(&number).is_some_and(|server| server.is_sentinel)
    }

    /// Records that the server has just failed over.
    pub(super) fn note_take_over(&mut self, number: ServerId, now: Moment) {
        if let Some(server) = self.all.get_mut(&number) {
            server.failed_over_at = now;
            server.pause.has_taken_over = true;
        }
    }

    /// Makes each lock of a set take a script of its own, until the server is opened again.
    pub(super) fn stop_sets(&mut self, number: ServerId) {
        let Some(server) = self.all.get_mut(&number) else { return };
        if !std::mem::replace(&mut server.commands.refuses_sets, true) {
            self.renew_lanes(number);
        }
    }

    /// Whether the server's shared connection is open.
    pub(super) fn is_open(&self, server: ServerId) -> bool {
        self.all.get(&server).is_some_and(|server| server.link.is_some())
    }

    /// Returns the server's command builder, and how the client is notified of grants there.
    pub(super) fn commands(&self, server: ServerId) -> Option<(&CommandBuilder, PushMode)> {
        let server = self.all.get(&server)?;
        Some((&server.commands, server.mode))
    }

    /// Sends a request on the open connection; `None` if there is none.
    pub(super) fn call(
        &mut self,
        server: ServerId,
        request: u64,
        call: Call,
        times: Times,
        now: Moment,
    ) -> Option<(ConnectionId, RequestId)> {
        let spare = if call.may_use_spare { self.spare_for_renewal(server, now) } else { None };
        self.watch_idleness(now);
        let server = self.all.get_mut(&server)?;
        let number = spare.unwrap_or(server.link?.requests);
        server.idle_checks = 0;
        let connection = self.connections.get_mut(&number)?;
        let state = connection.state.as_mut()?;
        let id = state.call(server.scripts.with_source_once(call), times, Sent::Request(request));
        connection.next_timeout =
            connection.next_timeout.min(times.deadline).min(state.next_silence_check());
        Some((number, id))
    }

    /// Sends a plain command on the open connection; `None` if there is none.
    pub(super) fn command(
        &mut self,
        server: ServerId,
        command: &Command,
        times: Times,
        sent: Sent,
    ) -> Option<(ConnectionId, RequestId)> {
        let number = self.all.get(&server)?.link?.requests;
        let connection = self.connections.get_mut(&number)?;
        let state = connection.state.as_mut()?;
        // The kernel sends no keepalive probes while the periodic INFO is unacknowledged.
        if matches!(sent, Sent::Memory | Sent::Regions) {
            state.check(command, times, sent);
        } else {
            state.command(command, times, sent);
        }
        connection.next_timeout =
            connection.next_timeout.min(times.deadline).min(state.next_silence_check());
        Some((number, state.last_request()))
    }

    /// Abandons an attempt, and sends its withdrawal behind it. Returns false if the attempt is no
    /// longer outstanding.
    pub(super) fn withdraw_attempt(
        &mut self,
        (number, id): (ConnectionId, RequestId),
        undone: u64,
        call: Call,
        times: Times,
    ) -> bool {
        let Some(connection) = self.connections.get_mut(&number) else { return false };
        let Some(state) = &mut connection.state else { return false };
        let Some(server) = self.all.get_mut(&connection.server) else { return false };
        let mut call = Some(call);
        let found = state.abandon(Some(id), times.sent, |_| {
            // Callers with short timeouts cancel often, so don't send the 9 KB source each time.
            let call = server.scripts.with_source_once(call.take()?);
            Some(Undo { call, deadline: times.deadline, reply_receiver: Sent::Request(undone) })
        });
        connection.next_timeout = connection.next_timeout.min(times.deadline);
        found
    }

    /// Returns an id that no connection has had.
    pub(super) fn next_connection(&mut self) -> ConnectionId {
        self.last = ConnectionId(self.last.0.wrapping_add(2));
        self.last
    }

    /// Starts to connect to a server, and returns the connection's id.
    pub(super) fn connect(
        &mut self,
        server: ServerId,
        deadline: Moment,
        now: Moment,
    ) -> ConnectionId {
        let number = self.next_connection();
        let connection = Connection {
            is_kept: false,
            server,
            state: None,
            replicates: false,
            dialed_at: now,
            deadline,
            next_timeout: deadline,
        };
        self.connections.insert(number, connection);
        let dial = self.dial(server, deadline).map(|dial| Dial { probes_often: true, ..dial });
        self.events.extend(dial.map(|dial| ServerEvent::Connect(number, dial)));
        number
    }

    pub(super) fn dial(&self, server: ServerId, deadline: Moment) -> Option<Dial> {
        let Server { address, name, .. } = self.all.get(&server)?;
        let tls = self.config.has_tls();
        Some(Dial {
            to: address.clone(),
            name: name.clone(),
            tls,
            deadline,
            skip: 0,
            probes_often: false,
        })
    }

    /// Logs in on a connection that the driver has opened.
    pub(super) fn connected(
        &mut self,
        number: ConnectionId,
        endpoints: Option<Endpoints>,
        now: Moment,
    ) {
        let Some(connection) = self.connections.get(&number) else { return };
        let socket = Connected { round_trip: now.since(connection.dialed_at), endpoints };
        let times = Times { sent: now, deadline: connection.deadline };
        let server = connection.server;
        let checks_identity = self.checks_identity(number) || self.is_spare(server, number);
        let state = match self.log_in(server, socket, checks_identity, times, Sent::Login) {
            Ok(state) => state,
            Err(error) => return self.close_connection(number, error, now),
        };
        let is_logged_in = !state.is_busy();
        if let Some(connection) = self.connections.get_mut(&number) {
            connection.state = Some(state);
        }
        if is_logged_in {
            self.handle_login(number, now);
        }
    }

    /// Returns the state of a new connection, with its login commands queued. If it is busy then,
    /// `logged_in` gets a reply when the login has finished: that of the identity check, if
    /// `checks_identity`.
    pub(super) fn log_in<T>(
        &self,
        server: ServerId,
        socket: Connected,
        checks_identity: bool,
        times: Times,
        logged_in: T,
    ) -> Result<ConnectionState<T>> {
        let mut state = ConnectionState::new(&self.login(server)?, socket.round_trip, times);
        state.set_password_origin(self.config.password_origin());
        if self.config.login_may_change() {
            state.expect_new_password();
        }
        if self.config.url.is_password_optional {
            // Lanes come and go, and would repeat the shared connection's warning.
            let effect =
                if checks_identity { UnusedPassword::Passes } else { UnusedPassword::Warns };
            state.set_unused_password(effect);
        }
        if server != ServerId::ONLY {
            state.expect_shard();
        } else if self.has_sentinels {
            state.expect_primary();
        } else if self.all.get(&server).is_some_and(|entry| entry.is_known && entry.is_standalone) {
            state.expect_standalone();
        }
        let is_suspected =
            |entry: &Server| matches!(entry.hello_hang_up, HelloHangUp::Suspected(_));
        // Requests wait for the last reply. After a failed login, they would run as another user or
        // in another database.
        if let Some(server) = self.all.get(&server).filter(|_| checks_identity) {
            state.command(&server.identity_check(), times, logged_in);
        } else if state.is_busy() || self.all.get(&server).is_some_and(is_suspected) {
            state.command(&Command::new("PING"), times, logged_in);
        }
        // No bundles in a cluster, where a call must stay within one slot. None with RESP2 either:
        // such a proxy may close the connection at a command that it does not know.
        if let (ServerId::ONLY, Some(endpoints)) = (server, socket.endpoints)
            && self.all.get(&server).is_some_and(|server| !server.resp2)
        {
            state.begin_bundling(endpoints);
        }
        Ok(state)
    }

    /// Returns the login commands: AUTH, then HELLO or INFO if the server's kind is unknown, then
    /// SELECT.
    fn login(&self, number: ServerId) -> Result<Vec<Command>> {
        let server = self.all.get(&number);
        // With Sentinels, always send HELLO: its reply shows whether the server is a replica.
        let has_sentinels = number == ServerId::ONLY && self.has_sentinels;
        let queries_kind = has_sentinels
            || server.is_none_or(|entry| !entry.is_known && entry.hello_hang_up.allows_hello());
        let by_hello = has_sentinels || !server.is_some_and(|server| server.resp2);
        Ok(self.config.url.login_commands(self.config.login()?, queries_kind, by_hello))
    }

    /// Handles bytes that a connection has received.
    pub(super) fn received(&mut self, number: ConnectionId, mut bytes: &[u8], now: Moment) {
        while !bytes.is_empty() {
            let Some(connection) = self.connections.get_mut(&number) else { return };
            let Some(state) = &mut connection.state else { return };
            if state.receive(&mut bytes).is_err() {
                return;
            }
            self.dispatch_events(number, now);
        }
    }

    /// Handles a connection that broke, or could not be opened.
    pub(super) fn broken(&mut self, number: ConnectionId, failure: Failure, now: Moment) {
        self.retired.retain(|retired| retired.connection != number);
        if matches!(failure, Failure::Broken(_)) && self.note_hang_up(number) {
            self.all
                .get_mut(&ServerId::ONLY)
                .into_iter()
                .for_each(|server| server.should_retry_opening = true);
        }
        // With TLS, a full server hangs up in the handshake, and can't say why.
        if let (Failure::Tls(_), Some(connection)) = (&failure, self.connections.get(&number))
            && now < connection.deadline
        {
            self.close_retired_of(connection.server);
        }
        let Some(connection) = self.connections.get(&number) else { return };
        let server = self.all.get(&connection.server);
        let name = server.map_or("the server", |server| &server.name);
        let error = if let Some(state) = &connection.state {
            let may_refuse_login = matches!(failure, Failure::Broken(_))
                && state.is_logging_in()
                && state.refusal().is_none()
                && server.is_some_and(|server| !server.was_open);
            let error = why_broken(state, failure, (!self.config.has_tls()).then_some(name));
            match proxy::login_advice(&self.config.url).filter(|_| may_refuse_login) {
                Some(advice) => error.advise(advice),
                None => error,
            }
        } else {
            let is_announced = self.has_sentinels || connection.server != ServerId::ONLY;
            let is_new = is_announced && server.is_some_and(|server| !server.was_open);
            let error = failure.into_error(name);
            if is_new { error.advise(ANNOUNCED_ADVICE) } else { error }
        };
        self.close_connection(number, error, now);
        // The driver has already closed the socket.
        self.events
            .retain(|event| !matches!(event, ServerEvent::Close(closed) | ServerEvent::Reset(closed) if *closed == number));
    }

    /// Closes a connection, and fails its outstanding requests with `why`.
    pub(super) fn close_connection(&mut self, number: ConnectionId, why: Error, now: Moment) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        if let Some(state) = &mut connection.state {
            state.end(why);
            return self.dispatch_events(number, now);
        }
        let server = connection.server;
        self.connections.remove(&number);
        self.events.push_back(ServerEvent::Close(number));
        self.handle_spare_break(server, number, &why, now);
        self.handle_replication_break(number, &why, now);
        self.handle_opening_break(server, number, &why, now);
    }

    /// Dispatches a connection's events, and removes the connection if it has become unusable.
    pub(super) fn dispatch_events(&mut self, number: ConnectionId, now: Moment) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let (server, Some(state)) = (connection.server, &mut connection.state) else { return };
        let events: Vec<_> = std::iter::from_fn(|| state.next_event()).collect();
        if state.needs_round_trip() {
            state.measure_round_trip(now);
        }
        let (reason, is_server_full) = (state.unusable_reason(), state.is_server_full());
        let retires =
            state.why_ended().is_none() && reason.is_some_and(UnusableReason::keeps_subscription);
        let unusable =
            (!state.is_usable()).then(|| state.why_unusable().unwrap_or_else(unexpected_reply));
        // This event precedes the last reply, as a closing client disconnects after that reply.
        if connection.is_kept && !state.is_awaited() {
            self.events.push_back(ServerEvent::KeptConnectionEnded { server });
        }
        // A retired socket may take the last place, which its replacement needs.
        if is_server_full {
            self.close_retired_of(server);
        }
        // Unlink before any reply is delivered, so that retries use another connection.
        let link = unusable.as_ref().and_then(|why| self.unlink(server, number, why, now));
        if let Some(why) = &unusable {
            self.handle_spare_break(server, number, why, now);
        }
        if let (Some(link), Some(why)) = (link, &unusable) {
            let how = reason.map_or(Closing::Finish, super::lane::closing_for);
            self.end_side_connections(server, link, &LaneEnd { why: why.clone(), how }, now);
        }
        if let Some(link) = link.filter(|_| retires) {
            self.retire(server, link, now);
        }
        self.pace(server, &events, link.is_some(), now);
        for event in events {
            match event {
                Event::Answer(Sent::Request(request), reply) => {
                    self.events.push_back(ServerEvent::Reply {
                        request,
                        connection: number,
                        reply,
                    });
                }
                Event::Answer(Sent::Replicating(step), reply) => {
                    self.handle_replication_reply(number, step, reply, now);
                }
                Event::Answer(Sent::NameProof, reply) => {
                    self.handle_name_proof(server, number, &reply);
                }
                // These events would continue the opening on a connection that is about to be
                // closed.
                Event::Answer(..) | Event::Subscribed | Event::NotSubscribed(_)
                    if unusable.is_some() => {}
                Event::Answer(sent, reply) => self.handle_check_reply(number, sent, reply, now),
                // A retired connection is only read for replies. Its replacement gets the messages.
                Event::Message(_) if retires && link.is_none() => {}
                Event::Message(payload) => {
                    self.events.push_back(ServerEvent::Message { server, payload });
                }
                Event::Subscribed => self.handle_subscription(number, Ok(()), now),
                Event::NotSubscribed(error) => self.handle_subscription(number, Err(error), now),
                Event::SlotMoved => self.note_moved_slot(server),
                Event::Flushed => {
                    self.note_flush(server);
                    self.events.push_back(ServerEvent::Suspect { server });
                }
            }
        }
        if link.is_some() {
            self.events.push_back(ServerEvent::Lost { server });
        }
        let Some(why) = unusable else { return };
        if let Some(server) = self.all.get_mut(&server) {
            server.note_unusable(reason);
        }
        self.remove_if_unawaited(number);
        self.handle_replication_break(number, &why, now);
        self.handle_opening_break(server, number, &why, now);
    }

    /// Ends the lanes, the connections for replicas and the spare of a lost link. The next shared
    /// connection may lead to another server, so none of them may outlast this one.
    fn end_side_connections(&mut self, server: ServerId, link: Link, end: &LaneEnd, now: Moment) {
        self.end_lanes(server, end);
        self.end_replication(server, now);
        self.end_spare(link.spare, now);
    }

    /// Removes an unusable connection once no caller waits for a reply on it.
    fn remove_if_unawaited(&mut self, number: ConnectionId) {
        let is_over = |connection: &Connection| {
            connection.state.as_ref().is_none_or(|state| !state.is_awaited())
        };
        if self.connections.get(&number).is_some_and(is_over) {
            let state = self.connections.remove(&number).and_then(|connection| connection.state);
            let needs_reset = state.is_some_and(|state| state.needs_reset());
            self.events.extend(match (self.is_retired(number), needs_reset) {
                (false, false) => Some(ServerEvent::Close(number)),
                (false, true) => Some(ServerEvent::Reset(number)),
                (true, false) => None,
                (true, true) => Some(ServerEvent::ResetOnClose(number)),
            });
        }
    }

    /// Keeps a retired connection for the replies to requests that must run only once, as the server
    /// may just be stalled. Other requests fail with `why`. Returns whether the connection is kept.
    pub(super) fn keep_for_once_only(&mut self, number: ConnectionId, why: &Error) -> bool {
        let Some(connection) = self.connections.get_mut(&number) else { return false };
        let state = connection.state.as_mut().filter(|state| {
            state.why_ended().is_none()
                && state.unusable_reason().is_some_and(UnusableReason::keeps_subscription)
        });
        let Some(others) = state.and_then(ConnectionState::abandon_all_but_once_only) else {
            return false;
        };
        connection.is_kept = true;
        for sent in others {
            if let Sent::Request(request) = sent {
                let reply = Err(why.clone());
                self.events.push_back(ServerEvent::Reply { request, connection: number, reply });
            }
        }
        true
    }

    /// Notes that a slot of this server has gone to another one, and may come back.
    pub(super) fn note_moved_slot(&mut self, server: ServerId) {
        if let Some(server) = self.all.get_mut(&server) {
            server.watched.clear();
        }
        self.events.push_back(ServerEvent::SlotMoved { server });
    }

    /// Stops sending new requests on this connection. Returns the link that it was a part of.
    fn unlink(
        &mut self,
        server: ServerId,
        number: ConnectionId,
        why: &Error,
        now: Moment,
    ) -> Option<Link> {
        let entry = self.all.get_mut(&server)?;
        let uses = |link: &Link| link.requests == number || link.messages == Some(number);
        let link = entry.link.take_if(|link| uses(link))?;
        entry.watched.clear();
        entry.why_unlinked = Some(why.clone());
        self.note_break(server, why, now);
        Some(link)
    }

    /// Has the next call of each script carry its text, so that it needs no second round trip if
    /// the server has forgotten the script.
    pub(super) fn forget_scripts(&mut self) {
        self.all.values_mut().for_each(|server| server.scripts = KnownScripts::default());
    }

    /// Runs the timers: fails overdue requests, and closes idle and retired connections.
    pub(super) fn wake(&mut self, now: Moment) {
        self.expire_replication(now);
        self.check_idleness(now);
        self.reopen_paced(now);
        self.confirm_pauses(now);
        self.wake_spares(now);
        self.close_retired(|retired| retired.until <= now);
        let due = self.connections.iter().filter(|(_, connection)| connection.next_timeout <= now);
        let due: Vec<ConnectionId> = due.map(|(&number, _)| number).collect();
        for number in due {
            let Some(connection) = self.connections.get_mut(&number) else { continue };
            let Some(state) = &mut connection.state else {
                let name = self.all.get(&connection.server).map_or("", |server| &server.name);
                self.close_connection(number, self.config.connect_timed_out(name), now);
                continue;
            };
            let (server, late) = (connection.server, state.expire(now));
            connection.next_timeout = state.next_deadline();
            for sent in late {
                if let Sent::Request(request) = sent {
                    let reply = Err(timed_out());
                    self.events.push_back(ServerEvent::Reply {
                        request,
                        connection: number,
                        reply,
                    });
                } else if let Sent::Replicating(step) = sent {
                    self.handle_replication_reply(number, step, Err(timed_out()), now);
                } else if matches!(sent, Sent::Memory | Sent::Regions) && self.is_open(server) {
                    // No request waits for a late check, so only silence ends its connection.
                    self.handle_info(server, sent, &Err(timed_out()));
                } else if let Some(connection) = self.connections.get_mut(&number)
                    && let Some(state) = &mut connection.state
                {
                    state.end(timed_out());
                }
            }
            self.dispatch_events(number, now);
        }
    }

    /// When to call [`wake`](Self::wake).
    pub(super) fn wake_at(&self) -> Moment {
        let alarms = self.connections.values().map(|connection| connection.next_timeout);
        let retired = self.retired.iter().map(|retired| retired.until);
        let paused = self.all.values().filter_map(|server| server.pacing.paused_until);
        alarms
            .chain(retired)
            .chain(paused)
            .chain(self.all.values().map(Server::confirm_pause_at))
            .chain([self.spare_timeout()])
            .fold(self.replication_timeout().min(self.idle_check_at), Moment::min)
    }

    pub(super) fn poll_transmit(&mut self, out: &mut Vec<u8>) -> Option<ConnectionId> {
        self.connections.iter_mut().find_map(|(&number, connection)| {
            let state = connection.state.as_mut().filter(|state| !state.to_write().is_empty())?;
            state.bundle();
            out.extend_from_slice(state.to_write());
            state.written(state.to_write().len());
            Some(number)
        })
    }
}

/// The error for the requests of a connection that broke. `plain_name` names a server without TLS.
pub(super) fn why_broken<T>(
    state: &ConnectionState<T>,
    failure: Failure,
    plain_name: Option<&str>,
) -> Error {
    match (state.refusal(), failure, plain_name) {
        (Some(refusal), ..) => refusal.clone(),
        (None, Failure::Unreachable(error) | Failure::Tls(error), _) => error,
        (None, Failure::Broken(why), Some(name)) if !state.has_replied() => {
            Error::unavailable(format!("{name} closed the connection before it answered: {why}"))
                .advise(
                    "check that the server runs, and that this is not its TLS port, which needs \
                     rediss://",
                )
                .maybe_done()
        }
        (None, Failure::Broken(why), _) => broken(why),
    }
}

/// The sorted ids of the scripts whose source was sent to a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct KnownScripts(Vec<u64>);

impl KnownScripts {
    /// Switches the first call of each script to `EVAL` with the source. Trying the hash first
    /// could cost a round trip, in which later requests would overtake the call.
    pub(super) fn with_source_once(&mut self, mut call: Call) -> Call {
        if let Err(at) = self.0.binary_search(&call.script_id()) {
            self.0.insert(at, call.script_id());
            call.command = call.with_source();
        }
        call
    }
}
