//! Tracks a client's waiters through grant messages, responses and timeouts. The methods take the
//! time and a source of tokens, and return [`WaitEffect`]s for the machine to apply.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;

use super::urgency::Urgency;
use super::waiter::{NextStep, WaitStage, Waiter, is_outage};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::ids::ListenerId;
use crate::base::options::LockOptions;
use crate::base::planted_bug::{self, PlantedBug};
use crate::base::token::Token;
use crate::protocol::poll_times::batch_window;
use crate::protocol::{Answer, Claim, Granted, Obstacle, unparsable_reply};

/// The maximum number of waiters in one poll (protocol, "Scripts").
const MAX_POLL_SIZE: usize = 200;

/// The waiters of one client. `C` identifies the caller that waits.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq))]
pub(crate) struct WaitTable<C> {
    /// The waiters by id.
    waiters: FxHashMap<u64, Waiter<C>>,
    /// The ids by token. A waiter gets a new token when it has lost its place in the queue.
    tokens: FxHashMap<Token, u64>,
    /// The wait loops by lock name. A loop sends the joins and polls for all waiters of its lock.
    loops: HashMap<Arc<str>, LockWaiters>,
    last_id: u64,
}

#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
struct LockWaiters {
    /// The ids of the loop's waiters.
    ids: Vec<u64>,
    /// When the loop plans next, unless it is woken earlier.
    next: Moment,
    /// Claims that are withdrawn once their waiters are in the queue with their new tokens.
    replaced: Vec<Replaced>,
}

