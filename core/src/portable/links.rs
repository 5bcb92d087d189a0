//! How the servers are asked. An [`Ask`] goes down, an [`Answered`] comes back with the purpose that it was asked for, and
//! a [`Signal`] comes by itself. Below are requests, connections and bytes:
//!
//! - `links.rs` makes requests of what is asked, sends each to the server that has the lock, and again where that
//!   does no harm.
//! - `route.rs` knows which server that is: the only one, the primary that Sentinels name (`sentinels.rs`), or one of a
//!   cluster (`cluster.rs`). They learn it by conversations with others (`talks.rs`).
//! - `servers.rs` has the connections, and a `Wire` for each; `opening.rs` makes a server one that can be asked;
//!   `replicating.rs` waits until replicas have a lease.

mod requests;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use self::requests::{call, read};
use super::about::{About, Place};
use super::leftovers::RecentReleases;
#[cfg(feature = "model")]
use super::own_lines;
#[cfg(feature = "model")]
pub(super) use super::own_lines::behind;
use super::route::{Route, Topology};
use super::servers::{self, Servers};
use super::talks::{self, Talks};
use crate::backend::redis::answers::{
    Exchange, each_extended, read_acquire, read_extend, read_poll, read_release, read_turn,
};
use crate::backend::redis::extension::{MOST, batches, is_doubtful};
use crate::backend::redis::inspection::read_inspect;
use crate::backend::redis::protocol::{Call, PushMode, Speaker};
use crate::backend::redis::resp::Reply;
use crate::backend::redis::wire::{RequestId, Times};
use crate::backend::release::Tries;
use crate::backend::{Claim, Replicated, Scope, Signal, Turn};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::planted_bug::{self, PlantedBug};
use crate::decisions::machine::numbered::Numbered;
use crate::decisions::machine::{Answered, Ask};

/// Each connection leads to the server that it is counted as.
#[cfg(not(feature = "model"))]
pub(super) const fn behind(server: u32) -> u32 {
    server
}

/// What is asked of a server.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) enum Question {
    Ask(Ask),
    /// Whether anybody is there, and grants are heard of.
    Listen,
    /// Grant the lock to the next waiters that may share it.
    Admit {
        name: Arc<str>,
    },
}

impl Question {
    /// The lock that it is about; `None` if about none.
    pub(super) fn lock(&self) -> Option<&str> {
        match self {
            Self::Listen => None,
            Self::Admit { name } => Some(name),
            Self::Ask(ask) => ask.lock(),
        }
    }
}

/// What comes from below.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) enum News<P> {
    Connect {
        connection: u32,
        place: Place,
        is_private: bool,
    },
    Close(u32),
    Answer(P, Result<Answered>),
    Signal(Signal),
    /// The connection to the server of these locks was opened again.
    Reconnected(Scope),
    /// Another server has taken over, and may still have leases that were released on the one before it.
    TakenOver,
}

/// A request that was not answered yet.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct Asked<P> {
    /// `None` if nobody waits for it.
    purpose: Option<P>,
    pub(super) question: Question,
    pub(super) times: Times,
    tries: Tries,
    /// Whether it was sent a second time, of those that are so once.
    repeated: bool,
    /// Whether it is about a lease of which the answer to a request about several was in doubt.
    doubted: bool,
    /// Where it was sent; `None` while it waits for a connection.
    on: Option<(u32, RequestId)>,
    pub(super) route: Route,
}

/// Everything below the seam. `P` says what something is asked for.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Links<P> {
    pub(super) servers: Servers,
    pub(super) topology: Topology,
    pub(super) talks: Talks,
    pub(super) recent_releases: RecentReleases,
    #[cfg(feature = "model")]
    pub(super) own: own_lines::OwnLines,
    pub(super) asked: Numbered<u64, Asked<P>>,
    last: u64,
    /// What waits for a connection, in order.
    pub(super) waiting: VecDeque<u64>,
    /// What is asked again after a pause.
    pub(super) later: BTreeSet<(Moment, u64)>,
    pub(super) news: VecDeque<News<P>>,
    /// One address stands for several servers: each lease is renewed by itself.
    renews_apart: bool,
    jitter: u32,
    closed: bool,
}

