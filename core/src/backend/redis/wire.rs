//! The protocol of one connection to a Redis, as a state machine without I/O.
//!
//! The input is the requests to send, the bytes that have come, and the time. The output is the
//! bytes to write, and the answers. The owner of the socket moves the bytes (`io`):
//!
//! ```text
//! call, subscribe, abandon ──► to_write ──► socket
//!               next_event ◄── receive  ◄── socket
//! ```
//!
//! An answer belongs to the oldest outstanding request, also when nobody waits for it any more.

mod bundles;

use std::collections::VecDeque;
use std::io::{self, Read};
use std::time::Duration;

use self::bundles::Bundles;
use super::command::Command;
use super::introduction::Introduction;
use super::mark::Mark;
use super::protocol::Call;
use super::refusal;
use super::request::{Kind, Request};
pub use super::request::{RequestId, Times, Undo};
use super::resp::{Decoder, Garbled, Received, Reply, ServerError, is_message};
use super::slots::SLOT_CHANNEL;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};

/// A server that is silent for a shorter time is busy, and not gone. New connections would give it
/// more to do, and cut off renewals that are on their way.
const SHORTEST_SILENCE: Duration = Duration::from_millis(900);

/// A connection that knows what it was asked. `T` says what a request is for, and comes back with
/// its answer.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Wire<T> {
    decoder: Decoder,
    unsent: Vec<u8>,
    outstanding: VecDeque<Request<T>>,
    last_id: u64,
    /// The time without an answer after which the connection counts as dead: some round trips.
    silence_limit: Duration,
    /// Whether only messages come on this connection. With RESP2 they are lists, as some answers
    /// are.
    messages_only: bool,
    /// Why the connection has ended.
    ended: Option<Error>,
    /// Why the server refused our login. The connection ends only once the server has said what it
    /// is.
    not_let_in: Option<Error>,
    /// The error that came in place of what the server is. The server may close the connection
    /// after it.
    turned_away: Option<Error>,
    /// Whether a refused password may be the right one soon.
    password_may_change: bool,
    wanted: Wanted,
    /// Whether the server has accepted a command of the login.
    is_logged_in: bool,
    doubt: Option<Doubt>,
    /// The error that showed the doubt, if the connection has not ended with it.
    doubted_for: Option<Error>,
    /// Whether the server has answered at all.
    was_answered: bool,
    /// Whether the server has carried out a script here, or the connection was idle for long: the
    /// server may have died since.
    has_served: bool,
    /// When the server was last known to be alive.
    alive_at: Moment,
    has_heard: bool,
    /// When the request was sent that was answered first. Set until [`Wire::tell_time`] is called.
    first_sent: Option<Moment>,
    /// `None` unless the connection may send several requests as one call.
    bundles: Option<Box<Bundles>>,
}

/// The kind of server that the connection has to lead to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Wanted {
    /// A single server.
    Alone,
    /// The primary that Sentinels named.
    Primary,
    /// A server of a cluster.
    Shard,
}

/// Why a connection must not be used for new requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Doubt {
    /// The server does not answer, or something in between swallows what is sent.
    Silent,
    /// The server is not the one that has the locks.
    AnotherServer,
    /// The server speaks only RESP2.
    NoMessages,
    /// The server is a Sentinel, and knows where the locks are.
    Sentinel,
    /// The server no longer accepts the login that it accepted before.
    LoginExpired,
}

impl Doubt {
    /// Whether the server may still have the locks, and hand them on. It passes over a waiter whose
    /// client has no subscription. So a subscribed socket stays open, unread, until its
    /// replacement is subscribed, or for [`RETIRED`](Self::RETIRED) at most.
    pub(crate) fn keeps_subscription(self) -> bool {
        matches!(self, Self::Silent | Self::LoginExpired)
    }

    /// No heartbeat keeps a waiter's place for longer.
    pub(crate) const RETIRED: Duration = Duration::from_secs(30);
}

/// What a connection has to tell.
#[derive(Debug)]
pub enum Event<T> {
    /// The answer to a request, or why there is none.
    Answer(T, Result<Reply>),
    /// A message on a channel.
    Message(Vec<u8>),
    /// Messages come from now on.
    Subscribed,
    /// The server refuses to send messages.
    NotSubscribed(Error),
    /// In a cluster, a slot has gone to another server.
    SlotMoved,
}

/// The error of a connection that broke: the server may have carried out what it was sent.
pub(crate) fn broken(why: impl std::fmt::Display) -> Error {
    Error::unavailable(format!("the connection failed: {why}")).maybe_done()
}

