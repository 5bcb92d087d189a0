//! Tracks a client's waiters through grant messages, responses and timeouts. The methods take the
//! time and a source of tokens, and return [`WaitEffect`]s for the machine to apply.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use rustc_hash::{FxHashMap, FxHashSet};

use super::urgency::Urgency;
use super::wait_index::{List, Places, WaitIndex};
use super::waiter::{MAX_OUTAGE, NextStep, WaitStage, Waiter, is_outage};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::ids::ListenerId;
use crate::base::impossible::impossible;
use crate::base::numbered::Numbered;
use crate::base::options::LockOptions;
use crate::base::token::Token;
use crate::base::unhashed::Unhashed;
use crate::protocol::poll_times::batch_window;
use crate::protocol::{Answer, Claim, Granted, Obstacle, unparsable_reply};

/// The maximum number of waiters in one poll (protocol, "Scripts").
const MAX_POLL_SIZE: usize = 200;
/// How many waiters are examined for one poll. Those of other listeners wait for the next one.
const MAX_POLL_CANDIDATES: usize = 5 * MAX_POLL_SIZE;

/// The waiters of one client. `C` identifies the caller that waits.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq))]
pub(crate) struct WaitTable<C> {
    /// The waiters by id. Change their stages and times only by [`update`](Self::update).
    waiters: FxHashMap<u64, Waiter<C>>,
    /// The ids by token. A waiter gets a new token when it has lost its place in the queue.
    tokens: FxHashMap<Token, u64>,
    /// The wait loops by lock name. A loop sends the joins and polls for all waiters of its lock.
    loops: HashMap<Arc<str>, LockWaiters>,
    /// The waiters that are in no loop yet, as the caller's own attempt is in flight.
    attempting: Numbered<u64, ()>,
    /// The claims that are withdrawn once the waiter with this id is back in the queue, or has left.
    replaced: FxHashMap<u64, Vec<Replaced>>,
    /// The tokens of the replaced claims that are not withdrawn yet.
    replaced_tokens: FxHashSet<Token>,
    last_id: u64,
}

#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
struct LockWaiters {
    /// The loop's waiters. It is derived from their states.
    index: Unhashed<WaitIndex>,
    /// When the loop plans next, unless it is woken earlier.
    next: Moment,
    /// The replaced claims that the next plan withdraws.
    withdrawals: Vec<Replaced>,
}

/// The claim that a waiter had when its listener was lost. If it was granted the lock, cancelling
/// it passes the lock on, so the waiter must first be back at its place in the queue.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
struct Replaced {
    claim: Arc<Claim>,
    maybe_in_flight: bool,
}

/// An action that the owner of a [`WaitTable`] must perform.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum WaitEffect<C> {
    /// The wait ends with a lease. The lease must be in the schedule before another message is
    /// read.
    Lease {
        /// The waiter that gets the lease.
        waiter: Waiter<C>,
        /// The lease's fence and slot.
        grant: Granted,
        /// When the lease expires.
        valid_until: Moment,
        /// Whether a request with this token may still reach the server.
        maybe_in_flight: bool,
    },
    /// The wait has failed.
    Fail { waiter: Waiter<C>, error: Error },
    /// The wait has timed out. Cancel the claim, then notify the caller.
    Expire(Waiter<C>),
    /// Withdraw a claim that has no waiter, in the background.
    Withdraw {
        claim: Arc<Claim>,
        /// Whether a request for the claim may still be in flight on a broken connection.
        maybe_in_flight: bool,
    },
    /// Start the wait loop of this lock.
    StartLoop(Arc<str>),
    /// Make the wait loop of this lock plan now.
    WakeLoop(Arc<str>),
    /// A wait has lasted 10 s. Log a warning if the lock can't become free.
    WarnOfLongWait {
        /// The lock's name.
        name: Arc<str>,
        /// Whether the lock has no expiry. If it has one, warn only if this client holds it.
        endless: bool,
    },
}

/// What a wait loop does next.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) struct Plan<C> {
    /// The effects to apply now.
    pub effects: Vec<WaitEffect<C>>,
    /// The request to send now.
    pub task: Option<WaitTask>,
    /// When to plan again.
    pub next: Moment,
}

