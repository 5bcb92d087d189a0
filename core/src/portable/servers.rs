//! The connections to servers, without their bytes' way: opened, logged in, tried out, judged to be dead. The
//! host has the sockets.

mod ending;
mod retiring;
mod watching;

use std::collections::VecDeque;
use std::sync::Arc;

use self::retiring::Retired;
use super::about::{About, Place, Tls};
use super::cluster::Tags;
use super::links::behind;
use super::opening::Opening;
use super::replicating::{Replicating, Step};
use crate::backend::Replicated;
use crate::backend::redis::command::Command;
use crate::backend::redis::protocol::{Call, PushMode, Speaker};
use crate::backend::redis::resp::Reply;
use crate::backend::redis::slots::channel_beside;
use crate::backend::redis::wire::{
    Doubt, Event, RequestId, Times, Undo, Wire, broken, too_late, unexpected_answer,
};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::tls::handshake;
use crate::base::url::Host;
use crate::decisions::machine::numbered::Numbered;

/// What became of a server or of a request.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) enum News {
    /// Open a connection.
    Connect(u32, Place),
    Close(u32),
    /// This server can be asked now. `again`: it could before, and may have forgotten everything meanwhile, or be
    /// another one.
    Opened {
        server: u32,
        again: bool,
    },
    /// It is to be opened once more, after its address was looked up.
    Again {
        server: u32,
    },
    /// It can't be reached, or is of no use.
    Failed {
        server: u32,
        error: Error,
    },
    /// The connection to it is gone; calls that waited for an answer have failed before.
    Lost {
        server: u32,
    },
    /// The answer to a request.
    Answer {
        request: u64,
        connection: u32,
        answer: Result<Reply>,
    },
    /// What came of having replicas know of leases.
    Replicated {
        request: u64,
        each: Result<Vec<Result<Replicated>>>,
    },
    /// One of its slots has gone to another server.
    SlotMoved {
        server: u32,
    },
    /// A message came.
    Message {
        server: u32,
        payload: Vec<u8>,
    },
}

/// Hash tags whose slots are far apart: several servers that have the slots in equal parts don't have both on one.
const FAR_APART: [&str; 2] = ["2", "0"];
const ANNOUNCED: &str = "check that the server runs; if its announced address can't be reached \
    from here (containers, NAT), or has no TLS, map it: ?announced=10.0.0.5:6379=localhost:7001";

/// What was sent on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Sent {
    /// Whether the login was accepted.
    Login,
    /// Whether a message reaches anybody.
    Publish,
    /// Whether we may ask who listens.
    Count,
    /// Whether a message does that a script sends.
    ByScript,
    /// Whether it may evict locks, and whether others write to the same database.
    Memory,
    Regions,
    /// For a user of the server.
    Request(u64),
    /// To have replicas know of leases, for this request ([`Step`]).
    Replicating(u64, Step),
}

/// One Redis, as this client sees it.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Server {
    pub(super) place: Place,
    /// As errors name it.
    name: String,
    pub(super) speaker: Speaker,
    pub(super) link: Option<Link>,
    pub(super) opening: Option<Opening>,
    pub(super) was_open: bool,
    /// RESP2 is all that it speaks, or is to speak.
    pub(super) resp2: bool,
    /// It has said that it is of the kind that we serve.
    pub(super) is_known: bool,
    /// Of keys that may be on other servers than our channel, if one address stands for several.
    pub(super) far_tags: Vec<String>,
    /// It has said that it is a Sentinel.
    is_sentinel: bool,
    /// Whether it was asked whether it may evict locks.
    pub(super) is_eviction_known: bool,
    /// When it took over from another one, or that from it; [`Moment::PAST`] if that was not.
    failed_over_at: Moment,
    /// Set if it is opened again after a failure: until when, and whether that was the second try.
    pub(super) again: Option<(Moment, bool)>,
    /// The channels by which slots of a cluster are watched, the last one last.
    watched: VecDeque<String>,
    /// The hashes of the scripts whose text was sent.
    known_scripts: Vec<&'static str>,
    /// Why its last link was given up.
    pub(super) why_unlinked: Option<Error>,
}