impl<T> Wire<T> {
    /// A new connection, on which a round trip takes this long. Requests may follow at once, as
    /// they go behind the login. Commands of the login other than AUTH and SELECT ask what the
    /// server is, and may be refused.
    pub fn new(login: &[Command], round_trip: Duration, times: Times) -> Self {
        let mut wire = Self {
            decoder: Decoder::default(),
            unsent: Vec::with_capacity(1024),
            outstanding: VecDeque::new(),
            last_id: 0,
            silence_limit: (round_trip * 3).max(SHORTEST_SILENCE),
            messages_only: false,
            ended: None,
            not_let_in: None,
            turned_away: None,
            password_may_change: false,
            wanted: Wanted::Alone,
            is_logged_in: false,
            doubt: None,
            doubted_for: None,
            was_answered: false,
            has_served: false,
            alive_at: times.sent,
            has_heard: false,
            first_sent: None,
            bundles: None,
        };
        for command in login {
            let must = matches!(command.args().next(), Some(b"AUTH" | b"SELECT"));
            wire.send(command, times, if must { Kind::Login } else { Kind::Introduction });
        }
        wire
    }

    /// Accepts only a primary: a replica that says so at the login ends the connection.
    pub fn insist_on_primary(&mut self) {
        self.wanted = Wanted::Primary;
    }

    /// Notes that a refused password may be the right one soon. Then the error may pass.
    pub fn expect_new_password(&mut self) {
        self.password_may_change = true;
    }

    /// Accepts a server of a cluster, which otherwise ends the connection.
    pub fn expect_shard(&mut self) {
        self.wanted = Wanted::Shard;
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
        self.expect(Request { id, times, kind });
    }

    /// Calls a script.
    pub fn call(&mut self, mut call: Call, times: Times, purpose: T) -> RequestId {
        self.last_id += 1;
        let id = RequestId(self.last_id);
        if let Mark::Number(number) = &mut call.mark {
            let mark = Mark::number(self.last_id, times.sent);
            *number = Some(mark);
            call.command.number(mark);
        }
        self.ask_if_moving(&call, times);
        self.put_call(&call, times.sent);
        self.expect(Request { id, times, kind: Kind::Script(call, purpose) });
        id
    }

    fn expect(&mut self, request: Request<T>) {
        if self.outstanding.is_empty() {
            if !self.has_served && self.was_answered {
                self.has_served = request.times.sent.since(self.alive_at) >= self.silence_limit;
            }
            (self.alive_at, self.has_heard) = (request.times.sent, false);
        }
        self.outstanding.push_back(request);
    }

    /// Puts ASKING before a script of a lock that is just moving to this server.
    fn ask_if_moving(&mut self, call: &Call, times: Times) {
        if call.asking {
            self.send_as(RequestId(0), &Command::new("ASKING"), times, Kind::GivenUp);
        }
    }

    /// Sends a plain command.
    pub fn command(&mut self, command: &Command, times: Times, purpose: T) {
        self.send(command, times, Kind::Command(purpose));
    }

    /// Has messages come on this connection, between the answers. Each command subscribes to one
    /// channel.
    pub fn subscribe(&mut self, channels: &[Command], times: Times) {
        self.send(Command::new("HELLO").arg("3"), times, Kind::Greeting);
        self.send_subscriptions(channels, times);
    }

    /// Has only messages come on this connection from here on, as RESP2 needs it.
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

