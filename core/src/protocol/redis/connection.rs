//! The protocol of one connection to a Redis, as a state machine without I/O.
//!
//! The input is the requests to send, the received bytes, and the time. The output is the bytes to
//! write, and the replies. The driver moves the bytes:
//!
//! ```text
//! call, subscribe, abandon ──► to_write ──► socket
//!               next_event ◄── receive  ◄── socket
//! ```
//!
//! A reply belongs to the oldest outstanding request, even if nobody waits for it any more.

mod bundles;
mod burst;
mod silence;

use std::collections::VecDeque;
use std::io::{self, Read};
use std::time::Duration;

use self::bundles::Bundles;
use self::silence::Silence;
use super::call::{Call, WatermarkKey};
use super::command::Command;
use super::correlation::CorrelationId;
use super::errors::{self, Peer};
use super::request::{Kind, Request};
pub use super::request::{RequestId, Times, Undo};
use super::resp::{Decoder, Garbled, Received, Reply, ServerError, is_message};
use super::server_info::ServerInfo;
use super::slots::SLOT_CHANNEL;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::log::log;
use crate::base::password_origin::PasswordOrigin;

const WATERMARK_REFUSED: &str = "the server refuses the key that ends in watermark:fl:w, so each \
    lock's name stays on it for the fence_retention (7 days by default); allow the user that key";

/// The state of one connection, with its outstanding requests. `T` identifies the receiver of a
/// request's reply, and is returned with that reply.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct ConnectionState<T> {
    decoder: Decoder,
    unsent: Vec<u8>,
    outstanding: VecDeque<Request<T>>,
    last_id: u64,
    silence: Silence,
    /// Whether only messages come on this connection. With RESP2 they are lists, as some replies
    /// are.
    messages_only: bool,
    /// Why the connection has ended.
    ended: Option<Error>,
    /// Why the server refused the login. The connection ends only after the server has reported its
    /// kind, as a Sentinel may refuse the servers' password.
    login_error: Option<Error>,
    /// The error that the login's HELLO or INFO returned. The server may hang up after it.
    hello_error: Option<Error>,
    is_server_full: bool,
    /// Whether the connection [needed a reset](Self::needs_reset) when it ended.
    needed_reset: bool,
    /// Whether a refused password may be the right one soon.
    password_may_change: bool,
    password_origin: PasswordOrigin,
    unused_password: UnusedPassword,
    expected_server: ExpectedServer,
    /// Whether the server has said that it belongs to no cluster.
    is_standalone: bool,
    /// Whether the reply to `HELLO` has shown that version.
    pub(super) is_redis_6_0: bool,
    /// Whether the server has accepted a command of the login.
    is_logged_in: bool,
    unusable_reason: Option<UnusableReason>,
    /// The error that made the connection unusable without ending it.
    unusable_cause: Option<Error>,
    /// Whether the server has served the client on another connection.
    is_known_primary: bool,
    /// Whether the server has refused a call only because of the watermark's key.
    refuses_watermark: bool,
    /// `None` unless the connection may send several requests as one call.
    bundles: Option<Box<Bundles>>,
}

/// The kind of server that the connection has to lead to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ExpectedServer {
    /// A single server.
    Single,
    /// The primary that Sentinels named.
    Primary,
    /// A server of a cluster.
    Shard,
}

/// What a login with a password does on a server that has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum UnusedPassword {
    Fails,
    Warns,
    Passes,
}

/// Why a connection must not be used for new requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum UnusableReason {
    /// The server does not reply, or something in between drops the traffic.
    Silent,
    /// The server is not the one that has the locks.
    WrongServer,
    /// The server speaks only RESP2.
    NoResp3,
    /// The server is a Sentinel, and knows where the locks are.
    Sentinel,
    /// The server no longer accepts the login that it accepted before.
    LoginExpired,
}

impl UnusableReason {
    /// Whether the server may still have the locks, and hand them on. It skips a waiter whose
    /// client has no subscription. So a subscribed socket stays open, unread, until its replacement
    /// has subscribed, or for [`RETIRED`](Self::RETIRED) at most.
    pub(crate) fn keeps_subscription(self) -> bool {
        matches!(self, Self::Silent | Self::LoginExpired)
    }