/// A request that a wait loop sends.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum WaitTask {
    /// Acquire the lock, or join its queue.
    Join {
        /// The waiter's id.
        id: u64,
        claim: Arc<Claim>,
    },
    /// Poll the status of queued waiters of one lock.
    Poll {
        /// The waiters' ids.
        ids: Vec<u64>,
        /// The waiters' claims, in the order of `ids`.
        claims: Vec<Arc<Claim>>,
    },
}

/// The id, claim and response of each waiter that a request covered.
pub(crate) type WaiterResponses = Vec<(u64, Arc<Claim>, Result<Answer>)>;

impl WaitTask {
    /// The longest TTL of the request's claims. A later response would be useless to all of them.
    pub(crate) fn ttl(&self) -> Duration {
        match self {
            Self::Join { claim, .. } => claim.ttl(),
            Self::Poll { claims, .. } => {
                claims.iter().map(|claim| claim.ttl()).max().unwrap_or_default()
            }
        }
    }

    /// Pairs each waiter with its part of the response.
    pub(crate) fn split_response(self, responses: Result<Vec<Answer>>) -> WaiterResponses {
        let (ids, claims) = match self {
            Self::Join { id, claim } => (vec![id], vec![claim]),
            Self::Poll { ids, claims } => (ids, claims),
        };
        let mut responses = match responses {
            Ok(responses) => responses.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error); claims.len()],
        };
        responses.resize_with(claims.len(), || Err(unparsable_reply("poll")));
        ids.into_iter().zip(claims).zip(responses).map(|((id, c), a)| (id, c, a)).collect()
    }
}

impl<C> Default for WaitTable<C> {
    fn default() -> Self {
        Self {
            waiters: FxHashMap::default(),
            tokens: FxHashMap::default(),
            loops: HashMap::new(),
            attempting: Numbered::default(),
            replaced: FxHashMap::default(),
            replaced_tokens: FxHashSet::default(),
            last_id: 0,
        }
    }
}

impl<C> WaitTable<C> {
    /// Adds a waiter, and returns its id. Call this before sending the acquire, since the grant
    /// message may arrive before the response. The caller makes the first attempt itself.
    pub(crate) fn enter(
        &mut self,
        claim: &Arc<Claim>,
        caller: C,
        until: Moment,
        now: Moment,
    ) -> u64 {
        self.last_id += 1;
        let id = self.last_id;
        self.tokens.insert(claim.token, id);
        self.attempting.insert(id, ());
        self.waiters.insert(id, Waiter::new(claim.clone(), caller, until, now));
        id
    }

    /// The caller of the waiter with this id, if it still waits.
    pub(crate) fn caller(&self, id: u64) -> Option<&C> {
        self.waiters.get(&id).map(|waiter| &waiter.caller)
    }

    /// When the waiter with this id times out, if it still waits.
    pub(crate) fn until(&self, id: u64) -> Option<Moment> {
        self.waiters.get(&id).map(|waiter| waiter.until)
    }

    /// Records that a waiter's request leaves a backlog, so that it covers all that has happened
    /// meanwhile. Returns false if the waiter has left, or has another claim.
    pub(crate) fn note_sent(&mut self, id: u64, claim: &Claim, now: Moment) -> bool {
        match self.waiters.get_mut(&id).filter(|waiter| waiter.claim.token == claim.token) {
            Some(waiter) if waiter.stage == WaitStage::Attempting => waiter.acquire_sent(now),
            Some(waiter) => waiter.request_sent(),
            None => return false,
        }
        true
    }

    /// What blocks the waiter with this id, if it still waits.
    pub(crate) fn obstacle(&self, id: u64) -> Option<Obstacle> {
        self.waiters.get(&id).map(Waiter::obstacle)
    }

    /// Whether a server has given any waiter a place in a queue.
    pub(crate) fn has_queued(&self) -> bool {
        self.waiters.values().any(|waiter| waiter.ticket() != 0)
    }

    /// How soon the waiters need their wait loops to run.
    pub(crate) fn urgency(&self) -> Urgency {
        self.waiters.values().map(Waiter::urgency).fold(Urgency::NONE, Urgency::and)
    }

    /// Records which listener receives the waiter's grant message. Call this before
    /// [`hand_to_engine`](Self::hand_to_engine).
    pub(crate) fn set_listener(&mut self, id: u64, listener: ListenerId) {
        if let Some(waiter) = self.waiters.get_mut(&id)
            && waiter.claim.listener != listener
        {
            waiter.claim = Arc::new(Claim { listener, ..Claim::clone(&waiter.claim) });
        }
    }