/// What requests go by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Link {
    pub(super) requests: u32,
    /// For messages, if they don't come on the same: so it is with RESP2.
    pub(super) messages: Option<u32>,
    /// How grants are heard of.
    pub(super) mode: PushMode,
}

#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Connection {
    pub(super) server: u32,
    /// `None` until it is open.
    pub(super) wire: Option<Wire<Sent>>,
    /// Whether it only waits for replicas.
    pub(super) replicates: bool,
    asked_at: Moment,
    /// Until when it is to be open.
    pub(super) deadline: Moment,
    /// When somebody's time may be over.
    pub(super) alarm: Moment,
}

/// The servers of one client, and its connections to them.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Servers {
    pub(super) about: Arc<About>,
    pub(super) all: Numbered<u32, Server>,
    pub(super) connections: Numbered<u32, Connection>,
    retired: Vec<Retired>,
    /// Even numbers.
    last: u32,
    pub(super) replicating: Replicating,
    /// Whether Sentinels name the server 0.
    pub(super) has_sentinels: bool,
    pub(super) news: VecDeque<News>,
}

impl Server {
    fn new(place: Place, name: String, speaker: Speaker, about: &About) -> Self {
        Self {
            place,
            name,
            speaker,
            link: None,
            opening: None,
            was_open: false,
            resp2: about.url.resp2,
            is_known: false,
            far_tags: FAR_APART.map(str::to_owned).to_vec(),
            is_sentinel: false,
            is_eviction_known: false,
            failed_over_at: Moment::PAST,
            again: None,
            watched: VecDeque::new(),
            known_scripts: Vec::new(),
            why_unlinked: None,
        }
    }
}

impl Servers {
    pub(super) fn new(about: Arc<About>) -> Self {
        let speaker = Speaker::new(about.client.clone(), about.prefix.clone());
        let named = Server::new(about.first_place(), about.url.to_string(), speaker, &about);
        let mut all = Numbered::default();
        all.insert(0, named);
        Self {
            about,
            all,
            connections: Numbered::default(),
            retired: Vec::new(),
            last: 0,
            replicating: Replicating::default(),
            has_sentinels: false,
            news: VecDeque::new(),
        }
    }

    /// One of a cluster.
    pub(super) fn add(&mut self, number: u32, host: Host, tags: Tags) {
        let (client, mode) = match tags.channel {
            Some(tag) => (format!("{}{{{tag}}}", self.about.client), PushMode::ShardChannel),
            None => (self.about.client.clone(), PushMode::None),
        };
        let speaker = Speaker { mode, ..Speaker::new(client, self.about.prefix.clone()) };
        let name = format!("{}:{}", host.0, host.1);
        let server = Server::new(Place::Host(host), name, speaker, &self.about);
        let far_tags = tags.far.into_iter().collect();
        self.all.insert(number, Server { far_tags, ..server });
    }

    pub(super) fn remove(&mut self, number: u32) {
        self.all.remove(&number);
    }

    /// The primary is there, as Sentinels say.
    pub(super) fn set_place(&mut self, number: u32, place: Place, name: Option<String>) {
        if let Some(server) = self.all.get_mut(&number) {
            server.place = place;
            server.name = name.unwrap_or_default();
        }
    }

    pub(super) fn is_sentinel(&self, number: u32) -> bool {
        self.all.get(&number).is_some_and(|server| server.is_sentinel)
    }

    /// This server has taken over from another one just now.
    pub(super) fn note_take_over(&mut self, number: u32, now: Moment) {
        if let Some(server) = self.all.get_mut(&number) {
            server.failed_over_at = now;
        }
    }

    /// Whether that was since then.
    pub(super) fn has_failed_over(&self, number: u32, since: Moment) -> bool {
        let last = self.all.get(&number).map_or(Moment::PAST, |server| server.failed_over_at);
        last != Moment::PAST && last >= since
    }

    /// Whether it can be asked without connecting first.
    pub(super) fn is_open(&self, server: u32) -> bool {
        self.all.get(&server).is_some_and(|server| server.link.is_some())
    }