    /// Gives up a request that was not answered yet, or all of them, and sends a withdrawal for
    /// each. That goes behind the request on this very connection: on another one it could overtake
    /// the request, and withdraw nothing. `undo` gets the request's receiver, and returns what to
    /// send, if anything. Returns whether there was such a request.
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
            if which.is_some_and(|id| id != request.id) || !request.kind.has_purpose() {
                continue;
            }
            found = true;
            let waited = std::mem::replace(&mut request.kind, Kind::GivenUp).purpose();
            undos.extend(waited.and_then(&mut undo));
        }
        for Undo { call, deadline, purpose } in undos {
            self.call(call, Times { sent: now, deadline }, purpose);
        }
        found
    }

    /// The request that was sent last.
    pub fn last_request(&self) -> RequestId {
        RequestId(self.last_id)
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
        self.has_heard = true;
        Ok(more)
    }

    /// The next event of what was received.
    pub fn next_event(&mut self) -> Option<Event<T>> {
        loop {
            if let Some(why) = &self.ended {
                while let Some(request) = self.outstanding.pop_front() {
                    if let Some(purpose) = request.kind.purpose() {
                        return Some(Event::Answer(purpose, Err(why.clone())));
                    }
                }
                return None;
            }
            if let Some(own) = self.next_of_bundle() {
                match self.answer(own, true) {
                    None => continue,
                    event => return event,
                }
            }
            if let Some(Request { kind: Kind::Script(call, _), .. }) = self.outstanding.front()
                && let Some(own) = call.mark.next_text(&mut self.decoder)
            {
                // A script's answer is an event, always.
                return self.answer(own, true);
            }
            let event = match self.decoder.next_received()? {
                Ok(Received::Reply(Reply::List(parts)))
                    if self.messages_only || is_message(&parts) =>
                {
                    self.push(parts)
                }
                Ok(Received::Reply(reply)) => self.answer(reply, false),
                Ok(Received::Push(parts)) => self.push(parts),
                Err(Garbled) => {
                    // This may be any server, such as one for web pages.
                    let why = if self.was_answered {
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

    /// Takes a reply as the answer to the oldest request. `is_own` if its mark was found and taken
    /// off.
    fn answer(&mut self, reply: Reply, is_own: bool) -> Option<Event<T>> {
        let Some(Request { id, times, kind }) = self.outstanding.pop_front() else {
            self.end(unexpected_answer());
            return None;
        };
        if !self.was_answered {
            self.was_answered = true;
            self.first_sent = Some(times.sent);
        }
        self.look_for_doubt(&kind, &reply);
        self.turned_away = match (&kind, &reply) {
            (Kind::Introduction, Reply::Error(error)) => Some(refusal::read(error).maybe_done()),
            _ => None,
        };
        if matches!(kind, Kind::Introduction | Kind::Greeting) && self.is_none_of_ours(&reply) {
            return None;
        }
        match (kind, reply) {
            (Kind::Bundle(bundle), reply) => {
                self.bundle_answered(bundle, times.sent, reply);
                None
            }
            (Kind::Address, reply) => {
                self.address_told(&reply);
                None
            }
            (Kind::Script(call, purpose), reply) => {
                self.script_answered(id, times, call, purpose, reply, is_own)
            }
            (Kind::Diagnosis(error, purpose), missing) => {
                // The script has run up to the command that it may not use.
                let error = refusal::read(&error.named(&missing)).maybe_done();
                Some(Event::Answer(purpose, Err(error)))
            }
            (Kind::Command(purpose), reply) => Some(Event::Answer(purpose, reply.into_result())),
            (Kind::Watching, Reply::Error(error)) => {
                (error.code == "MOVED").then_some(Event::SlotMoved)
            }
            (Kind::Subscribing(_), Reply::Error(error)) => {
                Some(Event::NotSubscribed(refusal::read(&error)))
            }
            (Kind::Greeting, Reply::Error(error)) => {
                if error.is_about_protocol() {
                    self.doubt = Some(Doubt::NoMessages);
                }
                // With RESP2, the subscription behind this request would leave the connection to
                // messages alone.
                self.end(refusal::read(&error).maybe_done());
                None
            }
            // miniredis accepts RESP3, but refuses requests on a subscribed connection, as in RESP2.
            (Kind::Greeting, reply) if Introduction::read(&reply).server == Some("miniredis") => {
                self.doubt = Some(Doubt::NoMessages);
                self.end(broken("miniredis needs a second connection for messages"));
                None
            }
            (Kind::Login, Reply::Error(error)) => {
                self.login_refused(&error);
                None
            }
            (Kind::Subscribing(_) | Kind::Watching, _) => {
                self.end(broken("the answer to a subscription could not be parsed"));
                None
            }
            (
                Kind::Login
                | Kind::Introduction
                | Kind::Greeting
                | Kind::Unsubscribing(_)
                | Kind::GivenUp,
                _,
            ) => None,
        }
    }

    /// Notes whether a reply shows that the connection has to be replaced.
    fn look_for_doubt(&mut self, kind: &Kind<T>, reply: &Reply) {
        if matches!(kind, Kind::Login) {
            self.is_logged_in = !matches!(reply, Reply::Error(_));
        }
        for error in reply.errors() {
            let (doubt, cause) = if error.is_of_another_server() {
                (Doubt::AnotherServer, refusal::read(error))
            } else if self.is_logged_in && error.is_about_login() {
                (Doubt::LoginExpired, refusal::of_expired_login(error))
            } else {
                continue;
            };
            (self.doubt, self.doubted_for) = (Some(doubt), Some(cause));
        }
    }

    /// Takes a reply as the answer to a script, unless the server has to be asked again.
    fn script_answered(
        &mut self,
        id: RequestId,
        times: Times,
        call: Call,
        purpose: T,
        reply: Reply,
        is_own: bool,
    ) -> Option<Event<T>> {
        match reply {
            // Its bundle has not carried it out.
            Reply::Nil if is_own => {
                self.send_as(id, &call.command.clone(), times, Kind::Script(call, purpose));
            }
            Reply::Error(error) if error.is_unknown_script() => {
                self.ask_if_moving(&call, times);
                self.send_as(id, &call.with_source(), times, Kind::Script(call, purpose));
            }
            Reply::Error(error) if error.is_unnamed() => {
                self.send_as(id, &call.diagnosis(), times, Kind::Diagnosis(error, purpose));
            }
            reply => {
                let own = if is_own { Some(reply) } else { call.mark.take_off(reply) };
                return Some(Event::Answer(purpose, self.own_answer(own)));
            }
        }
        None
    }

    /// The answer to a script. `own` is `None` if the reply belongs to another request.
    fn own_answer(&mut self, own: Option<Reply>) -> Result<Reply> {
        let Some(reply) = own else {
            tracing::warn!(
                "a server or proxy sent the answer to another request, so the connection is closed"
            );
            let why = broken("the answer to another request came");
            self.end(why.clone());
            return Err(why);
        };
        // This server had the locks before. A caller that repeats the request reaches the one that
        // took over. A server that never had them refuses for good.
        let replaced = self.has_served && self.doubt == Some(Doubt::AnotherServer);
        // Callers repeat at once only what may have been carried out.
        match reply {
            Reply::Error(error) if self.is_logged_in && error.is_about_login() => {
                Err(refusal::of_expired_login(&error).maybe_done())
            }
            Reply::Error(error)
                if self.wanted != Wanted::Shard && error.is_of_unsettled_cluster() =>
            {
                Err(refusal::of_proxied_cluster(&error))
            }
            Reply::Error(error) if replaced || error.may_follow_changes() => {
                Err(refusal::read(&error).maybe_done())
            }
            reply => reply.into_result().inspect(|_| self.has_served = true),
        }
    }

    fn login_refused(&mut self, error: &ServerError) {
        let why = refusal::read(error).maybe_done();
        let why = if self.password_may_change { why.may_pass() } else { why };
        if self.outstanding.iter().any(|next| matches!(next.kind, Kind::Introduction)) {
            self.not_let_in = Some(why);
        } else {
            self.end(why);
        }
    }

    /// Looks at what a server says of itself. If it is not the kind that we want, this ends the
    /// connection and returns true.
    fn is_none_of_ours(&mut self, said: &Reply) -> bool {
        let about = Introduction::read(said);
        let why = if about.mode == Some("sentinel") {
            self.doubt = Some(Doubt::Sentinel);
            Some(Error::unavailable("the server is a Sentinel, which has no locks"))
        } else if self.not_let_in.is_some() {
            self.not_let_in.take()
        } else if about.mode == Some("cluster") && self.wanted != Wanted::Shard {
            Some(refusal::of_cluster())
        } else if self.wanted == Wanted::Primary && about.role == Some("replica") {
            self.doubt = Some(Doubt::AnotherServer);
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

    fn push(&mut self, parts: Vec<Reply>) -> Option<Event<T>> {
        match parts.first().and_then(Reply::text) {
            Some("message" | "smessage") => match parts.into_iter().nth(2) {
                Some(Reply::Text(message)) => Some(Event::Message(message)),
                _ => None,
            },
            // This message is the answer to a subscription.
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
                    // This message is the answer to our own SUNSUBSCRIBE.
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

    /// Ends the connection for this reason, which all waiting callers get. Take the events that had
    /// come before first.
    pub fn end(&mut self, why: Error) {
        self.unsent.clear();
        self.ended.get_or_insert(why);
    }

    /// When the connection counts as dead, if the server stays silent. That is so only for a server
    /// that has served before and was asked for something that may be repeated: then there is time
    /// left to ask on another connection.
    pub fn silent_at(&self) -> Moment {
        let mut kinds = self.outstanding.iter().map(|request| &request.kind);
        match kinds.find(|kind| !kind.is_for_bundles()) {
            Some(Kind::Script(call, _)) if self.has_served && !call.once => {
                self.alive_at + self.silence_limit
            }
            _ => Moment::NEVER,
        }
    }

    /// Gives up the requests whose time is over and, if the connection is dead, all that may be
    /// repeated. Returns their receivers.
    pub fn expire(&mut self, now: Moment) -> Vec<T> {
        self.bundle();
        if std::mem::take(&mut self.has_heard) {
            self.alive_at = now;
        }
        let is_dead = self.silent_at() <= now;
        let mut late = Vec::new();
        let mut not_open = false;
        for request in &mut self.outstanding {
            let is_over = match &request.kind {
                Kind::Script(call, _) if is_dead => !call.once || request.times.deadline <= now,
                kind => kind.is_awaited() && request.times.deadline <= now,
            };
            if !is_over {
                continue;
            }
            match std::mem::replace(&mut request.kind, Kind::GivenUp).purpose() {
                Some(purpose) => late.push(purpose),
                None => not_open = true,
            }
        }
        let oldest = self.outstanding.front().map(|request| request.times.sent);
        let silent = oldest.is_some_and(|sent| now.since(sent) >= self.silence_limit);
        if not_open {
            self.end(too_late());
        } else if !late.is_empty() && silent {
            self.doubt.get_or_insert(Doubt::Silent);
        }
        late
    }

    /// The next moment at which the time of a request is over.
    pub fn next_deadline(&self) -> Moment {
        let awaited = self.outstanding.iter().filter(|request| request.kind.is_awaited());
        awaited.map(|request| request.times.deadline).fold(self.silent_at(), Moment::min)
    }

    /// Whether answers are outstanding, awaited or not.
    pub fn is_busy(&self) -> bool {
        !self.outstanding.is_empty()
    }

    /// Whether this request, or an earlier one, is outstanding.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn is_behind(&self, request: RequestId) -> bool {
        self.outstanding.iter().any(|outstanding| outstanding.id.0 <= request.0)
    }

    /// Whether somebody waits for an answer.
    pub fn is_awaited(&self) -> bool {
        self.outstanding.iter().any(|request| request.kind.is_awaited())
    }

    /// Whether the first answer has just come. Then [`tell_time`](Self::tell_time) is to be called.
    pub fn wants_time(&self) -> bool {
        self.first_sent.is_some()
    }

    /// Learns from the first answer how far away the server is. The socket may have been opened to
    /// something nearer: a proxy on this machine.
    pub fn tell_time(&mut self, now: Moment) {
        if let Some(sent) = self.first_sent.take() {
            self.silence_limit = self.silence_limit.max(now.since(sent) * 3);
        }
    }

    /// Whether user, password and database have not been accepted yet, or we don't know yet what
    /// the server is.
    pub fn is_logging_in(&self) -> bool {
        let begins = |kind: &Kind<T>| matches!(kind, Kind::Login | Kind::Introduction);
        self.outstanding.iter().any(|request| begins(&request.kind))
    }

    /// Whether the connection may be used for a new request. An answer that nobody has asked for
    /// would be taken for the answer to that.
    pub fn is_usable(&self) -> bool {
        let is_behind = self.outstanding.is_empty() && self.decoder.has_answer();
        self.ended.is_none() && self.doubt.is_none() && !is_behind
    }

    /// The server's last answer, if that refused the login.
    pub(crate) fn refusal(&self) -> Option<&Error> {
        self.not_let_in.as_ref().or(self.turned_away.as_ref())
    }

    /// Why the connection has ended, if it has.
    pub fn why_ended(&self) -> Option<&Error> {
        self.ended.as_ref()
    }

    /// The error for requests that are cut off because the connection has ended or is doubted.
    pub(crate) fn why_unusable(&self) -> Option<Error> {
        let doubted = |_| self.doubted_for.clone().map_or_else(too_late, Error::maybe_done);
        self.ended.clone().or_else(|| self.doubt.map(doubted))
    }

    /// The connection's [`doubt`](Self::doubt), with the error that says why.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn doubt_and_cause(&self) -> Option<(Doubt, Error)> {
        Some((self.doubt?, self.why_unusable()?))
    }

    /// Whether the server has answered at all.
    pub fn was_answered(&self) -> bool {
        self.was_answered
    }

    /// Why the connection must not be used for new requests, if the server is the reason.
    pub fn doubt(&self) -> Option<Doubt> {
        self.doubt
    }
}

/// The error of a connection on which the server has sent more than it was asked for.
pub(crate) fn unexpected_answer() -> Error {
    broken("an answer came without a request")
}

/// The error of a request that was not answered in time.
pub(crate) fn too_late() -> Error {
    Error::unavailable("the server did not answer in time").maybe_done()
}

#[cfg(test)]
#[path = "wire_tests.rs"]
mod tests;