impl<P: Clone> Links<P> {
    pub(super) fn new(about: Arc<About>) -> Self {
        let topology = Topology::new(&about);
        let mut servers = Servers::new(about.clone());
        servers.has_sentinels = topology.has_sentinels();
        Self {
            servers,
            topology,
            talks: Talks::new(about),
            recent_releases: RecentReleases::default(),
            #[cfg(feature = "model")]
            own: own_lines::OwnLines::default(),
            asked: Numbered::default(),
            last: 0,
            waiting: VecDeque::new(),
            later: BTreeSet::new(),
            news: VecDeque::new(),
            renews_apart: false,
            jitter: 0,
            closed: false,
        }
    }

    /// Asks something; the answer comes as [`News`], at the latest soon after the deadline. The number of the request is
    /// even.
    pub(super) fn ask(&mut self, request: u64, purpose: P, ask: Ask, times: Times) {
        self.last = self.last.max(request);
        // A command of a cluster is about one slot.
        let is_apart = self.renews_apart || self.topology.cluster().is_some();
        match ask {
            Ask::Extend { claims } => {
                let most = if is_apart { 1 } else { MOST };
                self.extend(&purpose, &claims, most, false, times);
            }
            Ask::Replicate { claims, wanted } if is_apart => {
                for claim in claims {
                    let ask = Ask::Replicate { claims: vec![claim], wanted };
                    self.begin(Some(purpose.clone()), Question::Ask(ask), times);
                }
            }
            ask => self.begin_as(request, Some(purpose), Question::Ask(ask), times),
        }
    }

    /// Renews so many leases at most by one request.
    fn extend(
        &mut self,
        purpose: &P,
        claims: &[Arc<Claim>],
        most: usize,
        doubted: bool,
        times: Times,
    ) {
        for batch in batches(claims, most) {
            let ask = Question::Ask(Ask::Extend { claims: batch.to_vec() });
            let request = self.begin(Some(purpose.clone()), ask, times);
            if let Some(asked) = self.asked.get_mut(&request) {
                asked.doubted = doubted;
            }
        }
    }

    /// The same of what has no number yet; it comes back.
    pub(super) fn begin(&mut self, purpose: Option<P>, question: Question, times: Times) -> u64 {
        let request = self.next_number();
        self.begin_as(request, purpose, question, times);
        request
    }

    /// An odd one, for requests of our own.
    fn next_number(&mut self) -> u64 {
        self.last = (self.last + 1) | 1;
        self.last
    }

    fn begin_as(&mut self, request: u64, purpose: Option<P>, question: Question, times: Times) {
        let asked = Asked {
            purpose,
            question,
            times,
            tries: Tries::default(),
            repeated: false,
            doubted: false,
            on: None,
            route: Route::default(),
        };
        self.asked.insert(request, asked);
        #[cfg(feature = "model")]
        self.choose_line(request);
        self.send(request, times.sent);
    }

    /// Sends a request, or has it wait for a connection.
    pub(super) fn send(&mut self, request: u64, now: Moment) {
        let Some(asked) = self.asked.get_mut(&request) else { return };
        asked.on = None;
        if self.closed {
            return self.answered(request, 0, Err(Error::closed()), now);
        }
        // Only a renewal counts from before there was a connection.
        if !matches!(asked.question, Question::Ask(Ask::Extend { .. } | Ask::Replicate { .. })) {
            asked.times.sent = now;
        }
        let server = match self.server_for(request, now) {
            Ok(Some(server)) => server,
            Ok(None) => return self.waiting.push_back(request),
            Err(error) => return self.answered(request, 0, Err(error), now),
        };
        let Some(asked) = self.asked.get_mut(&request) else { return };
        let (times, route) = (asked.times, &asked.route);
        if let Question::Ask(Ask::Replicate { claims, wanted }) = &asked.question {
            let (claims, manner) = (claims.clone(), route.manner());
            return self.servers.replicate(server, request, claims, *wanted, manner, times, now);
        }
        let Some((speaker, mode)) = self.servers.speaker(behind(server)) else {
            return self.waiting.push_back(request);
        };
        let Some(mut call) = call(speaker, mode, &asked.question, route.is_split) else {
            return self.answered(request, 0, Ok(Reply::Nil), now);
        };
        call.asking = route.target.is_some();
        if let Question::Ask(Ask::Attempt { claim, queue: true }) = &asked.question {
            self.servers.watch_slot(server, &claim.name, times);
        }
        asked.on = self.servers.call(server, request, call, times);
        if asked.on.is_none() {
            // A request that is on no connection needs this list for its deadline.
            self.waiting.push_back(request);
        }
    }