    /// Hands a waiter to its lock's wait loop, after the caller's own attempt ended without a
    /// grant. If a grant message has overtaken that response, it takes effect now.
    pub(crate) fn hand_to_engine(
        &mut self,
        id: u64,
        response: &Result<Answer>,
        now: Moment,
        new_token: impl FnOnce() -> Result<Token>,
    ) -> Vec<WaitEffect<C>> {
        let Some(waiter) = self.waiters.get_mut(&id) else {
            impossible!("a waiter has left before its own attempt ended");
            return Vec::new();
        };
        waiter.in_loop = true;
        self.attempting.remove(&id);
        let name = waiter.claim.name.clone();
        // After a failure the message is dropped: the retry finds out whether the grant still holds.
        let is_queued = matches!(response, Ok(Answer::Queued { .. }));
        let early_grant = waiter.early_grant.take().filter(|_| is_queued);
        let mut effects = Vec::new();
        self.handle_response(id, response, now, new_token, &mut effects);
        effects.extend(early_grant.and_then(|grant| self.accept_grant(id, grant, now)));
        self.join_loop(id, name, &mut effects);
        effects
    }

    fn join_loop(&mut self, id: u64, name: Arc<str>, effects: &mut Vec<WaitEffect<C>>) {
        // The attempt's response, or a grant message that has overtaken it, may have ended the wait.
        let Some(waiter) = self.waiters.get(&id) else {
            return;
        };
        let wait_loop = self.loops.entry(name.clone()).or_insert_with(|| {
            effects.push(WaitEffect::StartLoop(name.clone()));
            // A new loop plans at once.
            LockWaiters { index: Unhashed::default(), next: Moment::PAST, withdrawals: Vec::new() }
        });
        wait_loop.index.move_waiter(id, Places::default(), Places::of(waiter));
        // Waking the engine's thread is as expensive as the rest of the acquire, so avoid it.
        if waiter.next_deadline() < wait_loop.next {
            effects.push(WaitEffect::WakeLoop(name));
        }
    }

    /// Changes a waiter, and keeps its loop in step. `None` if it no longer waits.
    fn update<T>(&mut self, id: u64, change: impl FnOnce(&mut Waiter<C>) -> T) -> Option<T> {
        let waiter = self.waiters.get_mut(&id)?;
        let before = Places::of(waiter);
        let result = change(waiter);
        if waiter.in_loop
            && let Some(wait_loop) = self.loops.get_mut(&waiter.claim.name)
        {
            wait_loop.index.move_waiter(id, before, Places::of(waiter));
            if matches!(waiter.stage, WaitStage::Queued { .. }) {
                wait_loop.withdrawals.extend(self.replaced.remove(&id).unwrap_or_default());
            }
        }
        Some(result)
    }

    /// The ids in one of a lock's lists, up to and including this moment.
    fn due_by(&self, name: &str, list: List, moment: Moment) -> Vec<u64> {
        self.loops.get(name).map_or_default(|wait_loop| wait_loop.index.due_by(list, moment))
    }

    /// The ids of all matching waiters, in order.
    fn find_all(&self, matches: impl Fn(&Waiter<C>) -> bool) -> Vec<u64> {
        let found = self.waiters.iter().filter(|(_, waiter)| matches(waiter));
        let mut ids: Vec<u64> = found.map(|(&id, _)| id).collect();
        ids.sort_unstable();
        ids
    }

    /// Removes a waiter whose caller gives up.
    pub(crate) fn give_up(&mut self, id: u64) -> Option<WaitEffect<C>> {
        // A waiter that has timed out is gone while its caller still waits for the cancel.
        let waiter = self.remove(id)?;
        // If the caller's own attempt is in flight, the backend sends the cancel right behind it.
        (waiter.in_loop && !waiter.is_unsent()).then(|| {
            let maybe_in_flight = waiter.may_be_in_flight();
            WaitEffect::Withdraw { claim: waiter.claim, maybe_in_flight }
        })
    }