    /// How requests to it are put, and how grants are heard of.
    pub(super) fn speaker(&self, server: u32) -> Option<(&Speaker, PushMode)> {
        let server = self.all.get(&server)?;
        Some((&server.speaker, server.link.map_or(server.speaker.mode, |link| link.mode)))
    }

    /// Sends a request on the open connection; `None` if there is none.
    pub(super) fn call(
        &mut self,
        server: u32,
        request: u64,
        call: Call,
        times: Times,
    ) -> Option<(u32, RequestId)> {
        let server = self.all.get_mut(&server)?;
        let number = server.link?.requests;
        let connection = self.connections.get_mut(&number)?;
        let wire = connection.wire.as_mut()?;
        let id = wire.call(server.with_text_once(call), times, Sent::Request(request));
        connection.alarm = connection.alarm.min(times.deadline).min(wire.silent_at());
        Some((number, id))
    }

    /// Gives up a request that was not answered yet, and sends what undoes it behind it; whether it was not.
    pub(super) fn withdraw_attempt(
        &mut self,
        (number, id): (u32, RequestId),
        undone: u64,
        call: Call,
        times: Times,
    ) -> bool {
        let Some(connection) = self.connections.get_mut(&number) else { return false };
        let Some(wire) = &mut connection.wire else { return false };
        let Some(server) = self.all.get_mut(&connection.server) else { return false };
        let mut call = Some(call);
        let found = wire.abandon(Some(id), times.sent, |_| {
            // Callers that give up soon do so often: each text would be 9 KB.
            let call = server.with_text_once(call.take()?);
            Some(Undo { call, deadline: times.deadline, purpose: Sent::Request(undone) })
        });
        connection.alarm = connection.alarm.min(times.deadline);
        found
    }

    /// Begins to open a connection to it, for messages alone if so.
    pub(super) fn connect(&mut self, server: u32, deadline: Moment, now: Moment) -> u32 {
        self.last = self.last.wrapping_add(2);
        let connection = Connection {
            server,
            wire: None,
            replicates: false,
            asked_at: now,
            deadline,
            alarm: deadline,
        };
        self.connections.insert(self.last, connection);
        if let Some(server) = self.all.get(&server) {
            self.news.push_back(News::Connect(self.last, server.place.clone()));
        }
        self.last
    }

    /// It is open, as its host says.
    pub(super) fn connected(&mut self, number: u32, now: Moment) {
        let Some(connection) = self.connections.get(&number) else { return };
        let (of, round_trip) = (connection.server, now.since(connection.asked_at));
        let times = Times { sent: now, deadline: connection.deadline };
        let login = match self.login(of) {
            Ok(login) => login,
            Err(error) => return self.close_connection(number, error, now),
        };
        let mut wire = Wire::new(&login, round_trip, times);
        if self.about.url.login.may_change() {
            wire.expect_new_password();
        }
        if behind(of) != 0 {
            wire.expect_shard();
        } else if self.has_sentinels {
            wire.insist_on_primary();
        }
        if wire.is_busy() {
            // What is sent behind a login that fails is carried out by another user, or in another database.
            wire.command(&Command::new("PING"), times, Sent::Login);
        }
        let is_in = !wire.is_busy();
        if let Some(connection) = self.connections.get_mut(&number) {
            connection.wire = Some(wire);
        }
        if is_in {
            self.note_login(number, now);
        }
    }

    /// User, password and database; and between them, for a server that we don't know yet, what it is.
    fn login(&self, number: u32) -> Result<Vec<Command>> {
        let server = self.all.get(&number);
        // The answer also tells a replica from a primary.
        let has_sentinels = number == 0 && self.has_sentinels;
        let asked = has_sentinels || !server.is_some_and(|server| server.is_known);
        let by_hello = has_sentinels || !server.is_some_and(|server| server.resp2);
        Ok(self.about.url.first_commands(self.about.login()?, asked, by_hello))
    }

    /// These bytes have come.
    pub(super) fn received(&mut self, number: u32, mut bytes: &[u8], now: Moment) {
        while !bytes.is_empty() {
            let Some(connection) = self.connections.get_mut(&number) else { return };
            let Some(wire) = &mut connection.wire else { return };
            if wire.receive(&mut bytes).is_err() {
                return;
            }
            self.take_events(number, now);
        }
    }