    /// Gives an attempt up whose answer has not come: it is undone behind itself, which is answered for `undone`. If
    /// nothing was sent, nothing follows.
    pub(super) fn give_up(&mut self, request: u64, undone: P, now: Moment) {
        let Some(asked) = self.asked.remove(&request) else { return };
        self.waiting.retain(|&waiting| waiting != request);
        self.later.retain(|&(_, waiting)| waiting != request);
        let (Some(sent), Question::Ask(Ask::Attempt { claim, .. })) = (asked.on, asked.question)
        else {
            return;
        };
        let server = asked.route.server.unwrap_or(0);
        let Some((speaker, _)) = self.servers.speaker(behind(server)) else { return };
        let call = speaker.cancel(&claim);
        let deadline = now + claim.ttl().max(std::time::Duration::from_secs(1));
        let times = Times { sent: now, deadline };
        let request = self.next_number();
        let undo = Asked {
            purpose: Some(undone),
            question: Question::Ask(Ask::Withdraw { claim }),
            times,
            tries: Tries::default(),
            // Once is enough behind the attempt: it has gone with its connection.
            repeated: true,
            doubted: false,
            on: Some(sent),
            route: asked.route,
        };
        self.asked.insert(request, undo);
        if !self.servers.withdraw_attempt(sent, request, call, times) {
            // The connection has gone with it.
            self.answered(request, 0, Err(Error::unavailable("it was not undone")), now);
        }
    }

    /// Nobody waits for the answer any more.
    pub(super) fn forget(&mut self, request: u64) {
        if let Some(asked) = self.asked.get_mut(&request) {
            asked.purpose = None;
        }
    }

    /// What comes next.
    pub(super) fn next(&mut self, now: Moment) -> Option<News<P>> {
        loop {
            if let Some(news) = self.news.pop_front() {
                return Some(news);
            }
            if let Some(news) = self.talks.news.pop_front() {
                match news {
                    talks::News::Connect { connection, place, is_private } => {
                        return Some(News::Connect { connection, place, is_private });
                    }
                    talks::News::Close(connection) => return Some(News::Close(connection)),
                    talks::News::Said { subject, host, said } => {
                        self.was_told(subject, host, said, now);
                    }
                }
                continue;
            }
            let Some(news) = self.servers.news.pop_front() else {
                if self.topology.next() > now {
                    return None;
                }
                self.look_around(now);
                continue;
            };
            match news {
                servers::News::Connect(connection, place) => {
                    let is_private = self.servers.about.tls.is_some();
                    return Some(News::Connect { connection, place, is_private });
                }
                servers::News::Close(number) => return Some(News::Close(number)),
                servers::News::Opened { server, again } => {
                    #[cfg(feature = "model")]
                    self.listen_on(server, now);
                    self.send_waiting(now);
                    if again {
                        // What was published between the two subscriptions went to the old one; and the server may
                        // have forgotten everything, or be another one.
                        return Some(News::Reconnected(Scope::Server(server)));
                    }
                }
                servers::News::Again { server } => {
                    if let Topology::Sentinels(sentinels) = &mut self.topology {
                        sentinels.doubt();
                    }
                    self.open(server, now);
                }
                servers::News::Failed { server, error } => self.not_opened(server, &error, now),
                #[cfg(feature = "model")]
                servers::News::Lost { server } if own_lines::is_own(server) => {
                    return Some(News::Signal(Signal::ListenerLost(server)));
                }
                servers::News::Lost { server } => {
                    return Some(News::Signal(Signal::Suspect(Scope::Server(server))));
                }
                servers::News::SlotMoved { server } => {
                    if let Some(cluster) = self.topology.cluster_mut() {
                        cluster.doubt();
                    }
                    return Some(News::Signal(Signal::Suspect(Scope::Server(server))));
                }
                servers::News::Answer { request, connection, answer } => {
                    self.answered(request, connection, answer, now);
                }
                servers::News::Replicated { request, each } => self.replicated(request, each, now),
                servers::News::Message { server, payload } => {
                    if let Some(signal) = self.heard(server, &payload, now) {
                        return Some(News::Signal(signal));
                    }
                }
            }
        }
    }

