//! The client without I/O. The host says what its users want, what has come from the server and what time it is; the client
//! says what is to be written, which calls have ended, and when to wake it.
//!
//! Whoever has the sockets, the *host*, makes no decisions about locks. It numbers its calls, and takes an
//! [`Event`] for the end of each. After every method that gets a call's number it reads the [events](Client::next_event)
//! and the [bytes to write](Client::to_write), and looks when to [wake](Client::wake_at) the client.
//!
//! What decides about locks is a `Machine`, as it is in the engine. Here are requests, connections and bytes.

mod about;
mod cluster;
mod leases;
mod leftovers;
mod links;
mod locks;
#[cfg(feature = "model")]
mod observed;
mod opening;
#[cfg(feature = "model")]
mod own_lines;
mod replicating;
mod route;
mod sentinels;
mod servers;
mod talks;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

pub use self::about::{Outside, Place, Tls, resolve_url};
pub use self::leases::released;
pub use self::locks::Lock;
#[cfg(feature = "model")]
pub use self::observed::Held;
pub use crate::backend::{Holder, Inspection};
pub use crate::base::clock::Moment;
pub use crate::base::json;
pub use crate::base::measurement::{Batch, instruments_as_json, series_as_json};
pub use crate::base::options::LockSettings;

use self::about::About;
use self::links::{Links, News, Question};
use crate::backend::redis::wire::Times;
use crate::backend::{Claim, Released, Signal};
use crate::base::error::{Error, LossReason, Result};
use crate::base::expiry::{ExpirySupport, TokenAction};
use crate::base::options::{ClientOptions, check_name};
use crate::decisions::attempt::Patience;
use crate::decisions::machine::{
    self, Answered, Ask, Machine, ONCE, Order, Purpose, Terms, Timed, TokenRequest, Tokens,
    how_released, why,
};

/// What the host has to do, or to tell its users.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub enum Event {
    /// Open a connection with this number, and tell [`Client::connected`] or [`Client::broken`].
    Connect {
        /// Its number.
        connection: u32,
        /// Where to.
        place: Place,
        /// Whether by TLS ([`Client::tls`]).
        is_private: bool,
    },
    /// Close this connection. The client ignores what the host says of it from here on.
    Close(u32),
    /// A call has ended with a lease.
    Acquired {
        /// The call.
        call: u32,
        /// The lease's number.
        lease: u32,
        /// Its fence.
        fence: u64,
        /// Its slot, 0 where the lock has none.
        slot: u16,
    },
    /// A call has ended well.
    Done {
        /// The call.
        call: u32,
        /// Whether [`Client::force_release`] or a call by token has found a holder.
        found: bool,
        /// How long the lock of a call by token is held, from the start of the call. `Duration::MAX` is without end.
        valid: Duration,
    },
    /// Somebody else has the lock, and the call does not wait.
    Busy {
        /// The call.
        call: u32,
    },
    /// A call has failed.
    Failed {
        /// The call.
        call: u32,
        /// Why.
        error: Error,
    },
    /// What was asked about a lock.
    Told {
        /// The call.
        call: u32,
        /// What the server says.
        inspection: Box<Inspection>,
    },
    /// A lease is lost that was not released.
    Lost {
        /// The lease.
        lease: u32,
        /// Why.
        reason: LossReason,
    },
}

/// What something is asked for.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
enum For {
    /// For what decides about locks. The request may be measured.
    Machine(Purpose, Option<Timed>),
    /// That there is a connection.
    Connect { call: u32 },
    /// To see whether a server that has taken over still has one of these leases, and then to release it.
    Leftover { claims: Vec<Arc<Claim>> },
    /// For a call about a lock's name.
    Inspect { call: u32, name: String },
    /// To end the lease of another holder.
    Holder { call: u32, name: String },
}

/// One client.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub struct Client {
    about: Arc<About>,
    /// What time it is, as the host last said.
    now: Moment,
    machine: Machine,
    links: Links<For>,
    events: VecDeque<Event>,
}

