//! Queries Sentinels and cluster nodes to find out which server has the locks. Each query is a
//! sequence of commands, sent one at a time on a connection of its own.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::config::Config;
use crate::base::ids::ConnectionId;
use crate::base::log::log;
use crate::base::password_origin::PasswordOrigin;

use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::numbered::Numbered;
use crate::base::recovery_pause::RecoveryPause;
use crate::base::url::Host;
use crate::protocol::redis::command::Command;
use crate::protocol::redis::connection::broken;
use crate::protocol::redis::errors;
use crate::protocol::redis::eviction::Safety;
use crate::protocol::redis::resp::{Decoder, Received, Reply};
use crate::protocol::redis::scripts::PauseCopy;
use crate::protocol::redis::sentinel::{self, FAIL_OVER_CHANNELS, Primary};
use crate::protocol::redis::server_info::{Kind, Name, ServerInfo};
use crate::protocol::redis::{scripts, slots};
use crate::protocol::{Address, Dial, Failure, unparsable_reply};

/// If a Sentinel's TLS handshake takes longer than this, plain text is tried.
const TLS_TIMEOUT: Duration = Duration::from_millis(500);

/// What a discovery connection finds out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Query {
    /// Whether the host is a Sentinel or a cluster node.
    Kind,
    /// Which server a Sentinel considers the primary.
    Primary,
    /// As `Primary`, for a Sentinel that has just announced a fail-over.
    NewPrimary,
    /// Subscribes to a Sentinel's fail-over announcements.
    Switches,
    /// Which cluster node has which slot.
    Slots,
}

impl Query {
    fn is_for_sentinel(self) -> bool {
        matches!(self, Self::Primary | Self::NewPrimary | Self::Switches)
    }
}

/// The result of a [`Query`].
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) enum QueryResult {
    Kind(Kind),
    Primary(Primary),
    /// A fail-over may have happened. The query continues, and may return further results.
    Switch,
    Slots(slots::SlotRanges),
}

/// An event of [`Discovery`]. Every result except [`QueryResult::Switch`] ends its query.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) enum DiscoveryEvent {
    Connect(ConnectionId, Dial),
    Close(ConnectionId),
    Result { query: Query, host: Host, result: Result<QueryResult> },
}

/// The command whose reply a conversation waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Awaiting {
    /// A plain-text `PING`, to test whether a Sentinel works without TLS.
    Ping,
    /// `AUTH` with the Sentinels' own password. `Login` uses the servers' password instead, which
    /// a Sentinel may refuse.
    OwnLogin,
    Login,
    Hello,
    Info,
    Masters,
    Address,
    Subscription(usize),
    /// No command: the connection waits for fail-over announcements.
    Messages,
    /// `HELLO`, which is sent together with the next three.
    Role,
    /// The pause's script, which a primary lacks until its first pause is over.
    PauseScript {
        is_primary: bool,
    },
    /// `INFO`, which shows whether the node can keep a lock.
    Policy,
    Slots,
}

/// Whether a connection uses TLS. Many Sentinels have no TLS even if their servers do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum TlsMode {
    /// No fallback remains: a new connection uses TLS if the URL says so.
    Settled,
    /// TLS is tried until this time, and plain text after it.
    TryingTls(Moment),
    /// Plain text is tried. A Sentinel that responds to it is sent no password.
    TryingPlain,
}

#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct RunningQuery {
    query: Query,
    host: Host,
    deadline: Moment,
    tls_mode: TlsMode,
    is_open: bool,
    /// Whether the query is repeated, because its login did not wait for the credentials function.
    is_second_try: bool,
    awaiting: Awaiting,
    /// The origin of the password that this query has sent, if any.
    password_origin: Option<PasswordOrigin>,
    decoder: Decoder,
    unsent: Vec<u8>,
    /// The primary from `SENTINEL MASTERS`, kept until the Sentinel has confirmed its address.
    primary: Option<Primary>,
    /// Whether a query of the slots also asks if the node has had its first pause, and can keep a lock.
    examines_node: bool,
    is_new_primary: bool,
    safety: Option<Safety>,
}