    /// How long a retired socket stays open at most: the longest heartbeat window.
    pub(crate) const RETIRED: Duration = Duration::from_secs(30);
}

/// An event of a connection.
#[derive(Debug)]
pub enum Event<T> {
    /// The reply to a request, or why there is none.
    Answer(T, Result<Reply>),
    /// A message on a channel.
    Message(Vec<u8>),
    /// All subscriptions are confirmed.
    Subscribed,
    /// The server refuses to send messages.
    NotSubscribed(Error),
    /// In a cluster, a slot has gone to another server.
    SlotMoved,
    /// A database of the server was emptied. Only a connection with `CLIENT TRACKING` is notified.
    Flushed,
}

/// The error of a connection that broke: the server may have carried out what it was sent.
pub(crate) fn broken(why: impl std::fmt::Display) -> Error {
    Error::unavailable(format!("the connection failed: {why}")).maybe_done()
}

impl<T> ConnectionState<T> {
    /// Starts a connection with this round-trip time, and queues its login. Requests may follow at
    /// once. Login commands other than AUTH and SELECT query the server's kind, and may be refused.
    pub fn new(login: &[Command], round_trip: Duration, times: Times) -> Self {
        let mut state = Self {
            decoder: Decoder::default(),
            unsent: Vec::with_capacity(1024),
            outstanding: VecDeque::new(),
            last_id: 0,
            silence: Silence::new(round_trip, times.sent),
            messages_only: false,
            ended: None,
            login_error: None,
            hello_error: None,
            is_server_full: false,
            needed_reset: false,
            password_may_change: false,
            password_origin: PasswordOrigin::Url,
            unused_password: UnusedPassword::Fails,
            expected_server: ExpectedServer::Single,
            is_standalone: false,
            is_redis_6_0: false,
            is_logged_in: false,
            unusable_reason: None,
            unusable_cause: None,
            refuses_watermark: false,
            is_known_primary: false,
            bundles: None,
        };
        for command in login {
            let is_required = matches!(command.args().next(), Some(b"AUTH" | b"SELECT"));
            state.send(command, times, if is_required { Kind::Login } else { Kind::ServerInfo });
        }
        state
    }

    /// Accepts only a primary: a replica that says so at the login ends the connection.
    pub fn expect_primary(&mut self) {
        self.expected_server = ExpectedServer::Primary;
    }

    /// Makes a replica's refusal mean a fail-over even at the first request, as the client already
    /// uses this server.
    pub fn expect_known_primary(&mut self) {
        self.is_known_primary = true;
    }

    /// Makes a refused password a retryable error, as the password may be about to change.
    pub fn expect_new_password(&mut self) {
        self.password_may_change = true;
    }

    pub(super) fn set_password_origin(&mut self, origin: PasswordOrigin) {
        self.password_origin = origin;
    }

    pub(super) fn set_unused_password(&mut self, effect: UnusedPassword) {
        self.unused_password = effect;
    }

    /// Whether the server has said that it belongs to no cluster.
    pub(crate) fn is_standalone(&self) -> bool {
        self.is_standalone
    }

    /// Notes that the server has reported on another connection that it belongs to no cluster.
    pub(crate) fn expect_standalone(&mut self) {
        self.is_standalone = true;
    }

    /// Accepts a server of a cluster, which otherwise ends the connection.
    pub fn expect_shard(&mut self) {
        self.expected_server = ExpectedServer::Shard;
    }

    fn send(&mut self, command: &Command, times: Times, kind: Kind<T>) -> RequestId {
        self.last_id += 1;
        let id = RequestId(self.last_id);
        self.send_as(id, command, times, kind);
        id
    }

    fn send_as(&mut self, id: RequestId, command: &Command, times: Times, kind: Kind<T>) {
        self.bundle();
        command.write(&mut self.unsent);
        self.add_outstanding(Request::new(id, times, kind));
    }

