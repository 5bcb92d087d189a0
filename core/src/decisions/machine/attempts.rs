//! Sends the first attempt at a lock, and handles its response.

use std::sync::Arc;

use super::unconfirmed::{Undo, Undos};
use super::{Action, Lock, Machine, ReplyTo, Request, Response, why};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::ids::{CallId, LingerId, ListenerId};
use crate::base::planted_bug::{self, PlantedBug};
use crate::base::token::Token;
use crate::base::unhashed::Unhashed;
use crate::decisions::attempt::{Decision, WaitLimit};
use crate::protocol::withdrawal::Withdrawal;
use crate::protocol::{Answer, Claim, ENGINE, Obstacle};

/// The party on whose behalf a lock is acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Caller {
    /// An acquire call from the host.
    Call(CallId),
    /// A `mark_done` call from the host, which acquires the job's done marker.
    DoneMarker(CallId),
    /// The client itself, acquiring the outer lease of the lingering lock with this id.
    Outer(LingerId),
}

/// The acquire of one lock, from its first request until it is granted or fails.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct Attempt {
    pub(super) lock: Arc<Lock>,
    wait_limit: WaitLimit,
    since: Moment,
    pub(super) claim: Arc<Claim>,
    /// The id in the wait table. A caller that may queue enters the table at the start, since the
    /// grant message may arrive before the response.
    pub(super) waiter: Option<u64>,
    /// The request in flight; `None` once the wait loop has taken over, or while the attempt is
    /// held back.
    pub(super) request_id: Option<u64>,
    /// When the last request was sent. If that request joins the queue, the wait begins then.
    sent: Unhashed<Moment>,
    /// The listener that the request named for its grant message.
    listener: ListenerId,
    /// Whether the request is a retry with the same token. The first request may still be in
    /// flight.
    is_retry: bool,
    /// For a single attempt, this client's releases and cancels that it may have overtaken.
    overtaken: Undos,
    /// Whether the attempt was held back for such requests before.
    was_held_back: bool,
}

impl Machine {
    /// Starts to acquire a lock with a new token. The wait limit counts from `since`.
    pub(super) fn begin_attempt(
        &mut self,
        caller: Caller,
        lock: &Arc<Lock>,
        wait_limit: WaitLimit,
        since: Moment,
    ) {
        let mut claim = self.next_token(caller).map(|token| lock.claim(token, &self.default_label));
        if let (Caller::DoneMarker(_), Ok(claim)) = (caller, &mut claim) {
            claim.is_marker = true;
            claim.supersedes =
                self.pending_acquires.get(&caller).and_then(|of| of.supersedes.clone());
        }
        self.begin_claim(caller, lock, claim, wait_limit, since);
    }

    /// A token for a new attempt. Fails once the client is closed.
    pub(super) fn next_token(&mut self, caller: Caller) -> Result<Token> {
        self.check_open_for(caller).and_then(|()| self.tokens.next())
    }

    /// As [`begin_attempt`](Self::begin_attempt), with this claim.
    pub(super) fn begin_claim(
        &mut self,
        caller: Caller,
        lock: &Arc<Lock>,
        claim: Result<Claim>,
        wait_limit: WaitLimit,
        since: Moment,
    ) {
        let claim = match claim {
            Ok(claim) => Arc::new(claim),
            Err(error) => return self.handle_lock_outcome(caller, Err(error.at(&lock.name))),
        };
        let waiter =
            wait_limit.waits().then(|| self.add_waiter(&claim, caller, wait_limit.until(since)));
        let overtaken =
            if wait_limit.waits() { Undos::default() } else { self.unconfirmed.of(&lock.name) };
        let attempt = Attempt {
            lock: lock.clone(),
            wait_limit,
            since,
            claim,
            waiter,
            request_id: None,
            sent: Unhashed(self.now),
            listener: ENGINE,
            is_retry: false,
            overtaken,
            was_held_back: false,
        };
        self.send_attempt(caller, attempt);
    }

    /// Records the listener that a call's attempt has named on a lane. Call it before the response.
    pub(crate) fn set_listener(&mut self, call: CallId, listener: ListenerId) {
        if let Some(attempt) = self.attempts.get_mut(&Caller::Call(call)) {
            attempt.listener = listener;
        }
    }