/// The queries in progress, by connection id.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Discovery {
    config: Arc<Config>,
    all: Numbered<ConnectionId, RunningQuery>,
    /// The last connection id. Discovery uses odd ids, and `Servers` uses even ones.
    last: ConnectionId,
    pub(super) events: VecDeque<DiscoveryEvent>,
    /// The group to ask Sentinels for: the URL's, or else the one that the client has found.
    pub(super) group: Option<String>,
    has_found_slots: bool,
    /// Whether the first slot map came from a primary whose first recovery pause is still to come.
    pub(super) has_found_new_primary: bool,
    /// Whether the node that gave the first slot map can keep a lock.
    pub(super) safety: Option<Safety>,
}

/// What a query does next after a reply.
enum NextStep {
    Send(Awaiting, Command),
    /// Waits for the reply to a command that was sent with an earlier one.
    Await(Awaiting),
    Finish(QueryResult),
    ReportAndListen(QueryResult),
}

impl Discovery {
    pub(super) fn new(config: Arc<Config>) -> Self {
        let group = config.sentinel_group().map(str::to_owned);
        Self {
            config,
            all: Numbered::default(),
            last: ConnectionId(u32::MAX),
            events: VecDeque::new(),
            group,
            has_found_slots: false,
            has_found_new_primary: false,
            safety: None,
        }
    }

    pub(super) fn owns(connection: ConnectionId) -> bool {
        connection.0 % 2 == 1
    }

    /// Starts a query. [`DiscoveryEvent::Result`] reports the result.
    pub(super) fn start(&mut self, query: Query, host: Host, deadline: Moment, now: Moment) {
        let has_tls = self.config.has_tls();
        let tls_mode = if has_tls && query.is_for_sentinel() {
            TlsMode::TryingTls(deadline.min(now + TLS_TIMEOUT))
        } else {
            TlsMode::Settled
        };
        self.connect(query, host, deadline, tls_mode);
    }

    fn connect(&mut self, query: Query, host: Host, deadline: Moment, tls_mode: TlsMode) {
        self.last = ConnectionId(self.last.0.wrapping_add(2));
        let tls = self.config.has_tls() && tls_mode != TlsMode::TryingPlain;
        let name = if query.is_for_sentinel() {
            sentinel::Name(&host).to_string()
        } else {
            Name(&host).to_string()
        };
        let dial = Dial {
            to: Address::Host(host.clone()),
            name,
            tls,
            deadline,
            skip: 0,
            probes_often: false,
        };
        self.events.push_back(DiscoveryEvent::Connect(self.last, dial));
        let running = RunningQuery {
            query,
            host,
            deadline,
            tls_mode,
            is_open: false,
            is_second_try: false,
            awaiting: Awaiting::Ping,
            password_origin: None,
            decoder: Decoder::default(),
            unsent: Vec::new(),
            primary: None,
            examines_node: !self.has_found_slots && !self.config.is_observer,
            safety: None,
            is_new_primary: false,
        };
        self.all.insert(self.last, running);
    }

    pub(super) fn connected(&mut self, connection: ConnectionId) {
        let Some(running) = self.all.get_mut(&connection) else { return };
        running.is_open = true;
        let first = if running.tls_mode == TlsMode::TryingPlain {
            Ok(NextStep::Send(Awaiting::Ping, Command::new("PING")))
        } else {
            running.tls_mode = TlsMode::Settled;
            running.log_in(&self.config)
        };
        self.advance(connection, first);
    }