    fn heard(&mut self, server: u32, payload: &[u8], now: Moment) -> Option<Signal> {
        let (speaker, _) = self.servers.speaker(behind(server))?;
        let message = speaker.read_message(payload)?;
        let asks = message.others_may_enter && !planted_bug::is_active(PlantedBug::NotAdmitted);
        if let (true, Signal::Granted { name, .. }) = (asks, &message.signal) {
            let deadline = now + self.servers.about.connect_timeout;
            let question = Question::Admit { name: name.as_str().into() };
            self.begin(None, question, Times { sent: now, deadline });
        }
        Some(message.signal)
    }

    /// The answer to a request, or why there is none.
    pub(super) fn answered(
        &mut self,
        request: u64,
        connection: u32,
        answer: Result<Reply>,
        now: Moment,
    ) {
        if let Err(error) = &answer
            && self.goes_on(request, error, now)
        {
            return;
        }
        let Some(asked) = self.asked.get_mut(&request) else { return };
        if let (Ok(_), Some(cluster), Some(server)) =
            (&answer, self.topology.cluster_mut(), asked.route.server)
        {
            cluster.has_answered(server);
        }
        let in_time = now < asked.times.deadline;
        let is_lost = answer.as_ref().is_err_and(Error::is_ambiguous);
        let again = match &asked.question {
            Question::Ask(Ask::Release { .. }) => asked.tries.again(&answer),
            // They may be asked twice. The connection may have led to a server that was just replaced, or have broken
            // before, unseen.
            Question::Ask(Ask::Withdraw { .. } | Ask::Inspect { .. } | Ask::Extend { .. }) => {
                is_lost && !std::mem::replace(&mut asked.repeated, true)
            }
            _ => false,
        };
        if again && in_time {
            return self.send(request, now);
        }
        let Some(asked) = self.asked.remove(&request) else { return };
        let Asked { purpose, question, times, tries, doubted, route, .. } = asked;
        let Some(purpose) = purpose else { return };
        self.jitter = self.jitter.wrapping_add(1);
        // Golden-ratio steps: spread evenly.
        let jitter = (f64::from(self.jitter & 0xFFFF) * 0.618_034).fract();
        let speaker = self.servers.speaker(behind(route.server.unwrap_or(0)));
        let mode = speaker.map_or(PushMode::None, |(_, mode)| mode);
        let exchange =
            Exchange { sent: times.sent, now, mode, jitter, connection: connection.into() };
        let answered = match &question {
            Question::Ask(Ask::Release { claim }) => {
                let released = tries.read(answer.and_then(|reply| read_release(&reply)));
                if released.is_ok() && self.topology.has_replicas() {
                    self.recent_releases.note(claim, now);
                }
                released.map(Answered::Released)
            }
            Question::Ask(Ask::Extend { claims }) => {
                let answers = each_extended(answer, claims.len());
                let sure = self.extended(&purpose, claims, answers, exchange, times);
                let is_held = |(_, answer): &(_, Result<_>)| matches!(answer, Ok(Some(_)));
                self.renews_apart |= doubted && sure.iter().all(is_held);
                Ok(Answered::Extended(sure))
            }
            Question::Ask(ask) => answer.and_then(|reply| read(ask, exchange, &reply)),
            Question::Listen | Question::Admit { .. } => answer.map(|_| Answered::Done),
        };
        self.news.push_back(News::Answer(purpose, answered));
    }

    /// What was said of each lease; those of which that may be wrong are asked about again, each by itself.
    fn extended(
        &mut self,
        purpose: &P,
        claims: &[Arc<Claim>],
        answers: Vec<Result<Reply>>,
        exchange: Exchange,
        times: Times,
    ) -> Vec<(Arc<Claim>, Result<Option<Moment>>)> {
        let read = |(claim, answer): (&Arc<Claim>, Result<Reply>)| {
            (claim.clone(), answer.and_then(|reply| read_extend(claim, exchange, &reply)))
        };
        let answers = claims.iter().zip(answers).map(read);
        let (doubtful, sure): (Vec<_>, Vec<_>) =
            answers.partition(|(_, answer)| claims.len() > 1 && is_doubtful(answer));
        let doubtful: Vec<_> = doubtful.into_iter().map(|(claim, _)| claim).collect();
        self.extend(purpose, &doubtful, 1, true, Times { sent: exchange.now, ..times });
        sure
    }