    fn send_attempt(&mut self, caller: Caller, mut attempt: Attempt) {
        let deadline = self.attempt_deadline(&attempt);
        let claim = attempt.claim.clone();
        let request = Request::Attempt { claim: claim.clone(), queue: attempt.waiter.is_some() };
        (attempt.sent.0, attempt.listener) = (self.now, ENGINE);
        attempt.request_id =
            Some(self.send_request(ReplyTo::Attempt { caller, claim }, request, deadline));
        self.attempts.insert(caller, attempt);
    }

    /// Whether any caller has a place in a server's queue.
    pub(crate) fn has_queued_waiters(&self) -> bool {
        self.waits.table.has_queued()
    }

    /// What keeps this caller from its lock.
    pub(super) fn obstacle_of(&self, caller: Caller) -> Obstacle {
        let waiter = self.attempts.get(&caller).and_then(|attempt| attempt.waiter);
        waiter.and_then(|id| self.waits.table.obstacle(id)).unwrap_or(Obstacle::Lease)
    }

    fn attempt_deadline(&self, attempt: &Attempt) -> Moment {
        let timeout = self.timeout_for(attempt.claim.ttl());
        attempt.wait_limit.deadline(attempt.since, self.now, timeout)
    }

    /// Handles the response to an attempt, or the failure of its request.
    pub(super) fn handle_attempt_response(
        &mut self,
        caller: Caller,
        claim: &Arc<Claim>,
        response: Result<Response>,
    ) {
        // Ignore a stale response, whose caller has given up.
        let is_current =
            |attempt: &Attempt| attempt.request_id.is_some() && attempt.claim.token == claim.token;
        if !self.attempts.get(&caller).is_some_and(is_current) {
            return;
        }
        let Some(mut attempt) = self.attempts.remove(&caller) else { return };
        attempt.request_id = None;
        let response: Result<Answer> = match response {
            Ok(Response::Attempt(response)) => Ok(response),
            response => Err(why(response)),
        };
        match attempt.wait_limit.decide(response, attempt.is_retry) {
            Decision::Granted { grant, valid_until, maybe_in_flight } => {
                let maybe_in_flight =
                    self.end_claimed_offer(caller, claim.token) || maybe_in_flight;
                let lease = self.create_lease(
                    &attempt.lock,
                    claim.clone(),
                    grant,
                    valid_until,
                    maybe_in_flight,
                );
                if let Some(waiter) = attempt.waiter {
                    self.waits.table.remove(waiter);
                }
                self.handle_lock_outcome(caller, Ok(Some(lease)));
            }
            Decision::Busy { withdraw } => {
                if withdraw {
                    self.withdraw(claim.clone(), true, self.now);
                }
                self.handle_busy(caller, attempt);
            }
            Decision::Wait(response) => self.start_waiting(caller, attempt, &response),
            Decision::Retry(_) if self.now < self.attempt_deadline(&attempt) => {
                attempt.is_retry = true;
                self.send_attempt(caller, attempt);
            }
            Decision::Retry(error) => {
                let timeout = self.timeout_for(claim.ttl());
                let Some(time) = attempt.wait_limit.time_lost(attempt.since, self.now, timeout)
                else {
                    return self.fail_attempt(caller, attempt, error, true);
                };
                (attempt.wait_limit, attempt.since) = (WaitLimit::Once(time), self.now);
                attempt.is_retry = true;
                self.send_attempt(caller, attempt);
            }
            Decision::Failed { error, withdraw } => {
                self.fail_attempt(caller, attempt, error, withdraw);
            }
        }
    }

    /// Handles a single attempt that has found its lock taken, possibly by this client itself.
    fn handle_busy(&mut self, caller: Caller, mut attempt: Attempt) {
        let deadline = self.attempt_deadline(&attempt);
        let (name, overtaken) =
            (attempt.claim.name.clone(), std::mem::take(&mut attempt.overtaken));
        if !overtaken.is_empty() && !attempt.was_held_back && self.now < deadline {
            self.attempts.insert(caller, attempt);
            self.hold_back(caller, name, overtaken, deadline);
        } else if overtaken.has_cancelled_acquire {
            // "Taken" could make the caller skip work that nobody does.
            let what = "the server did not confirm in time that an earlier acquire is cancelled";
            self.handle_lock_outcome(caller, Err(Error::unavailable(what).at(&name)));
        } else {
            self.handle_lock_outcome(caller, Ok(None));
        }
    }