    /// Handles a grant message by ending the claim's wait. `is_leased` returns whether a token
    /// belongs to a lease that the client already has.
    ///
    /// A message that overtakes the response to the caller's own attempt waits for that response.
    /// Until then the attempt's connection may withdraw it, which would free the lock under a holder.
    pub(crate) fn handle_grant(
        &mut self,
        name: &str,
        token: Token,
        grant: Granted,
        now: Moment,
        is_leased: impl FnOnce(&Token) -> bool,
    ) -> Option<WaitEffect<C>> {
        let Some(&id) = self.tokens.get(&token) else {
            return self.withdraw_if_orphaned(name, token, is_leased);
        };
        let Some(waiter) = self.waiters.get_mut(&id) else {
            impossible!("a token has outlived its waiter");
            return None;
        };
        if &*waiter.claim.name != name {
            return None;
        }
        if !waiter.in_loop {
            waiter.early_grant = Some(grant);
            return None;
        }
        let name = waiter.claim.name.clone();
        Some(self.accept_grant(id, grant, now).unwrap_or(WaitEffect::WakeLoop(name)))
    }

    /// Ends a wait by a grant message. `None` if the waiter has to poll first.
    fn accept_grant(&mut self, id: u64, grant: Granted, now: Moment) -> Option<WaitEffect<C>> {
        let Some(waiter) = self.waiters.get_mut(&id) else {
            impossible!("a grant is accepted for a waiter that has left");
            return None;
        };
        let valid_until = waiter.granted_until();
        if waiter.spans_suspicion || valid_until.since(now) < waiter.claim.ttl() / 2 {
            // The lease may be old, or a former primary's. A poll confirms it, and makes it last a
            // full TTL.
            self.update(id, |waiter| waiter.poll_soon(now));
            return None;
        }
        let Some(waiter) = self.remove(id) else {
            impossible!("a waiter has left while its grant was checked");
            return None;
        };
        // The message may have overtaken a request that the wait loop has retried.
        let maybe_in_flight = waiter.may_be_in_flight();
        Some(WaitEffect::Lease { waiter, grant, valid_until, maybe_in_flight })
    }

    /// Cancels a claim that is granted or first in its queue, if no caller waits for it, so that the
    /// next waiter gets the lock. A replaced claim is cancelled later.
    pub(crate) fn withdraw_if_orphaned(
        &self,
        name: &str,
        token: Token,
        is_leased: impl FnOnce(&Token) -> bool,
    ) -> Option<WaitEffect<C>> {
        let is_known = self.tokens.contains_key(&token)
            || self.replaced_tokens.contains(&token)
            || is_leased(&token);
        let claim = || Arc::new(orphan_claim(name, token));
        (!is_known).then(|| WaitEffect::Withdraw { claim: claim(), maybe_in_flight: false })
    }

    /// Gives new tokens to the waiters that relied on a lost listener. The engine's connection
    /// receives the grants for the new tokens. A waiter whose first attempt is in flight keeps its
    /// token, and checks its listener when the attempt ends.
    pub(crate) fn handle_listener_lost(
        &mut self,
        listener: ListenerId,
        now: Moment,
        mut new_token: impl FnMut() -> Result<Token>,
    ) -> Vec<WaitEffect<C>> {
        let mut effects = Vec::new();
        for id in self.find_all(|waiter| waiter.in_loop && waiter.claim.listener == listener) {
            let change = |waiter: &mut Waiter<C>| {
                (waiter.claim.name.clone(), waiter.change_token(now, &mut new_token))
            };
            let Some((name, step)) = self.update(id, change) else {
                impossible!("a waiter has left during another one's change of token");
                continue;
            };
            self.apply_step(id, step, &mut effects);
            if self.waiters.contains_key(&id)
                && let Some(WaitEffect::Withdraw { claim, maybe_in_flight }) =
                    effects.pop_if(|last| matches!(last, WaitEffect::Withdraw { .. }))
            {
                self.replaced_tokens.insert(claim.token);
                self.replaced.entry(id).or_default().push(Replaced { claim, maybe_in_flight });
            }
            effects.push(WaitEffect::WakeLoop(name));
        }
        effects
    }

    /// Makes the waiters of the matching locks poll now, because messages may have been missed.
    pub(crate) fn poll_now(
        &mut self,
        now: Moment,
        is_affected: impl Fn(&str) -> bool,
    ) -> Vec<WaitEffect<C>> {
        for id in self.find_all(|waiter| is_affected(&waiter.claim.name)) {
            self.update(id, |waiter| waiter.poll_soon(now));
        }
        self.wake(is_affected)
    }