    /// Calls a script.
    pub fn call(&mut self, mut call: Call, times: Times, reply_receiver: T) -> RequestId {
        self.last_id += 1;
        let id = RequestId(self.last_id);
        if self.refuses_watermark {
            call.remove_watermark();
        }
        if let CorrelationId::Number(number) = &mut call.correlation_id {
            let correlation_id = CorrelationId::number(self.last_id, times.sent);
            *number = Some(correlation_id);
            call.command.number(correlation_id);
        }
        self.send_asking(&call, times);
        self.queue_call(&call, times.sent);
        self.add_outstanding(Request::new(id, times, Kind::Script(call, reply_receiver)));
        id
    }

    fn add_outstanding(&mut self, request: Request<T>) {
        if self.outstanding.is_empty() {
            self.silence.end_idle_time(request.times.sent);
        }
        self.outstanding.push_back(request);
    }

    /// Puts ASKING before a script of a lock that is just moving to this server.
    fn send_asking(&mut self, call: &Call, times: Times) {
        if call.asking {
            self.send_as(RequestId(0), &Command::new("ASKING"), times, Kind::Abandoned);
        }
    }

    /// Sends a plain command.
    pub fn command(&mut self, command: &Command, times: Times, reply_receiver: T) {
        self.send(command, times, Kind::Command(reply_receiver, false));
    }

    /// Sends a plain command that the server answers at once, so that a delay counts as silence.
    pub(crate) fn check(&mut self, command: &Command, times: Times, reply_receiver: T) {
        self.send(command, times, Kind::Command(reply_receiver, true));
    }

    /// Switches to RESP3 and subscribes, so that messages arrive between the replies. Each command
    /// subscribes to one channel.
    pub fn subscribe(&mut self, channels: &[Command], times: Times) {
        self.send(Command::new("HELLO").arg("3"), times, Kind::Hello3);
        self.send_subscriptions(channels, times);
    }

    /// Subscribes with RESP2, after which the connection carries only messages.
    pub fn subscribe_only(&mut self, channels: &[Command], times: Times) {
        self.messages_only = true;
        self.send_subscriptions(channels, times);
    }

    /// Subscribes to a channel in a slot of a cluster, as the server ends the subscription when the
    /// slot goes to another one.
    pub fn watch_slot(&mut self, channel: &str, times: Times) {
        self.send(Command::new("SSUBSCRIBE").arg(channel), times, Kind::Watching);
    }

    /// Ends the subscription to a slot's channel.
    pub fn unwatch_slot(&mut self, channel: String, times: Times) {
        self.send(Command::new("SUNSUBSCRIBE").arg(&channel), times, Kind::Unsubscribing(channel));
    }

    fn send_subscriptions(&mut self, channels: &[Command], times: Times) {
        for (left, channel) in (0..channels.len()).rev().zip(channels) {
            self.send(channel, times, Kind::Subscribing(left));
        }
    }

    /// Abandons an outstanding request, or all with `None`, and returns whether there was any.
    /// `undo` gets each request's reply receiver, and returns its withdrawal, if it needs one.
    ///
    /// The withdrawal follows on this connection: on another one it could overtake the request, and
    /// withdraw nothing.
    pub fn abandon(
        &mut self,
        which: Option<RequestId>,
        now: Moment,
        mut undo: impl FnMut(T) -> Option<Undo<T>>,
    ) -> bool {
        self.bundle();
        let mut found = false;
        let mut undos = Vec::new();
        for request in &mut self.outstanding {
            if which.is_some_and(|id| id != request.id) || !request.kind.has_reply_receiver() {
                continue;
            }
            found = true;
            let waited = std::mem::replace(&mut request.kind, Kind::Abandoned).reply_receiver();
            undos.extend(waited.and_then(&mut undo));
        }
        for Undo { call, deadline, reply_receiver } in undos {
            self.call(call, Times { sent: now, deadline }, reply_receiver);
        }
        found
    }

    /// The request that was sent last.
    pub fn last_request(&self) -> RequestId {
        RequestId(self.last_id)
    }

    /// Gives the request that was sent last until `deadline`, if its own is earlier.
    pub(crate) fn prolong_last_request(&mut self, deadline: Moment) {
        if let Some(Request { times, .. }) = self.outstanding.back_mut() {
            times.deadline = times.deadline.max(deadline);
        }
    }