    /// Retries a single attempt that was held back. The retry is never held back again.
    pub(super) fn retry_attempt(&mut self, caller: Caller) {
        let unconfirmed = self.stop_holding_back(caller);
        let Some(Attempt { lock, claim, wait_limit, since, .. }) = self.attempts.remove(&caller)
        else {
            return;
        };
        let claim = self.next_token(caller).map(|token| claim.with_token(token, claim.ticket));
        self.begin_claim(caller, &lock, claim, wait_limit, since);
        if let Some(attempt) = self.attempts.get_mut(&caller) {
            (attempt.overtaken, attempt.was_held_back) = (unconfirmed, true);
        }
    }

    /// Hands an attempt that was not granted to the wait loop.
    fn start_waiting(&mut self, caller: Caller, mut attempt: Attempt, response: &Result<Answer>) {
        self.note_queued(caller, response, attempt.sent.0);
        self.replace_if_queued(caller, response);
        let (until, listener) = (attempt.wait_limit.until(attempt.since), attempt.listener);
        let waiter =
            *attempt.waiter.get_or_insert_with(|| self.add_waiter(&attempt.claim, caller, until));
        self.attempts.insert(caller, attempt);
        let table = &mut self.waits.table;
        table.set_listener(waiter, listener);
        let effects = table.hand_to_engine(waiter, response, self.now, || self.tokens.next());
        self.apply_wait_effects(effects);
    }

    fn fail_attempt(&mut self, caller: Caller, attempt: Attempt, error: Error, withdraw: bool) {
        let effect = attempt.waiter.and_then(|waiter| self.waits.table.give_up(waiter));
        self.apply_wait_effects(effect);
        let error = error.at(&attempt.lock.name);
        // Never withdraw a done marker: it is true if the server stored it, and others may have
        // seen it.
        if withdraw && !matches!(caller, Caller::DoneMarker(_)) {
            // A refusal or a permanent error is a response, so that request is no longer in flight.
            let maybe_in_flight = attempt.is_retry || error.is_retryable() && !error.is_refusal();
            self.withdraw(attempt.claim, maybe_in_flight, self.now);
        }
        self.handle_lock_outcome(caller, Err(error));
    }

    /// Handles the response to the cancel behind an attempt, or the attempt's own response if that
    /// came first.
    pub(super) fn handle_attempt_cancelled(
        &mut self,
        claim: Arc<Claim>,
        request_id: u64,
        may_be_queued: bool,
        response: &Result<Response>,
    ) {
        let undo = Undo::Cancel(request_id);
        if matches!(response, Ok(Response::Done | Response::Attempt(Answer::Busy { .. }))) {
            return self.handle_undone(undo, &claim.name);
        }
        let begin = if may_be_queued { Withdrawal::of_waiter } else { Withdrawal::new };
        let withdrawal = begin(claim.ttl(), true, self.now);
        self.continue_withdrawal(claim, withdrawal, undo);
    }

    /// Cancels a caller's attempt and its wait. Returns false if there was none.
    pub(super) fn give_up_attempt(&mut self, caller: Caller) -> bool {
        let Some(attempt) = self.attempts.remove(&caller) else { return false };
        let Attempt { claim, waiter, request_id, is_retry, .. } = attempt;
        self.stop_holding_back(caller);
        if planted_bug::is_active(PlantedBug::CancelElsewhere) && request_id.is_some() {
            self.withdraw(claim, false, self.now);
        } else if let Some(request_id) = request_id {
            self.unconfirmed.add(&claim.name, Undo::Cancel(request_id));
            let reply_to = ReplyTo::Cancel {
                claim: claim.clone(),
                request_id,
                may_be_queued: waiter.is_some(),
            };
            self.actions.push_back(Action::Cancel { request_id, reply_to });
            if is_retry {
                // The first request may reach the server after the cancel.
                self.withdraw(claim, true, self.now);
            }
        }
        let effect = waiter.and_then(|waiter| self.waits.table.give_up(waiter));
        self.apply_wait_effects(effect);
        true
    }
}