    /// As [`poll_now`](Self::poll_now) for one lock, without a visit to the loops of the others.
    pub(crate) fn poll_lock_now(&mut self, name: &str, now: Moment) -> Option<WaitEffect<C>> {
        let mut ids = self.due_by(name, List::Timers, Moment::NEVER);
        let is_affected =
            |id: &&u64| self.waiters.get(id).is_some_and(|waiter| &*waiter.claim.name == name);
        ids.extend(self.attempting.keys().filter(is_affected));
        for id in ids {
            self.update(id, |waiter| waiter.poll_soon(now));
        }
        self.loops.get_key_value(name).map(|(name, _)| WaitEffect::WakeLoop(name.clone()))
    }

    /// Makes the waiters of the matching locks confirm a grant message by a poll, because their
    /// server may have been replaced.
    pub(crate) fn distrust_messages(&mut self, is_affected: impl Fn(&str) -> bool) {
        for waiter in self.waiters.values_mut().filter(|waiter| is_affected(&waiter.claim.name)) {
            waiter.spans_suspicion = true;
        }
    }

    /// Ends every wait with `Closed`. The caller withdraws each claim once.
    pub(crate) fn close(&mut self) -> Vec<WaitEffect<C>> {
        let ids = self.find_all(|_| true);
        let waiters: Vec<Waiter<C>> = ids.into_iter().filter_map(|id| self.remove(id)).collect();
        let closed = |waiter: Waiter<C>| {
            let error = Error::closed().at(&waiter.claim.name);
            WaitEffect::Fail { waiter, error }
        };
        waiters.into_iter().map(closed).chain(self.wake(|_| true)).collect()
    }

    /// Decides what the wait loop of a lock does now. `idle` is true if it has no request in
    /// flight. Returns `None`, which ends the loop, if the lock has no more waiters.
    pub(crate) fn plan(&mut self, name: &str, now: Moment, idle: bool) -> Option<Plan<C>> {
        let LockWaiters { index, withdrawals, .. } = self.loops.get(name)?;
        if index.is_empty() && withdrawals.is_empty() && idle {
            self.loops.remove(name);
            return None;
        }
        let mut effects = Vec::new();
        for id in index.due_by(List::Timers, now) {
            effects.extend(self.handle_timer(id, now));
        }
        let task = if idle { self.next_task(name, now) } else { None };
        let Some(LockWaiters { index, next, withdrawals }) = self.loops.get_mut(name) else {
            impossible!("a wait loop has ended while it planned");
            return None;
        };
        for Replaced { claim, maybe_in_flight } in withdrawals.drain(..) {
            self.replaced_tokens.remove(&claim.token);
            effects.push(WaitEffect::Withdraw { claim, maybe_in_flight });
        }
        *next = index.earliest(List::Timers);
        if idle && index.is_empty() {
            // Plan again at once, which ends the loop.
            *next = now;
        } else if idle && task.is_none() {
            *next = index.earliest(List::Joins).min(index.earliest(List::Polls)).min(*next);
        }
        Some(Plan { effects, task, next: *next })
    }

    /// Ends a wait that has timed out, or else reports it as long.
    fn handle_timer(&mut self, id: u64, now: Moment) -> Option<WaitEffect<C>> {
        let Some(waiter) = self.waiters.get(&id) else {
            impossible!("a timer has outlived its waiter");
            return None;
        };
        if now >= waiter.until {
            return self.remove(id).map(WaitEffect::Expire);
        }
        self.update(id, |waiter| {
            waiter.warn_at = Moment::NEVER;
            let (name, endless) = (waiter.claim.name.clone(), waiter.is_endless());
            WaitEffect::WarnOfLongWait { name, endless }
        })
    }

    /// Returns the request that is due for a lock, and records it as sent.
    fn next_task(&mut self, name: &str, now: Moment) -> Option<WaitTask> {
        let Some(LockWaiters { index, .. }) = self.loops.get_mut(name) else {
            impossible!("a wait loop has ended while it planned");
            return None;
        };
        let must_poll = index.earliest(List::Polls) <= now;
        match index.first_due_join(now).map(|id| self.next_join(name, id)) {
            Some(Some(id)) => self.join_task(id, now),
            None if !must_poll => None,
            _ => self.poll_task(name, now),
        }
    }