    /// The bytes that are to be written.
    pub fn to_write(&self) -> &[u8] {
        &self.unsent
    }

    /// Notes that this many bytes were written.
    pub fn written(&mut self, count: usize) {
        self.stop_gathering();
        if count == self.unsent.len() {
            self.unsent.clear();
        } else {
            self.unsent.drain(..count);
        }
    }

    /// Reads once from the stream. Returns whether there may be more to read.
    ///
    /// # Errors
    ///
    /// The stream's errors, and `UnexpectedEof` at its end.
    pub fn receive(&mut self, stream: &mut impl Read) -> io::Result<bool> {
        let more = self.decoder.receive(stream)?;
        self.silence.note_bytes();
        Ok(more)
    }

    /// Returns the next event from the received bytes.
    pub fn next_event(&mut self) -> Option<Event<T>> {
        loop {
            if let Some(why) = &self.ended {
                while let Some(request) = self.outstanding.pop_front() {
                    if let Some(reply_receiver) = request.kind.reply_receiver() {
                        return Some(Event::Answer(reply_receiver, Err(why.clone())));
                    }
                }
                return None;
            }
            if let Some(own) = self.next_bundled_reply() {
                match self.handle_reply(own, true) {
                    None => continue,
                    event => return event,
                }
            }
            if let Some(Request { kind: Kind::Script(call, _), .. }) = self.outstanding.front()
                && let Some(own) = call.correlation_id.next_text(&mut self.decoder)
            {
                // A reply with the request's correlation id always yields an event.
                return self.handle_reply(own, true);
            }
            let event = match self.decoder.next_received()? {
                Ok(Received::Reply(Reply::List(parts)))
                    if self.messages_only || is_message(&parts) =>
                {
                    self.handle_push(parts)
                }
                Ok(Received::Reply(reply)) => self.handle_reply(reply, false),
                Ok(Received::Push(parts)) => self.handle_push(parts),
                Err(Garbled) => {
                    // The peer may be any kind of server, such as a web server.
                    let why = if self.silence.has_replied() {
                        "an answer"
                    } else {
                        "the server is not a Redis or Valkey: its answer"
                    };
                    self.end(broken(format!("{why} could not be parsed")));
                    None
                }
            };
            if event.is_some() {
                return event;
            }
        }
    }

    /// Handles the reply to the oldest request. `is_own` is true if its correlation id was already
    /// checked and stripped.
    fn handle_reply(&mut self, reply: Reply, is_own: bool) -> Option<Event<T>> {
        let Some(Request { id, times, kind, .. }) = self.outstanding.pop_front() else {
            self.end(unexpected_reply());
            return None;
        };
        self.silence.note_reply(times.sent, !self.outstanding.is_empty());
        self.check_usability(&kind, &reply);
        self.hello_error = match (&kind, &reply) {
            (Kind::ServerInfo, Reply::Error(error)) => Some(errors::read(error).maybe_done()),
            _ => None,
        };
        if matches!(kind, Kind::ServerInfo | Kind::Hello3) && self.reject_wrong_server(&reply) {
            return None;
        }
        match (kind, reply) {
            (Kind::Bundle(bundle), reply) => {
                self.handle_bundle_reply(bundle, times.sent, reply);
                None
            }
            (Kind::Address, reply) => {
                self.handle_client_info(&reply);
                None
            }
            (Kind::Script(call, reply_receiver), reply) => {
                self.handle_script_reply(id, times, call, reply_receiver, reply, is_own)
            }
            (Kind::Diagnosis(error, reply_receiver), missing) => {
                // The script has run up to the command that it may not use.
                let error = errors::read(&error.with_diagnosis(&missing)).maybe_done();
                Some(Event::Answer(reply_receiver, Err(error)))
            }
            (Kind::Command(reply_receiver, _), reply) => {
                Some(Event::Answer(reply_receiver, self.command_result(reply)))
            }
            (Kind::Watching, Reply::Error(error)) => {
                (error.code == "MOVED").then_some(Event::SlotMoved)
            }
            (Kind::Subscribing(_), Reply::Error(error)) => {
                Some(Event::NotSubscribed(errors::read(&error)))
            }
            (Kind::Hello3, Reply::Error(error)) => {
                if error.refuses_resp3() {
                    self.unusable_reason = Some(UnusableReason::NoResp3);
                }
                // The subscription behind this request runs in RESP2, after which the connection
                // accepts no other commands.
                self.end(self.unusable_cause.clone().unwrap_or(errors::read(&error)).maybe_done());
                None
            }
            (Kind::Hello3, reply) if ServerInfo::read(&reply).lacks_resp3() => {
                self.unusable_reason = Some(UnusableReason::NoResp3);
                self.end(broken("the server needs a second connection for messages"));
                None
            }
            (Kind::Login, Reply::Error(error)) => {
                self.handle_login_error(&error);
                None
            }
            (Kind::Subscribing(_) | Kind::Watching, _) => {
                self.end(broken("the answer to a subscription could not be parsed"));
                None
            }
            (
                Kind::Login
                | Kind::ServerInfo
                | Kind::Hello3
                | Kind::Unsubscribing(_)
                | Kind::Abandoned,
                _,
            ) => None,
        }
    }

