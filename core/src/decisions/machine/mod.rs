//! What a client decides about its locks: one state machine, without threads, sockets and a clock.
//!
//! Whoever has the connections, the *host*, makes no decisions about locks. It says what its users want, what was
//! answered and what time it is. The machine says what is to be asked ([`Order`]), how calls have ended ([`Event`]) and
//! what is to be logged ([`Remark`]).
//!
//! After each call the host lets the machine [tend](Machine::tend) to what is due, takes all of these, and looks when to
//! [wake](Machine::wake) it. `portable` is the host for the client without I/O.

mod asks;
mod attempts;
mod chores;
mod closing;
mod leases;
mod lingering;
mod lock;
mod meter;
pub(crate) mod numbered;
#[cfg(feature = "model")]
mod observed;
mod phases;
mod token_calls;
mod tokens;
mod unconfirmed;
mod waits;
mod warnings;
mod wishes;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

pub(crate) use self::asks::{Answered, Ask, Order, Purpose, Servers, how_released, why};
pub(crate) use self::attempts::{Caller, Hearing};
#[cfg(not(target_family = "wasm"))]
pub(crate) use self::leases::Facts;
pub(crate) use self::leases::released;
pub use self::lock::Lock;
#[cfg(not(target_family = "wasm"))]
pub(crate) use self::meter::Counted;
pub(crate) use self::meter::Timed;
#[cfg(feature = "model")]
pub use self::observed::Held;
pub(crate) use self::token_calls::TokenRequest;
pub(crate) use self::tokens::Tokens;
pub(crate) use self::wishes::{ONCE, Terms};

use self::attempts::Attempt;
use self::chores::Chores;
use self::closing::Closing;
use self::leases::Leases;
use self::lingering::Lingering;
use self::meter::{Aside, Meter};
use self::numbered::Numbered;
use self::token_calls::TokenCall;
use self::unconfirmed::Unconfirmed;
use self::waits::Waits;
use self::warnings::Warnings;
use self::wishes::Wish;
use crate::backend::{Granted, Signal};
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::base::expiry::ExpirySupport;
use crate::base::planted_bug::{self, PlantedBug};
use crate::base::remark::Remark;
use crate::decisions::attempt::Patience;

/// What the host has to tell its users.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum Event {
    /// A call has ended with a lease.
    Acquired { call: u32, lease: u32, grant: Granted },
    /// A call has ended well.
    Done { call: u32 },
    /// A call by token has ended. The lock is held for `valid` from the start of the call, or without
    /// end for `Duration::MAX`. `None` if the token did not hold the lock.
    Held { call: u32, valid: Option<Duration> },
    /// Somebody else has the lock, and the call does not wait.
    Busy { call: u32 },
    /// A call has failed.
    Failed { call: u32, error: Error },
    /// A lease is lost that was not released.
    Lost { lease: u32, reason: LossReason },
    /// A call will have its lease within some µs: to look for that is faster than to be woken.
    Soon { call: u32 },
}

/// When the first of these is due. As a rule there is none, and to see that is cheaper than to look for it.
fn earliest(due: &BTreeSet<(Moment, u64)>) -> Moment {
    if due.is_empty() {
        return Moment::NEVER;
    }
    due.first().map_or(Moment::NEVER, |(at, _)| *at)
}

/// What one client decides.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(crate) struct Machine {
    /// How long the server may take to answer.
    response_timeout: Duration,
    expiries: ExpirySupport,
    tokens: Tokens,
    /// What time it is, as the host last said.
    now: Moment,
    wishes: Numbered<Caller, Wish>,
    attempts: Numbered<Caller, Attempt>,
    token_calls: Numbered<u32, TokenCall>,
    waits: Waits,
    leases: Leases,
    unconfirmed: Unconfirmed,
    lingering: Lingering,
    warnings: Warnings,
    meter: Aside<Meter>,
    chores: Chores,
    closing: Option<Closing>,
    /// The number of the last request.
    asked: u64,
    orders: VecDeque<Order>,
    events: VecDeque<Event>,
    remarks: VecDeque<Remark>,
}

impl Machine {
    /// `lets_linger`: its servers let a client hand a lock on among its calls.
    pub(crate) fn new(
        response_timeout: Duration,
        lets_linger: bool,
        expiries: ExpirySupport,
        tokens: Tokens,
        now: Moment,
    ) -> Self {
        Self {
            response_timeout,
            expiries,
            tokens,
            now,
            wishes: Numbered::default(),
            attempts: Numbered::default(),
            token_calls: Numbered::default(),
            waits: Waits::default(),
            leases: Leases::default(),
            unconfirmed: Unconfirmed::default(),
            lingering: Lingering::new(lets_linger),
            warnings: Warnings::default(),
            meter: Aside::default(),
            chores: Chores::default(),
            closing: None,
            asked: 0,
            orders: VecDeque::new(),
            events: VecDeque::new(),
            remarks: VecDeque::new(),
        }
    }