impl Client {
    /// A client that connects when it is used first.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` for a URL that can't be read or options out of range, `Unsupported` for a URL of what only the
    /// engine has.
    pub fn new(url: &str, options: ClientOptions, outside: Outside, now: Moment) -> Result<Self> {
        let about = About::new(url, options, outside)?;
        Ok(Self::with(about, Tokens::Random(outside.random), now))
    }

    fn with(about: About, tokens: Tokens, now: Moment) -> Self {
        let about = Arc::new(about);
        let mut machine =
            Machine::new(about.response_timeout, true, ExpirySupport::Stored, tokens, now);
        machine.set_backend("redis");
        Self { now, machine, links: Links::new(about.clone()), about, events: VecDeque::new() }
    }

    /// The server, without password, for people to read.
    pub fn server(&self) -> String {
        self.about.url.to_string()
    }

    /// What is put before every lock's name.
    pub fn prefix(&self) -> &str {
        &self.about.prefix
    }

    /// How connections speak TLS; `None` if they do not.
    pub fn tls(&self) -> Option<&Tls> {
        self.about.tls.as_deref()
    }

    /// Begins or ends measuring. Leases and waits that were counted report their end in any case.
    pub fn set_measuring(&mut self, is_on: bool) {
        self.machine.set_measuring(is_on);
    }

    /// Moves what was measured into a batch. Call it after each turn, as only the batch is bounded.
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

    /// Connects, if the client has not yet.
    pub fn connect(&mut self, call: u32, now: Moment) {
        self.now = now;
        self.ask(Some(For::Connect { call }), Question::Listen, self.about.connect_timeout);
        #[cfg(feature = "model")]
        self.open_lines(now);
        self.tend();
    }

    /// Shows who holds a lock and how many wait, without taking part: [`Event::Told`].
    pub fn inspect(&mut self, call: u32, name: &str, now: Moment) {
        let ask = Ask::Inspect { name: name.into() };
        self.ask_about(For::Inspect { call, name: name.to_owned() }, ask, call, name, now);
    }

    /// Ends the lease of the present holder, and grants the lock to the next waiter.
    pub fn force_release(&mut self, call: u32, name: &str, now: Moment) {
        let ask = Ask::ForceRelease { name: name.into() };
        self.ask_about(For::Holder { call, name: name.to_owned() }, ask, call, name, now);
    }

    /// Renews the lease with this owner token for `ttl`, or releases it without one. Its holder has abandoned it.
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