    pub(super) fn received(&mut self, connection: ConnectionId, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let Some(running) = self.all.get_mut(&connection) else { return };
            if running.decoder.receive(&mut bytes).is_err() {
                return;
            }
            while let Some(running) = self.all.get_mut(&connection)
                && let Some(received) = running.decoder.next_received()
            {
                let next = match received {
                    Ok(Received::Reply(reply)) => {
                        let next = running.handle_reply(reply, &self.config, self.group.as_deref());
                        next.map_err(|error| match &running.password_origin {
                            Some(origin) => origin.add_to(error, "password"),
                            None => error,
                        })
                    }
                    Ok(Received::Push(_)) => continue,
                    Err(_) => Err(broken("an answer could not be parsed")),
                };
                self.advance(connection, next);
            }
        }
    }

    fn advance(&mut self, connection: ConnectionId, next: Result<NextStep>) {
        let Some(running) = self.all.get_mut(&connection) else { return };
        let result = match next {
            Ok(NextStep::Send(awaiting, command)) => {
                running.awaiting = awaiting;
                command.write(&mut running.unsent);
                if awaiting == Awaiting::Role {
                    let mut script = Command::new("EVALSHA");
                    script.arg(&scripts::pause(PauseCopy::Served).sha1).arg("0");
                    script.write(&mut running.unsent);
                    Command::new("INFO").write(&mut running.unsent);
                    Command::new("CLUSTER").arg("SLOTS").write(&mut running.unsent);
                }
                return;
            }
            Ok(NextStep::Await(awaiting)) => return running.awaiting = awaiting,
            Ok(NextStep::ReportAndListen(result)) => {
                let (query, host) = (running.query, running.host.clone());
                return self.events.push_back(DiscoveryEvent::Result {
                    query,
                    host,
                    result: Ok(result),
                });
            }
            Ok(NextStep::Finish(result)) => {
                if running.query == Query::Slots
                    && !std::mem::replace(&mut self.has_found_slots, true)
                {
                    self.has_found_new_primary = running.is_new_primary
                        && self.config.url.recovery_pause == RecoveryPause::Short;
                    self.safety = running.safety.take();
                }
                Ok(result)
            }
            Err(error) if self.config.note_login_error(&error) && !running.is_second_try => {
                return self.repeat(connection);
            }
            Err(error) => Err(error),
        };
        self.end(connection, result);
    }

    /// Starts a query again on a new connection, which waits for new credentials.
    fn repeat(&mut self, connection: ConnectionId) {
        let Some(running) = self.all.remove(&connection) else { return };
        self.events.push_back(DiscoveryEvent::Close(connection));
        self.connect(running.query, running.host, running.deadline, running.tls_mode);
        if let Some(repeated) = self.all.get_mut(&self.last) {
            repeated.is_second_try = true;
        }
    }

    fn end(&mut self, connection: ConnectionId, result: Result<QueryResult>) {
        let Some(RunningQuery { query, host, .. }) = self.all.remove(&connection) else { return };
        self.events.push_back(DiscoveryEvent::Close(connection));
        self.events.push_back(DiscoveryEvent::Result { query, host, result });
    }

    /// Handles a connection that broke, or could not be opened.
    pub(super) fn broken(&mut self, connection: ConnectionId, failure: Failure, now: Moment) {
        let Some(running) = self.all.get(&connection) else { return };
        let error = failure.into_error(&Name(&running.host).to_string());
        if running.is_open && running.tls_mode != TlsMode::TryingPlain {
            return self.end(connection, Err(error));
        }
        self.handle_open_failure(connection, error, now);
    }

    /// Handles a failure before the first reply. For a Sentinel, switches between TLS and plain
    /// text.
    fn handle_open_failure(&mut self, connection: ConnectionId, why: Error, now: Moment) {
        let Some(running) = self.all.get(&connection) else { return };
        let (query, host, deadline) = (running.query, running.host.clone(), running.deadline);
        let next = match running.tls_mode {
            TlsMode::TryingTls(_) if now < deadline => TlsMode::TryingPlain,
            // Plain text failed too, so the TLS handshake was probably just slow.
            TlsMode::TryingPlain if now < deadline => TlsMode::Settled,
            _ => return self.end(connection, Err(why)),
        };
        self.all.remove(&connection);
        self.events.push_back(DiscoveryEvent::Close(connection));
        self.connect(query, host, deadline, next);
    }

    /// Ends the queries whose deadline has passed, and falls back from slow TLS handshakes.
    pub(super) fn wake(&mut self, now: Moment) {
        let due = self.all.iter().filter(|(_, running)| running.due() <= now);
        for connection in due.map(|(&connection, _)| connection).collect::<Vec<_>>() {
            let Some(running) = self.all.get(&connection) else { continue };
            let late = if running.is_open {
                Error::unavailable("the server did not answer in time")
            } else {
                self.config.connect_timed_out(&Name(&running.host).to_string())
            };
            if matches!(running.tls_mode, TlsMode::TryingTls(_)) && now < running.deadline {
                self.handle_open_failure(connection, late, now);
            } else {
                self.end(connection, Err(late));
            }
        }
    }

    pub(super) fn wake_at(&self) -> Moment {
        self.all.values().map(RunningQuery::due).fold(Moment::NEVER, Moment::min)
    }

    pub(super) fn poll_transmit(&mut self, out: &mut Vec<u8>) -> Option<ConnectionId> {
        let (&connection, running) =
            self.all.iter_mut().find(|(_, running)| !running.unsent.is_empty())?;
        out.append(&mut running.unsent);
        Some(connection)
    }

    /// Ends all queries without reporting a result.
    pub(super) fn close(&mut self) {
        for connection in std::mem::take(&mut self.all).keys().copied() {
            self.events.push_back(DiscoveryEvent::Close(connection));
        }
    }
}