    /// Notes whether a reply shows that the connection has to be replaced.
    fn check_usability(&mut self, kind: &Kind<T>, reply: &Reply) {
        if matches!(kind, Kind::Login) {
            self.is_logged_in = !matches!(reply, Reply::Error(_));
        }
        for error in reply.errors() {
            self.is_server_full |= error.is_server_full();
            let (reason, cause) = if error.is_wrong_server() {
                (UnusableReason::WrongServer, errors::read(error))
            } else if self.is_expired_login(error) {
                (UnusableReason::LoginExpired, errors::expired_login(error))
            } else {
                continue;
            };
            (self.unusable_reason, self.unusable_cause) = (Some(reason), Some(cause));
        }
    }

    /// Handles the reply to a script. Returns `None` if the script is resent, or diagnosed first.
    fn handle_script_reply(
        &mut self,
        id: RequestId,
        times: Times,
        mut call: Call,
        reply_receiver: T,
        reply: Reply,
        is_own: bool,
    ) -> Option<Event<T>> {
        match reply {
            // The bundle has not executed this member, so send it alone.
            Reply::Nil if is_own => {
                self.send_as(id, &call.command.clone(), times, Kind::Script(call, reply_receiver));
            }
            Reply::Error(error) if error.is_unknown_script() => {
                if !self.is_source_on_its_way(&call) {
                    call.command = call.with_source();
                }
                self.send_asking(&call, times);
                self.send_as(id, &call.command.clone(), times, Kind::Script(call, reply_receiver));
            }
            // A user's ACL may lack the watermark, and a hosted server may get more shards.
            Reply::Error(error)
                if call.watermark == WatermarkKey::Present && error.refuses_keys() =>
            {
                call.remove_watermark();
                self.send_asking(&call, times);
                self.send_as(id, &call.command.clone(), times, Kind::Script(call, reply_receiver));
            }
            Reply::Error(error) if error.is_unnamed() => {
                self.send_as(id, &call.diagnosis(), times, Kind::Diagnosis(error, reply_receiver));
            }
            reply => {
                if call.watermark == WatermarkKey::Removed
                    && !matches!(reply, Reply::Error(_))
                    && !std::mem::replace(&mut self.refuses_watermark, true)
                {
                    log!(warn, "{WATERMARK_REFUSED}");
                }
                let own = if is_own { Some(reply) } else { call.correlation_id.strip_from(reply) };
                return Some(Event::Answer(reply_receiver, self.script_result(own, call.once)));
            }
        }
        None
    }

    /// Whether an outstanding request gives the server this call's script. A source is as long as
    /// fifty calls, so a whole window of them would hold up the renewals. Behind a proxy, that
    /// request may go to another server.
    fn is_source_on_its_way(&self, call: &Call) -> bool {
        let has_source = |request: &Request<T>| {
            matches!(&request.kind, Kind::Script(other, _)
                if other.script_id() == call.script_id() && other.command.args().next() == Some(b"EVAL"))
        };
        !matches!(self.peer(), Peer::Unknown) && self.outstanding.iter().rev().any(has_source)
    }