    /// It has ended, or could not be opened. `cause` is 0, or says what TLS has to do with it.
    pub(super) fn broken(&mut self, number: u32, cause: u32, why: &str, now: Moment) {
        self.retired.retain(|retired| retired.connection != number);
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let Some(server) = self.all.get(&connection.server) else { return };
        let (tls, name) = (&self.about.tls, &server.name);
        let identified = tls.as_ref().is_some_and(|tls| tls.cert.is_some());
        let error = match &mut connection.wire {
            None => {
                if let Some(error) = self.about.failed_handshake(name, &server.place, cause, why) {
                    error
                } else {
                    let error = Error::unavailable(format!("{name} can't be reached: {why}"));
                    let is_announced = self.has_sentinels || connection.server != 0;
                    let is_new = is_announced && !server.was_open;
                    if is_new { error.advise(ANNOUNCED) } else { error }
                }
            }
            Some(wire) => match wire.refusal() {
                Some(refusal) => refusal.clone(),
                None if cause == Tls::CLIENT_CERTIFICATE => handshake::denied(why, identified),
                None if tls.is_some() || wire.was_answered() => broken(why),
                None => Error::unavailable(format!(
                    "{name} closed the connection before it answered: {why}"
                ))
                .advise(
                    "check that the server runs, and that this is not its TLS port, which needs \
                     rediss://",
                )
                .maybe_done(),
            },
        };
        self.close_connection(number, error, now);
        // The host has closed it.
        self.news.retain(|news| !matches!(news, News::Close(closed) if *closed == number));
    }