    /// Handles the response to a wait loop's request.
    pub(crate) fn handle_responses(
        &mut self,
        responses: WaiterResponses,
        now: Moment,
        mut new_token: impl FnMut() -> Result<Token>,
    ) -> Vec<WaitEffect<C>> {
        let mut effects = Vec::new();
        let mut outage = None;
        let longest_ttl = responses.iter().map(|(_, claim, _)| claim.ttl()).max();
        for (id, claim, mut response) in responses {
            // A poll may take as long as its longest TTL, so a shorter lease may have expired since.
            if matches!(response, Ok(Answer::Granted { valid_until, .. }) if valid_until <= now)
                && Some(claim.ttl()) < longest_ttl
            {
                response = Ok(Answer::Gone);
            }
            // Ignore a stale response: the caller has left and sent a cancel behind this request,
            // or a grant message ended the wait first.
            if self.waiters.get(&id).is_some_and(|waiter| waiter.claim.token == claim.token) {
                self.handle_response(id, &response, now, &mut new_token, &mut effects);
            }
            if let Err(error) = response
                && is_outage(&error)
            {
                outage = Some((claim, error));
            }
        }
        if let Some((claim, error)) = outage {
            self.fail_expired_outages(&claim.name, &error, now, &mut effects);
        }
        effects
    }

    /// Fails the waiters of a lock whose outage has lasted too long. The wait loop sends one request
    /// at a time, so a waiter may never send again while each request runs into its timeout.
    fn fail_expired_outages(
        &mut self,
        name: &str,
        error: &Error,
        now: Moment,
        effects: &mut Vec<WaitEffect<C>>,
    ) {
        let mut ids = self.due_by(name, List::Failing, now - MAX_OUTAGE);
        ids.extend(self.due_by(name, List::Healthy, now));
        for id in ids {
            if self.update(id, |waiter| waiter.note_outage(error, now)) == Some(true) {
                self.apply_step(id, NextStep::Failed(error.clone()), effects);
            }
        }
    }

    /// Handles one waiter's part of a response.
    fn handle_response(
        &mut self,
        id: u64,
        response: &Result<Answer>,
        now: Moment,
        new_token: impl FnOnce() -> Result<Token>,
        effects: &mut Vec<WaitEffect<C>>,
    ) {
        if let Some(step) =
            self.update(id, |waiter| waiter.handle_response(response, now, new_token))
        {
            self.apply_step(id, step, effects);
        }
    }

    fn apply_step(&mut self, id: u64, step: NextStep, effects: &mut Vec<WaitEffect<C>>) {
        match step {
            NextStep::Wait => {}
            NextStep::Granted { grant, valid_until } => {
                if let Some(waiter) = self.remove(id) {
                    let maybe_in_flight = waiter.has_lost_request;
                    effects.push(WaitEffect::Lease { waiter, grant, valid_until, maybe_in_flight });
                }
            }
            NextStep::Failed(error) => {
                if let Some(waiter) = self.remove(id) {
                    let (claim, maybe_in_flight) = (waiter.claim.clone(), waiter.has_lost_request);
                    let error = error.at(&claim.name);
                    effects.push(WaitEffect::Fail { waiter, error });
                    effects.push(WaitEffect::Withdraw { claim, maybe_in_flight });
                }
            }
            NextStep::ChangedToken { old, maybe_in_flight } => {
                self.tokens.remove(&old.token);
                if let Some(waiter) = self.waiters.get(&id) {
                    self.tokens.insert(waiter.claim.token, id);
                }
                effects.push(WaitEffect::Withdraw { claim: old, maybe_in_flight });
            }
        }
    }

    /// Returns the waiter that joins instead of `id`, which is due; `None` if a poll goes first.
    ///
    /// A server may be too slow only for a short TTL, and the retries of such joins would starve all
    /// others. So a failed join lets a waiter go first that has a longer TTL and was due earlier.
    fn next_join(&self, name: &str, id: u64) -> Option<u64> {
        let Some(failed) = self.waiters.get(&id).filter(|waiter| waiter.failures > 0) else {
            return Some(id);
        };
        let Some(wait_loop) = self.loops.get(name) else {
            impossible!("a wait loop has ended while it planned");
            return None;
        };
        match wait_loop.index.first_with_longer_ttl(failed.claim.ttl_ms) {
            Some((at, other)) if at < failed.next_request() => {
                let Some(waiter) = self.waiters.get(&other) else {
                    impossible!("a waiter has left, but is still in its loop's index");
                    return None;
                };
                matches!(waiter.stage, WaitStage::Join { .. }).then_some(other)
            }
            _ => Some(id),
        }
    }