    /// Replicas know of leases, or not.
    fn replicated(&mut self, request: u64, each: Result<Vec<Result<Replicated>>>, now: Moment) {
        // In a cluster there is one.
        let failure = match &each {
            Ok(each) => each.first().and_then(|one| one.as_ref().err()),
            Err(error) => Some(error),
        };
        if let Some(error) = failure.cloned()
            && self.goes_on(request, &error, now)
        {
            return;
        }
        let Some(Asked { purpose: Some(purpose), question, .. }) = self.asked.remove(&request)
        else {
            return;
        };
        let Question::Ask(Ask::Replicate { claims, .. }) = question else { return };
        let each = each.unwrap_or_else(|error| vec![Err(error); claims.len()]);
        let each = claims.into_iter().zip(each).collect();
        self.news.push_back(News::Answer(purpose, Ok(Answered::Replicated(each))));
    }

    pub(super) fn connected(&mut self, connection: u32, now: Moment) {
        if Talks::has(connection) {
            self.talks.connected(connection);
        } else {
            self.servers.connected(connection, now);
        }
    }

    pub(super) fn received(&mut self, connection: u32, bytes: &[u8], now: Moment) {
        if Talks::has(connection) {
            self.talks.received(connection, bytes);
        } else {
            self.servers.received(connection, bytes, now);
        }
    }

    pub(super) fn broken(&mut self, connection: u32, cause: u32, why: &str, now: Moment) {
        if Talks::has(connection) {
            self.talks.broken(connection, cause, why, now);
        } else {
            self.servers.broken(connection, cause, why, now);
        }
    }

    /// Tells those whose time is over, and does what is due.
    pub(super) fn wake(&mut self, now: Moment) {
        self.servers.wake(now);
        self.talks.wake(now);
        self.look_around(now);
        while let Some(&(at, request)) = self.later.first()
            && at <= now
        {
            self.later.pop_first();
            self.send(request, now);
        }
        let late =
            |request: &u64| self.asked.get(request).is_none_or(|asked| asked.times.deadline <= now);
        let (late, rest): (VecDeque<_>, _) = self.waiting.iter().copied().partition(late);
        self.waiting = rest;
        for request in late {
            let before = self.asked.get_mut(&request).and_then(|asked| asked.route.failure.take());
            let late = || self.servers.about.not_opened_in_time("the server");
            self.answered(request, 0, Err(before.unwrap_or_else(late)), now);
        }
    }

    /// When to call [`wake`](Self::wake).
    pub(super) fn wake_at(&self) -> Moment {
        let waiting = self.waiting.iter().filter_map(|request| self.asked.get(request));
        let deadlines = waiting.map(|asked| asked.times.deadline);
        let later = self.later.first().map_or(Moment::NEVER, |(at, _)| *at);
        let all = [self.servers.wake_at(), self.talks.wake_at(), self.topology.next(), later];
        deadlines.chain(all).fold(Moment::NEVER, Moment::min)
    }

    pub(super) fn to_write(&self) -> impl Iterator<Item = (u32, &[u8])> {
        self.servers.to_write().chain(self.talks.to_write())
    }

    pub(super) fn written(&mut self, connection: u32, count: usize) {
        if Talks::has(connection) {
            self.talks.written(connection, count);
        } else {
            self.servers.written(connection, count);
        }
    }

    /// Whether somebody waits for an answer.
    pub(super) fn is_awaited(&self) -> bool {
        !self.waiting.is_empty() || !self.later.is_empty() || self.servers.is_awaited()
    }

    /// Closes every connection. Whatever is asked from now on fails.
    pub(super) fn close(&mut self, now: Moment) {
        self.closed = true;
        self.servers.close(now);
        self.talks.close();
        self.topology = Topology::One;
        let later = std::mem::take(&mut self.later).into_iter().map(|(_, request)| request);
        for request in std::mem::take(&mut self.waiting).into_iter().chain(later) {
            self.answered(request, 0, Err(Error::closed()), now);
        }
    }
}