    /// Ends a connection: everybody who waits for an answer hears why.
    pub(super) fn close_connection(&mut self, number: u32, why: Error, now: Moment) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        if let Some(wire) = &mut connection.wire {
            wire.end(why);
            return self.take_events(number, now);
        }
        let server = connection.server;
        self.connections.remove(&number);
        self.news.push_back(News::Close(number));
        self.replicating_broke(number, &why, now);
        self.opening_broke(server, number, &why, now);
    }

    /// Hands on what has come on a connection.
    pub(super) fn take_events(&mut self, number: u32, now: Moment) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let (server, Some(wire)) = (connection.server, &mut connection.wire) else { return };
        let events: Vec<_> = std::iter::from_fn(|| wire.next_event()).collect();
        if wire.wants_time() {
            wire.tell_time(now);
        }
        let doubt = wire.doubt();
        let retires = wire.why_ended().is_none() && doubt.is_some_and(Doubt::keeps_subscription);
        let unusable =
            (!wire.is_usable()).then(|| wire.why_unusable().unwrap_or_else(unexpected_answer));
        // Before anybody hears of it: what is asked again then goes elsewhere.
        let link = unusable.as_ref().and_then(|why| self.unlink(server, number, why));
        if let Some(link) = link.filter(|_| retires) {
            self.retire(server, link, now);
        }
        for event in events {
            match event {
                Event::Answer(Sent::Request(request), answer) => {
                    self.news.push_back(News::Answer { request, connection: number, answer });
                }
                Event::Answer(Sent::Replicating(request, step), answer) => {
                    self.replication_answered(request, step, answer, now);
                }
                // They would go on to open the server by a connection that is about to be closed.
                Event::Answer(..) | Event::Subscribed | Event::NotSubscribed(_)
                    if unusable.is_some() => {}
                Event::Answer(sent, answer) => self.tried(number, sent, answer, now),
                Event::Message(payload) => {
                    self.news.push_back(News::Message { server, payload });
                }
                Event::Subscribed => self.subscribed(number, Ok(()), now),
                Event::NotSubscribed(error) => self.subscribed(number, Err(error), now),
                Event::SlotMoved => {
                    if let Some(server) = self.all.get_mut(&server) {
                        server.watched.clear();
                    }
                    self.news.push_back(News::SlotMoved { server });
                }
            }
        }
        if link.is_some() {
            self.news.push_back(News::Lost { server });
        }
        let Some(why) = unusable else { return };
        if let Some(server) = self.all.get_mut(&server) {
            server.resp2 |= doubt == Some(Doubt::NoMessages);
            server.is_sentinel |= doubt == Some(Doubt::Sentinel);
            // The name may lead to another one by now.
            server.is_known &= !matches!(doubt, Some(Doubt::Silent | Doubt::AnotherServer));
        }
        let is_over = |connection: &Connection| {
            connection.wire.as_ref().is_none_or(|wire| !wire.is_awaited())
        };
        if self.connections.get(&number).is_some_and(is_over) {
            self.connections.remove(&number);
            if !self.is_retired(number) {
                self.news.push_back(News::Close(number));
            }
        }
        self.replicating_broke(number, &why, now);
        self.opening_broke(server, number, &why, now);
    }

    /// Sends nothing new by this connection. Returns the link that it was a part of.
    fn unlink(&mut self, server: u32, number: u32, why: &Error) -> Option<Link> {
        let server = self.all.get_mut(&server)?;
        let uses = |link: &Link| link.requests == number || link.messages == Some(number);
        let link = server.link.take_if(|link| uses(link))?;
        server.watched.clear();
        server.why_unlinked = Some(why.clone());
        Some(link)
    }

    /// Has the next call of each script carry its text, so that it needs no second round trip if
    /// the server has forgotten the script.
    pub(super) fn forget_scripts(&mut self) {
        self.all.values_mut().for_each(|server| server.known_scripts.clear());
    }

    /// Tells those whose time is over.
    pub(super) fn wake(&mut self, now: Moment) {
        self.wake_replicating(now);
        self.close_retired(|retired| retired.until <= now);
        let due = self.connections.iter().filter(|(_, connection)| connection.alarm <= now);
        let due: Vec<u32> = due.map(|(&number, _)| number).collect();
        for number in due {
            let Some(connection) = self.connections.get_mut(&number) else { continue };
            let Some(wire) = &mut connection.wire else {
                let name = self.all.get(&connection.server).map_or("", |server| &server.name);
                self.close_connection(number, self.about.not_opened_in_time(name), now);
                continue;
            };
            let late = wire.expire(now);
            connection.alarm = wire.next_deadline();
            for sent in late {
                if let Sent::Request(request) = sent {
                    let answer = Err(too_late());
                    self.news.push_back(News::Answer { request, connection: number, answer });
                } else if let Sent::Replicating(request, step) = sent {
                    self.replication_answered(request, step, Err(too_late()), now);
                } else if matches!(sent, Sent::Memory | Sent::Regions) {
                    // It may go without.
                } else if let Some(connection) = self.connections.get_mut(&number)
                    && let Some(wire) = &mut connection.wire
                {
                    wire.end(too_late());
                }
            }
            self.take_events(number, now);
        }
    }

    /// When to call [`wake`](Self::wake).
    pub(super) fn wake_at(&self) -> Moment {
        let alarms = self.connections.values().map(|connection| connection.alarm);
        let retired = self.retired.iter().map(|retired| retired.until);
        alarms.chain(retired).fold(self.replicating_next(), Moment::min)
    }

    /// What is to be written, on each connection that has something.
    pub(super) fn to_write(&self) -> impl Iterator<Item = (u32, &[u8])> {
        self.connections.iter().filter_map(|(&number, connection)| {
            let bytes = connection.wire.as_ref()?.to_write();
            (!bytes.is_empty()).then_some((number, bytes))
        })
    }

    pub(super) fn written(&mut self, number: u32, count: usize) {
        if let Some(Connection { wire: Some(wire), .. }) = self.connections.get_mut(&number) {
            wire.written(count.min(wire.to_write().len()));
        }
    }

    /// Whether somebody waits for an answer.
    pub(super) fn is_awaited(&self) -> bool {
        let mut wires = self.connections.values().filter_map(|connection| connection.wire.as_ref());
        wires.any(Wire::is_awaited)
    }
}

impl Server {
    /// The call as it is to be sent: the first time with the script's text, as asking whether its hash is known
    /// would cost a round trip.
    fn with_text_once(&mut self, mut call: Call) -> Call {
        if !self.known_scripts.contains(&call.script_hash()) {
            self.known_scripts.push(call.script_hash());
            call.command = call.with_source();
        }
        call
    }
}