/// The claim that a waiter had when its listener was lost. If it was granted the lock, cancelling
/// it passes the lock on, so the waiter must first be back at its place in the queue.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
struct Replaced {
    waiter: u64,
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
            return Vec::new();
        };
        waiter.in_loop = true;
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
        let Some(waiter) = self.waiters.get(&id) else {
            return;
        };
        if let Some(wait_loop) = self.loops.get_mut(&name) {
            wait_loop.ids.push(id);
            // Waking the engine's thread is as expensive as the rest of the acquire, so avoid it.
            if waiter.next_deadline() < wait_loop.next {
                effects.push(WaitEffect::WakeLoop(name));
            }
        } else {
            // A new loop plans at once.
            let next = Moment::from_nanos(0);
            self.loops
                .insert(name.clone(), LockWaiters { ids: vec![id], next, replaced: Vec::new() });
            effects.push(WaitEffect::StartLoop(name));
        }
    }

    /// Removes a waiter whose caller gives up.
    pub(crate) fn give_up(&mut self, id: u64) -> Option<WaitEffect<C>> {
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
        let waiter = self.waiters.get_mut(&id).filter(|waiter| &*waiter.claim.name == name)?;
        if !waiter.in_loop && !planted_bug::is_active(PlantedBug::WithdrawnAttemptLeased) {
            waiter.early_grant = Some(grant);
            return None;
        }
        let name = waiter.claim.name.clone();
        Some(self.accept_grant(id, grant, now).unwrap_or(WaitEffect::WakeLoop(name)))
    }

    /// Ends a wait by a grant message. `None` if the waiter has to poll first.
    fn accept_grant(&mut self, id: u64, grant: Granted, now: Moment) -> Option<WaitEffect<C>> {
        let waiter = self.waiters.get_mut(&id)?;
        let mut valid_until = waiter.granted_until(now);
        if planted_bug::is_active(PlantedBug::GrantInPause)
            && matches!(waiter.obstacle(), Obstacle::Pause(_))
        {
            (valid_until, waiter.spans_suspicion) = (now + waiter.claim.ttl() / 2, false);
        }
        if waiter.spans_suspicion || valid_until.since(now) < waiter.claim.ttl() / 2 {
            // The lease may be old, or a former primary's. A poll confirms it, and makes it last a
            // full TTL.
            waiter.poll_soon(now);
            return None;
        }
        let waiter = self.remove(id)?;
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
        let mut replaced = self.loops.get(name).into_iter().flat_map(|of| &of.replaced);
        let is_known = self.tokens.contains_key(&token)
            || replaced.any(|old| old.claim.token == token)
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
        let relies = |waiter: &Waiter<C>| waiter.in_loop && waiter.claim.listener == listener;
        let mut ids: Vec<u64> =
            self.waiters.iter().filter(|(_, waiter)| relies(waiter)).map(|(&id, _)| id).collect();
        ids.sort_unstable();
        let mut effects = Vec::new();
        for id in ids {
            let Some(waiter) = self.waiters.get_mut(&id) else { continue };
            let name = waiter.claim.name.clone();
            let step = waiter.change_token(now, &mut new_token);
            self.apply_step(id, step, &mut effects);
            if self.waiters.contains_key(&id)
                && !planted_bug::is_active(PlantedBug::UnsubscribedInStall)
                && let Some(wait_loop) = self.loops.get_mut(&name)
                && let Some(WaitEffect::Withdraw { claim, maybe_in_flight }) =
                    effects.pop_if(|last| matches!(last, WaitEffect::Withdraw { .. }))
            {
                wait_loop.replaced.push(Replaced { waiter: id, claim, maybe_in_flight });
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
        for waiter in self.waiters.values_mut().filter(|waiter| is_affected(&waiter.claim.name)) {
            waiter.poll_soon(now);
        }
        self.wake(is_affected)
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
        let mut ids: Vec<u64> = self.waiters.keys().copied().collect();
        ids.sort_unstable();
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
        let LockWaiters { ids, replaced, .. } = self.loops.get(name)?;
        let ids = ids.clone();
        if ids.is_empty() && replaced.is_empty() && idle {
            self.loops.remove(name);
            return None;
        }
        let mut plan = Plan { effects: Vec::new(), task: None, next: Moment::NEVER };
        let mut joining = None;
        let mut polling = Vec::new();
        let mut must_poll = false;
        for id in ids {
            let Some(waiter) = self.waiters.get_mut(&id) else {
                continue;
            };
            if now >= waiter.until {
                plan.effects.extend(self.remove(id).map(WaitEffect::Expire));
                continue;
            }
            if now >= waiter.warn_at {
                waiter.warn_at = Moment::NEVER;
                let (name, endless) = (waiter.claim.name.clone(), waiter.is_endless());
                plan.effects.push(WaitEffect::WarnOfLongWait { name, endless });
            }
            plan.next = plan.next.min(waiter.until).min(waiter.warn_at);
            match waiter.stage {
                _ if !idle => {}
                WaitStage::Attempting => {}
                WaitStage::Join { at } if at <= now => {
                    joining.get_or_insert(id);
                }
                WaitStage::Join { at } => plan.next = plan.next.min(at),
                WaitStage::Queued { poll_at, .. } => {
                    must_poll |= poll_at <= now;
                    polling.push((poll_at, id));
                }
            }
        }
        plan.task = if let Some(id) = joining.and_then(|id| self.next_join(name, id)) {
            self.join_task(id, now)
        } else if must_poll {
            self.poll_task(polling, now)
        } else {
            let next_look = polling.iter().map(|(at, _)| *at).min();
            plan.next = plan.next.min(next_look.unwrap_or(Moment::NEVER));
            None
        };
        if let Some(wait_loop) = self.loops.get_mut(name) {
            let is_due = |old: &mut Replaced| {
                let stage = self.waiters.get(&old.waiter).map(|waiter| waiter.stage);
                matches!(stage, None | Some(WaitStage::Queued { .. }))
            };
            for Replaced { claim, maybe_in_flight, .. } in wait_loop.replaced.extract_if(.., is_due)
            {
                plan.effects.push(WaitEffect::Withdraw { claim, maybe_in_flight });
                // Plan again at once: this withdrawal may have been the loop's last task.
                plan.next = now;
            }
            wait_loop.next = plan.next;
        }
        Some(plan)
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
    /// at a time, so a waiter may not get another turn while each request runs into its timeout.
    fn fail_expired_outages(
        &mut self,
        name: &str,
        error: &Error,
        now: Moment,
        effects: &mut Vec<WaitEffect<C>>,
    ) {
        let ids = self.loops.get(name).map(|lock| lock.ids.clone()).unwrap_or_default();
        for id in ids {
            if self.waiters.get_mut(&id).is_some_and(|waiter| waiter.note_outage(error, now)) {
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
        let Some(waiter) = self.waiters.get_mut(&id) else {
            return;
        };
        let step = waiter.handle_response(response, now, new_token);
        self.apply_step(id, step, effects);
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
    /// A server may be too slow only for a short TTL, and the retries of such joins would take every
    /// turn. So a failed join lets a waiter go first that has a longer TTL and was due earlier.
    fn next_join(&self, name: &str, id: u64) -> Option<u64> {
        let Some(failed) = self.waiters.get(&id).filter(|waiter| waiter.failures > 0) else {
            return Some(id);
        };
        let ids = self.loops.get(name)?.ids.iter();
        let overdue =
            ids.filter_map(|&id| Some((id, self.waiters.get(&id)?))).find(|(_, other)| {
                other.claim.ttl() > failed.claim.ttl()
                    && other.next_request() < failed.next_request()
            });
        match overdue {
            Some((id, other)) => matches!(other.stage, WaitStage::Join { .. }).then_some(id),
            None => Some(id),
        }
    }

    fn join_task(&mut self, id: u64, now: Moment) -> Option<WaitTask> {
        let waiter = self.waiters.get_mut(&id)?;
        waiter.acquire_sent(now);
        Some(WaitTask::Join { id, claim: waiter.claim.clone() })
    }

    /// Builds a poll for the waiters that are due now or soon, which saves polls. All waiters in
    /// one poll must have the same listener.
    fn poll_task(&mut self, mut queued: Vec<(Moment, u64)>, now: Moment) -> Option<WaitTask> {
        queued.sort_unstable();
        let mut ids = Vec::new();
        let mut claims: Vec<Arc<Claim>> = Vec::new();
        for (poll_at, id) in queued {
            let waiter = self.waiters.get_mut(&id)?;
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
        if let Some(wait_loop) = self.loops.get_mut(&waiter.claim.name) {
            wait_loop.ids.retain(|&other| other != id);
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
        self.loops.values().flat_map(|one| &one.replaced).any(|old| old.claim.token == *token)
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
        self.last_id.hash(state);
    }
}

#[cfg(test)]
#[path = "wait_table_tests.rs"]
mod tests;