    /// Whether this error means that the server no longer accepts the connection's login.
    fn is_expired_login(&self, error: &ServerError) -> bool {
        self.is_logged_in && error.is_auth_error()
    }

    /// Returns the result of a plain command. An expired login is retryable, as for a script.
    fn command_result(&self, reply: Reply) -> Result<Reply> {
        match reply {
            Reply::Error(error) if self.is_expired_login(&error) => {
                Err(errors::expired_login(&error))
            }
            reply => reply.into_result(),
        }
    }

    /// Returns the result of a script. `own` is `None` if the reply belongs to another request.
    /// `once` is [`Call::once`].
    fn script_result(&mut self, own: Option<Reply>, once: bool) -> Result<Reply> {
        let Some(reply) = own else {
            log!(
                warn,
                "a server or proxy sent the answer to another request, so the connection is closed"
            );
            let why = broken("the answer to another request came");
            self.end(why.clone());
            return Err(why);
        };
        // If this server had the locks before, it was replaced, and a retry reaches the new
        // primary. A server that never had them keeps refusing.
        let replaced = (self.silence.has_served() || self.is_known_primary)
            && self.unusable_reason == Some(UnusableReason::WrongServer);
        // Callers retry at once only after an ambiguous error that is not marked as a refusal.
        match reply {
            Reply::Error(error) if self.is_expired_login(&error) => {
                Err(errors::expired_login(&error).maybe_done())
            }
            Reply::Error(error) if replaced && error.is_wrong_server() => {
                Err(errors::read(&error).maybe_done())
            }
            Reply::Error(error) => Err(errors::from_script(&error, self.peer(), once)),
            reply => reply.into_result().inspect(|_| self.silence.note_served()),
        }
    }

    fn peer(&self) -> Peer {
        match self.expected_server {
            ExpectedServer::Shard => Peer::Shard,
            ExpectedServer::Single if !self.is_standalone => Peer::Unknown,
            ExpectedServer::Single | ExpectedServer::Primary => Peer::Single,
        }
    }

    fn handle_login_error(&mut self, error: &ServerError) {
        if self.unused_password != UnusedPassword::Fails && error.is_unused_password() {
            if self.unused_password == UnusedPassword::Warns {
                log!(warn, "the server does not require a password, but a password was supplied");
            }
            return;
        }
        let why = errors::read(error).maybe_done();
        let why = if error.refuses_password() {
            self.password_origin.add_to(why, "password")
        } else {
            why
        };
        let why = if self.password_may_change { why.retryable() } else { why };
        if self.outstanding.iter().any(|next| matches!(next.kind, Kind::ServerInfo)) {
            self.login_error = Some(why);
        } else {
            self.end(why);
        }
    }

    /// Checks a reply to HELLO or INFO. If the server is of the wrong kind, or has refused the
    /// login, ends the connection and returns true.
    fn reject_wrong_server(&mut self, reply: &Reply) -> bool {
        let info = ServerInfo::read(reply);
        self.is_standalone |= info.mode == Some("standalone");
        self.is_redis_6_0 |= info.is_redis_6_0();
        let why = if info.mode == Some("sentinel") {
            self.unusable_reason = Some(UnusableReason::Sentinel);
            Some(Error::unavailable("the server is a Sentinel, which has no locks"))
        } else if self.login_error.is_some() {
            self.login_error.take()
        } else if info.mode == Some("cluster") && self.expected_server != ExpectedServer::Shard {
            Some(errors::unexpected_cluster())
        } else if self.expected_server == ExpectedServer::Primary && info.role == Some("replica") {
            self.unusable_reason = Some(UnusableReason::WrongServer);
            Some(Error::unavailable(
                "the server is a replica, as its Sentinels have not agreed on a primary yet",
            ))
        } else {
            None
        };
        let ends = why.is_some();
        if let Some(why) = why {
            self.end(why.maybe_done());
        }
        ends
    }