impl RunningQuery {
    fn due(&self) -> Moment {
        match (self.tls_mode, self.awaiting) {
            (TlsMode::TryingTls(until), _) if !self.is_open => until,
            (_, Awaiting::Messages) => Moment::NEVER,
            _ => self.deadline,
        }
    }

    fn log_in(&mut self, config: &Config) -> Result<NextStep> {
        if self.query.is_for_sentinel()
            && let Some(auth) = config.sentinel_login()?
        {
            self.password_origin = config.sentinel_password_origin();
            return Ok(NextStep::Send(Awaiting::OwnLogin, auth));
        }
        // Most Sentinels have no password, and refuse this login, which is ignored. A Sentinel that
        // needs another password refuses the next command.
        match config.login()? {
            Some(auth) => {
                self.password_origin = Some(config.password_origin());
                Ok(NextStep::Send(Awaiting::Login, auth))
            }
            None => Ok(self.first_command()),
        }
    }

    fn first_command(&self) -> NextStep {
        let (awaiting, words): (_, &[&str]) = match self.query {
            Query::Kind => (Awaiting::Hello, &["HELLO"]),
            Query::Primary | Query::NewPrimary => (Awaiting::Masters, &["SENTINEL", "MASTERS"]),
            Query::Switches => (Awaiting::Subscription(0), &["SUBSCRIBE", FAIL_OVER_CHANNELS[0]]),
            Query::Slots if self.examines_node => (Awaiting::Role, &["HELLO"]),
            Query::Slots => (Awaiting::Slots, &["CLUSTER", "SLOTS"]),
        };
        send_words(awaiting, words)
    }

    fn handle_reply(
        &mut self,
        reply: Reply,
        config: &Config,
        group: Option<&str>,
    ) -> Result<NextStep> {
        match self.awaiting {
            Awaiting::Ping => {
                let name = sentinel::Name(&self.host);
                if config.sentinel_login()?.is_some() {
                    return Err(errors::plain_text_sentinel(&name));
                }
                log!(debug, "{name} does not speak TLS, so it gets no password");
                self.tls_mode = TlsMode::Settled;
                Ok(self.first_command())
            }
            Awaiting::OwnLogin | Awaiting::Login
                if config.url.is_password_optional
                    && matches!(&reply, Reply::Error(error) if error.is_unused_password()) =>
            {
                Ok(self.first_command())
            }
            Awaiting::OwnLogin => match &reply {
                Reply::Error(why) => Err(errors::from_sentinel(&sentinel::Name(&self.host), why)),
                _ => Ok(self.first_command()),
            },
            Awaiting::Login => {
                if self.query == Query::Slots {
                    let may_change = config.login_may_change();
                    let accepted = reply.into_result();
                    accepted.map_err(|error| if may_change { error.retryable() } else { error })?;
                }
                Ok(self.first_command())
            }
            // HELLO comes first, because the ACL user in the manual may not run INFO.
            Awaiting::Hello if ServerInfo::read(&reply).mode.is_none() => {
                Ok(send_words(Awaiting::Info, &["INFO", "server"]))
            }
            Awaiting::Hello | Awaiting::Info => self.handle_kind(&reply, config),
            Awaiting::Masters => self.handle_groups(&reply, group),
            Awaiting::Address => self.handle_address(&reply, config),
            Awaiting::Subscription(at) => {
                if let Some(channel) = FAIL_OVER_CHANNELS.get(at + 1) {
                    reply.into_result()?;
                    Ok(send_words(Awaiting::Subscription(at + 1), &["SUBSCRIBE", channel]))
                } else {
                    self.awaiting = Awaiting::Messages;
                    // A fail-over may have happened before the subscription began.
                    Ok(NextStep::ReportAndListen(QueryResult::Switch))
                }
            }
            Awaiting::Messages => {
                reply.into_result()?;
                Ok(NextStep::ReportAndListen(QueryResult::Switch))
            }
            Awaiting::Role => {
                let node = ServerInfo::read(&reply);
                self.safety = Some(Safety::of("", node.is_redis_6_0()));
                let is_primary = node.role == Some("master");
                Ok(NextStep::Await(Awaiting::PauseScript { is_primary }))
            }
            Awaiting::PauseScript { is_primary } => {
                self.is_new_primary = is_primary
                    && matches!(&reply, Reply::Error(error) if error.is_unknown_script());
                Ok(NextStep::Await(Awaiting::Policy))
            }
            Awaiting::Policy => {
                if let Some(info) = reply.text() {
                    self.safety = Some(Safety::of(info, false));
                }
                Ok(NextStep::Await(Awaiting::Slots))
            }
            Awaiting::Slots => self.handle_slots(reply, config),
        }
    }