    fn join_task(&mut self, id: u64, now: Moment) -> Option<WaitTask> {
        self.update(id, |waiter| {
            waiter.acquire_sent(now);
            WaitTask::Join { id, claim: waiter.claim.clone() }
        })
    }

    /// Builds a poll for the waiters that are due now or soon, which saves polls. All waiters in
    /// one poll must have the same listener.
    fn poll_task(&mut self, name: &str, now: Moment) -> Option<WaitTask> {
        let Some(wait_loop) = self.loops.get(name) else {
            impossible!("a wait loop has ended while it planned");
            return None;
        };
        let queued = wait_loop.index.entries(List::Polls).take(MAX_POLL_CANDIDATES);
        let mut ids = Vec::new();
        let mut claims: Vec<Arc<Claim>> = Vec::new();
        for (poll_at, id) in queued {
            let Some(waiter) = self.waiters.get_mut(&id) else {
                impossible!("a waiter has left, but is still in its loop's index");
                return None;
            };
            let other = claims.first().is_some_and(|c| c.listener != waiter.claim.listener);
            if other {
                continue;
            }
            if poll_at > now + batch_window(waiter.claim.ttl()) || claims.len() == MAX_POLL_SIZE {
                break;
            }
            waiter.request_sent();
            ids.push(id);
            claims.push(waiter.claim.clone());
        }
        Some(WaitTask::Poll { ids, claims })
    }

    /// Removes a waiter without withdrawing its claim.
    pub(crate) fn remove(&mut self, id: u64) -> Option<Waiter<C>> {
        let waiter = self.waiters.remove(&id)?;
        self.tokens.remove(&waiter.claim.token);
        if !waiter.in_loop {
            self.attempting.remove(&id);
        } else if let Some(wait_loop) = self.loops.get_mut(&waiter.claim.name) {
            wait_loop.index.move_waiter(id, Places::of(&waiter), Places::default());
            wait_loop.withdrawals.extend(self.replaced.remove(&id).unwrap_or_default());
        }
        Some(waiter)
    }

    fn wake(&self, is_affected: impl Fn(&str) -> bool) -> Vec<WaitEffect<C>> {
        let mut names: Vec<Arc<str>> =
            self.loops.keys().filter(|name| is_affected(name)).cloned().collect();
        names.sort_unstable();
        names.into_iter().map(WaitEffect::WakeLoop).collect()
    }
}

/// Builds a claim for cancelling a token that the client no longer knows.
fn orphan_claim(name: &str, token: Token) -> Claim {
    // The real TTL is unknown. Here it only limits how long the withdrawal is retried.
    Claim::new(name.into(), token, LockOptions::default().ttl_ms(), "".into())
}

#[cfg(feature = "model")]
impl<C> WaitTable<C> {
    /// Whether this is a waiter's former token that has not been withdrawn yet.
    pub(crate) fn was_replaced(&self, token: &Token) -> bool {
        self.replaced_tokens.contains(token)
    }

    /// Every waiter, sorted by id.
    pub(crate) fn waiters(&self) -> impl Iterator<Item = (u64, &Waiter<C>)> {
        let mut waiters: Vec<_> = self.waiters.iter().map(|(&id, waiter)| (id, waiter)).collect();
        waiters.sort_unstable_by_key(|(id, _)| *id);
        waiters.into_iter()
    }
}

#[cfg(feature = "model")]
impl<C: std::hash::Hash> std::hash::Hash for WaitTable<C> {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        crate::base::hash_map(&self.waiters, state);
        crate::base::hash_map(&self.tokens, state);
        crate::base::hash_map(&self.loops, state);
        crate::base::hash_map(&self.replaced, state);
        self.last_id.hash(state);
    }
}

#[cfg(test)]
#[path = "wait_table_tests.rs"]
mod tests;