    fn handle_push(&mut self, parts: Vec<Reply>) -> Option<Event<T>> {
        match parts.first().and_then(Reply::text) {
            Some("message" | "smessage") => match parts.into_iter().nth(2) {
                Some(Reply::Text(message)) => Some(Event::Message(message)),
                _ => None,
            },
            // The connection tracks no key, so only a flush invalidates anything.
            Some("invalidate") => Some(Event::Flushed),
            // This message is the reply to a subscription.
            Some("subscribe" | "ssubscribe") => {
                if !self.outstanding.front()?.kind.is_subscription() {
                    self.end(broken("a subscription came without a request"));
                    return None;
                }
                let subscribed = self.outstanding.pop_front()?.kind;
                matches!(subscribed, Kind::Subscribing(0)).then_some(Event::Subscribed)
            }
            Some("sunsubscribe") => {
                let channel = parts.get(1).and_then(Reply::text).unwrap_or_default();
                let next = self.outstanding.front().map(|request| &request.kind);
                if matches!(next, Some(Kind::Unsubscribing(left)) if left == channel) {
                    // This message is the reply to our own SUNSUBSCRIBE.
                    self.outstanding.pop_front();
                    return None;
                }
                if !channel.starts_with(SLOT_CHANNEL) {
                    self.end(broken("the server's slots have moved to another server"));
                }
                Some(Event::SlotMoved)
            }
            _ => None,
        }
    }

    /// Ends the connection, and fails all outstanding requests with `why`. Drain the earlier events
    /// first, or they are lost.
    pub fn end(&mut self, why: Error) {
        self.unsent.clear();
        self.needed_reset = self.needs_reset();
        self.ended.get_or_insert(why);
    }

    /// Returns when to check whether the server is silent. That applies only if it has served before
    /// and the oldest call or check that is still wanted may be retried, which leaves time for that retry.
    pub fn next_silence_check(&self) -> Moment {
        let mut kinds = self.outstanding.iter().map(|request| &request.kind);
        let is_skipped = |kind: &Kind<T>| matches!(kind, Kind::Abandoned | Kind::Command(_, false));
        match kinds.find(|kind| !kind.serves_bundles() && !is_skipped(kind)) {
            Some(Kind::Script(call, _)) if !call.once => self.silence.next_check(),
            Some(Kind::Command(..)) => self.silence.next_check(),
            _ => Moment::NEVER,
        }
    }

    /// Abandons the requests whose deadline has passed and, if the connection is dead, all that may
    /// be retried. Returns their purposes.
    pub fn expire(&mut self, now: Moment) -> Vec<T> {
        self.bundle();
        self.silence.check(now);
        let is_dead = self.next_silence_check() <= now;
        let busy_until = self.silence.busy_until();
        let mut late = Vec::new();
        let mut not_open = false;
        for request in &mut self.outstanding {
            let is_over = match &request.kind {
                Kind::Script(call, _) if is_dead => !call.once || request.times.deadline <= now,
                Kind::Command(_, true) if is_dead => true,
                kind => kind.is_awaited() && request.deadline(busy_until) <= now,
            };
            if !is_over {
                continue;
            }
            match std::mem::replace(&mut request.kind, Kind::Abandoned).reply_receiver() {
                Some(reply_receiver) => late.push(reply_receiver),
                None => not_open = true,
            }
        }
        let oldest = self.outstanding.front().map(|request| request.times.sent);
        let silent = oldest.is_some_and(|sent| self.silence.has_lasted(sent, now));
        if not_open {
            self.end(timed_out());
        } else if !late.is_empty() && silent {
            self.unusable_reason.get_or_insert(UnusableReason::Silent);
        }
        late
    }

    /// Abandons all requests except those that must run only once, and returns their receivers.
    /// `None`, and no change, if no such request is outstanding.
    pub(crate) fn abandon_all_but_once_only(&mut self) -> Option<Vec<T>> {
        let is_once = |kind: &Kind<T>| matches!(kind, Kind::Script(call, _) if call.once);
        self.outstanding.iter().find(|request| is_once(&request.kind))?;
        self.bundle();
        let kinds = self.outstanding.iter_mut().map(|request| &mut request.kind);
        let others = kinds.filter(|kind| kind.has_reply_receiver() && !is_once(kind));
        Some(
            others
                .filter_map(|kind| std::mem::replace(kind, Kind::Abandoned).reply_receiver())
                .collect(),
        )
    }