    /// Takes new tokens from there.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn set_tokens(&mut self, tokens: Tokens) {
        self.tokens = tokens;
    }

    /// What the host has to do next.
    pub(crate) fn next_order(&mut self) -> Option<Order> {
        self.orders.pop_front()
    }

    /// What the host has to tell next.
    pub(crate) fn next_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// What is to be logged next.
    pub(crate) fn next_remark(&mut self) -> Option<Remark> {
        self.remarks.pop_front()
    }

    /// The time has come that was asked for; to be woken earlier does no harm.
    pub(crate) fn wake(&mut self, now: Moment) {
        self.now = now;
        self.wake_waits();
        self.warnings.sum_up(now, &mut self.remarks);
    }

    /// When to call [`wake`](Self::wake); [`Moment::NEVER`] if there is nothing to wait for.
    pub(crate) fn wake_at(&self) -> Moment {
        let closing = self.closing.as_ref().map_or(Moment::NEVER, Closing::next);
        let waits = self.waits.next().min(self.lingering.next());
        let background = self.chores.next().min(self.warnings.next());
        self.leases.next().min(waits).min(background).min(closing)
    }

    /// Whether it has something to do for nobody who waits for that.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn is_busy(&self) -> bool {
        !self.chores.is_empty() || !self.lingering.is_empty()
    }

    /// Whether it has nothing to do or to say until this moment, which is still to come.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn rests_until(&self, moment: Moment) -> bool {
        let is_silent = self.orders.is_empty() && self.events.is_empty() && self.remarks.is_empty();
        let is_working =
            self.is_closing() || self.waits.is_woken() || self.lingering.wants_to_ask();
        is_silent
            && !is_working
            && !self.has_measurements()
            && self.now < moment
            && moment <= self.wake_at()
    }

    /// Does what is due, until nothing is. `is_awaited`: some order was not answered yet.
    pub(crate) fn tend(&mut self, is_awaited: bool) {
        loop {
            if let Some(wait_loop) = self.waits.woken() {
                self.plan(wait_loop);
            } else if self.leases.next() <= self.now {
                self.look_after_leases();
            } else if let Some(chore) = self.chores.due(self.now) {
                self.do_chore(chore);
            } else if !self.look_after_lingering() && !self.go_on_closing(is_awaited) {
                return;
            }
        }
    }

    /// What was asked for this was answered.
    pub(crate) fn answered(
        &mut self,
        purpose: Purpose,
        answer: Result<Answered>,
        servers: &dyn Servers,
        now: Moment,
    ) {
        self.now = now;
        match purpose {
            Purpose::Attempt { caller, claim } => self.attempted(caller, &claim, answer),
            Purpose::Undo { claim } => {
                if answer.is_err() {
                    self.withdraw(claim, true, self.now);
                }
            }
            Purpose::Wait { name, task } => self.waited(&name, task, answer),
            Purpose::Replicate { caller, lease } => self.replicated(caller, lease, answer),
            Purpose::Mark { caller, lease } => self.looked(caller, lease, answer),
            Purpose::Turn { lock, lease, sent } => {
                self.told_turn(lock, lease, sent, answer, servers);
            }
            Purpose::Renew { wanted } => self.renewed(wanted, answer, servers),
            Purpose::LetLapse { call } => self.left(call, answer),
            Purpose::Release { lease } => self.released(lease, how_released(answer), servers),
            Purpose::Replace { caller } => self.handle_replacement(caller, answer),
            Purpose::Token { call } => self.handle_token_response(call, answer),
            Purpose::Chore(chore) => self.chore_answered(chore, answer, servers),
        }
    }

    /// The servers have said something by themselves.
    pub(crate) fn signalled(&mut self, signal: Signal, servers: &dyn Servers, now: Moment) {
        self.now = now;
        match signal {
            Signal::Granted { name, token, grant } => self.granted(&name, token, grant),
            Signal::Look(scope) => self.poll_now(|lock| servers.is_in(lock, &scope)),
            Signal::Suspect(scope) => {
                let meant = |lock: &str| servers.is_in(lock, &scope);
                self.poll_now(meant);
                if !planted_bug::is_active(PlantedBug::NotConfirmed) {
                    self.confirm_leases(meant);
                }
                self.doubt_lingering(meant);
            }
            Signal::Ended { token, reason } => self.lease_ended(token, reason),
            Signal::ListenerLost(listener) => self.listener_lost(listener),
            Signal::Reconnected => self.meter.0.reconnected(),
        }
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.is_some()
    }

    /// Fails once the client is closed.
    pub(crate) fn check_open(&self) -> Result<()> {
        if self.is_closing() { Err(Error::closed()) } else { Ok(()) }
    }

    /// The same for this caller: while leases may go on, their jobs may be noted as done.
    fn check_open_for(&self, caller: Caller) -> Result<()> {
        match caller {
            Caller::Mark(_) => self.check_open_for_holders(),
            _ => self.check_open(),
        }
    }

    /// As [`check_open`](Self::check_open), but passes during the grace, in which holders finish their work.
    fn check_open_for_holders(&self) -> Result<()> {
        let may_go_on = self.closing.as_ref().is_some_and(Closing::lets_leases_go_on);
        if may_go_on { Ok(()) } else { self.check_open() }
    }

    fn fail(&mut self, call: u32, error: Error) {
        self.events.push_back(Event::Failed { call, error });
    }

    fn done(&mut self, call: u32) {
        self.events.push_back(Event::Done { call });
    }

    /// Has something asked; the number of the request comes back.
    fn ask(&mut self, purpose: Purpose, ask: Ask, deadline: Moment) -> u64 {
        // Those between are free for what the host asks by itself.
        self.asked += 2;
        self.orders.push_back(Order::Ask { request: self.asked, purpose, ask, deadline });
        self.asked
    }

    /// How long an answer is waited for that is about a lease of this TTL.
    fn answer_time(&self, ttl: Duration) -> Duration {
        self.response_timeout.min(ttl)
    }

    /// Until when that is.
    fn answer_deadline(&self, ttl: Duration) -> Moment {
        self.now + self.answer_time(ttl)
    }

    fn remark(&mut self, remark: Remark) {
        self.remarks.push_back(remark);
    }
}