    /// Handles the reply to `SENTINEL MASTERS`.
    fn handle_groups(&mut self, reply: &Reply, group: Option<&str>) -> Result<NextStep> {
        if let Reply::Error(error) = reply {
            return Err(errors::from_sentinel(&sentinel::Name(&self.host), error));
        }
        let primary = sentinel::choose_group(sentinel::read_groups(reply), group)?;
        // During a fail-over, only this command returns the new primary.
        let mut which = Command::new("SENTINEL");
        which.arg("GET-MASTER-ADDR-BY-NAME").arg(&primary.group);
        self.primary = Some(primary);
        Ok(NextStep::Send(Awaiting::Address, which))
    }

    /// Handles the reply to `CLUSTER SLOTS`.
    fn handle_slots(&self, reply: Reply, config: &Config) -> Result<NextStep> {
        // A refused login has already ended the query, so this one was accepted at first.
        if let Reply::Error(error) = &reply
            && error.is_auth_error()
            && config.login()?.is_some()
        {
            return Err(errors::expired_login(error));
        }
        let owners = slots::read(&reply.into_result()?, &self.host);
        let owners = owners.ok_or_else(|| unparsable_reply("CLUSTER SLOTS"))?;
        let reached = |(slots, host)| (slots, config.url.map_address(host));
        Ok(NextStep::Finish(QueryResult::Slots(owners.into_iter().map(reached).collect())))
    }

    /// Handles the reply to `HELLO` or `INFO`, which says what kind of server the host is.
    fn handle_kind(&self, reply: &Reply, config: &Config) -> Result<NextStep> {
        match Kind::read(reply, &Name(&self.host)) {
            Err(error) if config.login_may_change() && error.kind() == ErrorKind::Denied => {
                Err(error.retryable())
            }
            kind => Ok(NextStep::Finish(QueryResult::Kind(kind?))),
        }
    }

    /// Handles the reply to `SENTINEL GET-MASTER-ADDR-BY-NAME`.
    fn handle_address(&mut self, reply: &Reply, config: &Config) -> Result<NextStep> {
        let Some(mut primary) = self.primary.take() else {
            return Err(unparsable_reply("SENTINEL MASTERS"));
        };
        if let Reply::List(address) = reply
            && let [ip, port] = &address[..]
            && let (Some(ip), Some(port)) =
                (ip.text(), port.text().and_then(|port| port.parse().ok()))
        {
            primary.host = (ip.to_owned(), port);
        }
        primary.host = config.url.map_address(primary.host);
        Ok(NextStep::Finish(QueryResult::Primary(primary)))
    }
}

fn send_words(awaiting: Awaiting, words: &[&str]) -> NextStep {
    let mut command = Command::new(words[0]);
    for word in &words[1..] {
        command.arg(word);
    }
    NextStep::Send(awaiting, command)
}