    /// Returns when to call [`expire`](Self::expire) next.
    pub fn next_deadline(&self) -> Moment {
        let awaited = self.outstanding.iter().filter(|request| request.kind.is_awaited());
        let deadlines = awaited.map(|request| request.deadline(self.silence.busy_until()));
        deadlines.fold(self.next_silence_check(), Moment::min)
    }

    /// Whether a request that must not arrive late has no reply, even if the connection has ended
    /// since.
    pub(crate) fn needs_reset(&self) -> bool {
        self.needed_reset || self.outstanding.iter().any(|request| !request.may_arrive_late)
    }

    /// Whether replies are outstanding, awaited or not.
    pub fn is_busy(&self) -> bool {
        !self.outstanding.is_empty()
    }

    /// Whether a caller waits for a reply.
    pub fn is_awaited(&self) -> bool {
        self.outstanding.iter().any(|request| request.kind.is_awaited())
    }

    /// Whether a reply has just arrived for which
    /// [`measure_round_trip`](Self::measure_round_trip) is due.
    pub fn needs_round_trip(&self) -> bool {
        self.silence.needs_round_trip()
    }

    /// Adjusts the silence limit to the round trip of that reply. The time to connect may have been
    /// that of a nearby proxy, or of an outage.
    pub fn measure_round_trip(&mut self, now: Moment) {
        self.silence.measure_round_trip(now);
    }

    /// Whether any command of the login is outstanding.
    pub fn is_logging_in(&self) -> bool {
        let begins = |kind: &Kind<T>| matches!(kind, Kind::Login | Kind::ServerInfo);
        self.outstanding.iter().any(|request| begins(&request.kind))
    }

    /// Whether the connection may take a new request. False after an unsolicited reply, which would
    /// be mistaken for the new request's.
    pub fn is_usable(&self) -> bool {
        let is_behind = self.outstanding.is_empty() && self.decoder.has_reply();
        self.ended.is_none() && self.unusable_reason.is_none() && !is_behind
    }

    /// Returns the error with which the server refused the login, or its HELLO or INFO.
    pub(crate) fn refusal(&self) -> Option<&Error> {
        self.login_error.as_ref().or(self.hello_error.as_ref())
    }

    /// Why the connection has ended, if it has.
    pub fn why_ended(&self) -> Option<&Error> {
        self.ended.as_ref()
    }

    /// Returns the error for requests that fail because the connection has ended or is unusable.
    pub(crate) fn why_unusable(&self) -> Option<Error> {
        let cause = |_| self.unusable_cause.clone().map_or_else(timed_out, Error::maybe_done);
        self.ended.clone().or_else(|| self.unusable_reason.map(cause))
    }

    /// Marks the connection as unusable, because of a failure on another connection.
    pub(crate) fn distrust(&mut self, reason: UnusableReason, why: Error) {
        if self.unusable_reason.is_none() {
            (self.unusable_reason, self.unusable_cause) = (Some(reason), Some(why));
        }
    }

    /// Whether the server has refused this connection at `maxclients`.
    pub(crate) fn is_server_full(&self) -> bool {
        self.is_server_full
    }

    /// Whether the server has replied at all.
    pub fn has_replied(&self) -> bool {
        self.silence.has_replied()
    }

    /// Why the connection must not be used for new requests, if the server is the reason.
    pub fn unusable_reason(&self) -> Option<UnusableReason> {
        self.unusable_reason
    }
}

/// The error of a connection on which the server has sent more than it was asked for.
pub(crate) fn unexpected_reply() -> Error {
    broken("an answer came without a request")
}

/// The error of a request that was not answered in time.
pub(crate) fn timed_out() -> Error {
    Error::unavailable("the server did not answer in time").maybe_done()
}

#[cfg(test)]
#[path = "connection_tests.rs"]
mod tests;