    /// Acts on a lock if this token holds it: [`Event::Done`] or [`Event::Failed`]. While the server is unreachable, the
    /// request is retried for `outage`, by default the response timeout.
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
        let request = TokenRequest { min_replicas: self.about.url.min_replicas, ..request };
        let begun = check_name(&self.about.prefix, request.name)
            .and_then(|()| self.change(now, |machine| machine.act_on_token(call, request, now)));
        if let Err(error) = begun {
            self.events.push_back(Event::Failed { call, error: error.at(request.name) });
        }
    }

    fn ask_about(&mut self, purpose: For, ask: Ask, call: u32, name: &str, now: Moment) {
        self.now = now;
        match check_name(&self.about.prefix, name).and_then(|()| self.machine.check_open()) {
            Ok(()) => self.ask(Some(purpose), Question::Ask(ask), self.about.response_timeout),
            Err(error) => self.events.push_back(Event::Failed { call, error: error.at(name) }),
        }
        self.tend();
    }

    /// Asks something of the client's own, for which the server has so long.
    fn ask(&mut self, purpose: Option<For>, question: Question, within: Duration) {
        let times = Times { sent: self.now, deadline: self.now + within };
        self.links.begin(purpose, question, times);
    }

    /// Takes a lock, waiting for it for so long at most: [`Event::Acquired`] or [`Event::Failed`]. Without a time it waits
    /// without limit; zero makes one attempt.
    pub fn acquire(&mut self, call: u32, lock: &Arc<Lock>, wait: Option<Duration>, now: Moment) {
        let patience = match wait {
            None => Patience::Forever,
            Some(Duration::ZERO) => ONCE,
            Some(time) => Patience::For(time),
        };
        let terms = Terms::new(patience, false, now);
        #[cfg(feature = "model")]
        let terms = self.heard(terms);
        self.change(now, |machine| machine.acquire(call, lock, terms, now));
    }

    /// Takes a lock if it is free: [`Event::Acquired`], [`Event::Busy`] or [`Event::Failed`]. The server has so long to
    /// answer, and the client's response timeout at most.
    pub fn try_acquire(
        &mut self,
        call: u32,
        lock: &Arc<Lock>,
        within: Option<Duration>,
        now: Moment,
    ) {
        let terms = Terms::new(within.map_or(ONCE, Patience::Once), true, now);
        #[cfg(feature = "model")]
        let terms = self.heard(terms);
        self.change(now, |machine| machine.acquire(call, lock, terms, now));
    }

    /// Takes a lock that lingers here and that nobody uses, without a request: its lease.
    pub fn take_lingering(&mut self, lock: &Arc<Lock>, now: Moment) -> Option<u32> {
        self.change(now, |machine| machine.take_lingering(lock, now))
    }

    /// Nobody waits for this call any more, and no event follows. A lock that it would get is released.
    pub fn give_up(&mut self, call: u32, now: Moment) {
        self.change(now, |machine| machine.give_up(call, now));
    }

    /// Begins nothing new from here on, ends every wait with `Closed`, and lets leases go on for this time of grace.
    /// What is held then is released, and the connections are closed, in at most 1 s. To be called again shortens the
    /// grace.
    pub fn close(&mut self, call: u32, grace: Duration, now: Moment) {
        // A process that exits writes its releases, but reads no NOSCRIPT.
        self.links.servers.forget_scripts();
        self.change(now, |machine| machine.close(call, grace, now));
    }

    /// This connection is open; with TLS, after the handshake.
    pub fn connected(&mut self, connection: u32, now: Moment) {
        self.now = now;
        self.links.connected(connection, now);
        self.tend();
    }

    /// These bytes have come.
    pub fn received(&mut self, connection: u32, bytes: &[u8], now: Moment) {
        self.now = now;
        self.links.received(connection, bytes, now);
        self.tend();
    }

    /// A connection has ended, or could not be opened. `cause` is 0, or says what TLS has against it.
    pub fn broken(&mut self, connection: u32, cause: u32, why: &str, now: Moment) {
        self.now = now;
        self.links.broken(connection, cause, why, now);
        self.tend();
    }

    /// The time has come that was asked for; to be woken earlier does no harm.
    pub fn wake(&mut self, now: Moment) {
        self.links.wake(now);
        self.change(now, |machine| machine.wake(now));
    }

    /// When to call [`wake`](Self::wake); [`Moment::NEVER`] if there is nothing to wait for.
    pub fn wake_at(&self) -> Moment {
        self.links.wake_at().min(self.machine.wake_at())
    }

    /// What the host has to do or to tell next.
    pub fn next_event(&mut self) -> Option<Event> {
        self.events.pop_front().or_else(|| {
            loop {
                if let Some(event) = Event::of(self.machine.next_event()?) {
                    return Some(event);
                }
            }
        })
    }

    /// What is to be written, on each connection that has something. Tell [`written`](Self::written).
    pub fn to_write(&self) -> impl Iterator<Item = (u32, &[u8])> {
        self.links.to_write()
    }

    /// So many bytes were taken over by the host.
    pub fn written(&mut self, connection: u32, count: usize) {
        self.links.written(connection, count);
    }

    /// Has the machine do something, and then what follows from it.
    fn change<T>(&mut self, now: Moment, change: impl FnOnce(&mut Machine) -> T) -> T {
        self.now = now;
        let result = change(&mut self.machine);
        self.tend();
        result
    }

    /// Does what is due, until nothing is.
    fn tend(&mut self) {
        loop {
            self.machine.tend(self.links.is_awaited());
            if let Some(order) = self.machine.next_order() {
                self.carry_out(order);
            } else if let Some(news) = self.links.next(self.now) {
                self.take(news);
            } else {
                break;
            }
        }
        while let Some(remark) = self.machine.next_remark() {
            remark.log();
        }
    }

    fn carry_out(&mut self, order: Order) {
        let now = self.now;
        match order {
            // No process has it.
            Order::Ask { purpose, ask: Ask::LetLapse { .. }, .. } => {
                self.machine.answered(purpose, Ok(Answered::Done), &self.links, now);
            }
            Order::Ask { request, purpose, ask, deadline } => {
                let times = Times { sent: now, deadline };
                #[cfg(feature = "model")]
                self.note_own(&purpose);
                let measured = self.machine.request_begun(&purpose, &ask);
                self.links.ask(request, For::Machine(purpose, measured), ask, times);
            }
            Order::Forget(request) => self.links.forget(request),
            Order::GiveUp { request, purpose } => {
                self.links.give_up(request, For::Machine(purpose, None), now);
            }
            Order::Shut { .. } => {
                self.links.close(now);
                while let Some(news) = self.links.next(now) {
                    self.take(news);
                }
                self.machine.has_shut();
            }
        }
    }

    fn take(&mut self, news: News<For>) {
        match news {
            News::Connect { connection, place, is_private } => {
                self.events.push_back(Event::Connect { connection, place, is_private });
            }
            News::TakenOver => self.look_for_leftovers(),
            News::Close(connection) => self.events.push_back(Event::Close(connection)),
            News::Signal(signal) => self.machine.signalled(signal, &self.links, self.now),
            News::Reconnected(scope) => {
                self.machine.signalled(Signal::Reconnected, &self.links, self.now);
                self.machine.signalled(Signal::Suspect(scope), &self.links, self.now);
            }
            News::Answer(For::Machine(purpose, timed), answer) => {
                if let Some(timed) = timed {
                    self.machine.request_ended(timed, &answer, self.now);
                }
                self.machine.answered(purpose, answer, &self.links, self.now);
            }
            News::Answer(purpose, answer) => self.answered(purpose, answer),
        }
    }

    /// What the client has asked by itself was answered.
    fn answered(&mut self, purpose: For, answer: Result<Answered>) {
        let event = match purpose {
            For::Machine(..) => return,
            For::Leftover { claims } => return self.found_leftover(&claims, answer),
            For::Connect { call } => match answer {
                Ok(_) => Event::done(call, None),
                Err(error) => Event::Failed { call, error },
            },
            For::Inspect { call, name } => match answer {
                Ok(Answered::Seen(seen)) => Event::Told { call, inspection: Box::new(seen) },
                answer => Event::Failed { call, error: why(answer).at(&name) },
            },
            For::Holder { call, name } => match how_released(answer) {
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

    fn of(event: machine::Event) -> Option<Self> {
        Some(match event {
            machine::Event::Acquired { call, lease, grant } => {
                Self::Acquired { call, lease, fence: grant.fence, slot: grant.slot }
            }
            machine::Event::Done { call } => Self::done(call, None),
            machine::Event::Held { call, valid } => Self::done(call, valid),
            machine::Event::Busy { call } => Self::Busy { call },
            machine::Event::Failed { call, error } => Self::Failed { call, error },
            machine::Event::Lost { lease, reason } => Self::Lost { lease, reason },
            // Nobody sleeps here.
            machine::Event::Soon { .. } => return None,
        })
    }
}

/// The error of a call on a client that is no more.
pub fn closed() -> Error {
    Error::closed()
}
