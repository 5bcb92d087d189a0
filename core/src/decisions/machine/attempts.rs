//! Sends the first attempt at a lock, and handles its response.

use std::sync::Arc;

use super::pending_acquires::PendingAcquire;
use super::sets::SetAttempt;
use super::unconfirmed::{Undo, Undos};
use super::{Action, Lock, Machine, ReplyTo, Request, Response, why};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::ids::{CallId, LingerId, ListenerId};
use crate::base::impossible::impossible;
use crate::base::token::Token;
use crate::base::unhashed::Unhashed;
use crate::decisions::attempt::{Decision, WaitLimit};
use crate::protocol::withdrawal::Withdrawal;
use crate::protocol::{Answer, Claim, ENGINE, Obstacle, SetAnswer};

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
    pub(super) is_retry: bool,
    overtaken: Overtaken,
    /// Set if the attempt also requests the next locks of its acquire.
    pub(super) set: Option<Box<SetAttempt>>,
}

/// This client's releases and cancels of one lock that a single attempt may have overtaken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Overtaken {
    undos: Undos,
    /// Whether the attempt was held back for such requests before.
    was_held_back: bool,
}

impl From<Undos> for Overtaken {
    fn from(undos: Undos) -> Self {
        Self { undos, was_held_back: false }
    }
}

impl Attempt {
    /// The claim as it is sent.
    fn sent_claim(&self) -> &Arc<Claim> {
        self.set.as_ref().map_or(&self.claim, |set| &set.claim)
    }

    /// The lock that the attempt has found taken: its index, its name, and what was overtaken.
    fn taken_lock(&mut self) -> (usize, Arc<str>, &mut Overtaken) {
        match self.set.as_deref_mut() {
            Some(SetAttempt { claim, overtaken, taken_index: index @ 1.., .. }) => (
                *index,
                claim.further_claims()[*index - 1].name.clone(),
                &mut overtaken[*index - 1],
            ),
            _ => (0, self.claim.name.clone(), &mut self.overtaken),
        }
    }

    fn overtaken_by_lock(&mut self) -> impl Iterator<Item = &mut Overtaken> {
        let further_claims = self.set.iter_mut().flat_map(|set| &mut set.overtaken);
        std::iter::once(&mut self.overtaken).chain(further_claims)
    }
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
                self.pending_acquires.get(&caller).and_then(PendingAcquire::superseded_marker);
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
            set: self.begin_set(caller, &claim, waiter.is_some()),
            lock: lock.clone(),
            wait_limit,
            since,
            claim,
            waiter,
            request_id: None,
            sent: Unhashed(self.now),
            listener: ENGINE,
            is_retry: false,
            overtaken: overtaken.into(),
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
        let claim = attempt.sent_claim().clone();
        let request = Request::Attempt { claim: claim.clone(), queue: attempt.waiter.is_some() };
        (*attempt.sent, attempt.listener) = (self.now, ENGINE);
        attempt.request_id =
            Some(self.send_request(ReplyTo::Attempt { caller, claim }, request, deadline));
        self.attempts.insert(caller, attempt);
    }

    /// Notes that a caller's attempt leaves a backlog. It can't overtake the releases and cancels
    /// that were confirmed while it waited, so they are no reason for a second request.
    pub(super) fn forget_confirmed(&mut self, caller: Caller, claim: &Claim) {
        let Some(attempt) = self.attempts.get_mut(&caller) else {
            return impossible!("an attempt leaves a backlog after it has ended");
        };
        let claims = std::iter::once(claim).chain(claim.further_claims().iter().map(Arc::as_ref));
        for (overtaken, claim) in attempt.overtaken_by_lock().zip(claims) {
            overtaken.undos = self.unconfirmed.remaining(&claim.name, overtaken.undos);
        }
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

    /// An unknown error is retryable, but a proxy may give it for every request about a set.
    fn stop_sets_after_unknown_error(&mut self, caller: Caller, response: &Result<Answer>) {
        if response.as_ref().is_err_and(|error| error.kind() == ErrorKind::Backend) {
            self.stop_taking_sets(caller);
        }
    }

    /// Removes a caller's attempt if it waits for the response to this claim.
    fn take_attempt_in_flight(&mut self, caller: Caller, claim: &Claim) -> Option<Attempt> {
        let is_current =
            |attempt: &Attempt| attempt.request_id.is_some() && attempt.claim.token == claim.token;
        if self.attempts.get(&caller).is_some_and(is_current) {
            self.attempts.remove(&caller)
        } else {
            None
        }
    }

    /// Handles the response to an attempt, or the failure of its request.
    pub(super) fn handle_attempt_response(
        &mut self,
        caller: Caller,
        claim: Arc<Claim>,
        response: Result<Response>,
    ) {
        // Ignore a stale response, whose caller has given up.
        let Some(mut attempt) = self.take_attempt_in_flight(caller, &claim) else { return };
        attempt.request_id = None;
        let response: Result<Answer> = match response {
            Ok(Response::Attempt(response)) => Ok(response),
            Ok(Response::Set(answer)) => return self.handle_set_answer(caller, attempt, answer),
            response => Err(why(response)),
        };
        if let Some(set) = &mut attempt.set {
            set.is_in_doubt |= response.as_ref().is_err_and(Error::is_ambiguous);
            self.stop_sets_after_unknown_error(caller, &response);
        }
        let decision = attempt.wait_limit.decide(response, attempt.is_retry);
        if let Some(mut set) = attempt.set.take_if(|_| !matches!(decision, Decision::Retry(_))) {
            self.withdraw_further_claims(caller, &mut set);
            match &decision {
                Decision::Granted { .. } => self.stop_taking_sets(caller),
                // The server may refuse only the set, or one of its locks, which the error must name.
                Decision::Failed { error, withdraw } if !error.is_retryable() => {
                    self.stop_taking_sets(caller);
                    attempt.is_retry |= withdraw;
                    return self.send_attempt(caller, attempt);
                }
                _ => {}
            }
        }
        match decision {
            Decision::Granted { grant, valid_until, maybe_in_flight } => {
                let maybe_in_flight =
                    self.end_claimed_offer(caller, claim.token) || maybe_in_flight;
                // The lease adds its grant to the claim, which it would have to copy if shared.
                drop(claim);
                if let Some(waiter) = attempt.waiter {
                    self.waits.table.remove(waiter);
                }
                let lease = self.create_lease(
                    &attempt.lock,
                    attempt.claim,
                    grant,
                    valid_until,
                    maybe_in_flight,
                );
                self.handle_lock_outcome(caller, Ok(Some(lease)));
            }
            Decision::Busy { withdraw } => {
                if withdraw {
                    self.withdraw(attempt.claim.clone(), true, self.now);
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
    pub(super) fn handle_busy(&mut self, caller: Caller, mut attempt: Attempt) {
        let deadline = self.attempt_deadline(&attempt);
        let (index, name, &mut Overtaken { undos, was_held_back }) = attempt.taken_lock();
        if !undos.is_empty() && !was_held_back && self.now < deadline {
            self.attempts.insert(caller, attempt);
            return self.hold_back(caller, name, undos, deadline);
        }
        if let Some(set) = self.set_progress(caller) {
            set.skipped = index;
        }
        if undos.has_cancelled_acquire {
            // "Taken" could make the caller skip work that nobody does.
            let what = "the server did not confirm in time that an earlier acquire is cancelled";
            self.handle_lock_outcome(caller, Err(Error::unavailable(what).at(&name)));
        } else {
            self.handle_lock_outcome(caller, Ok(None));
        }
    }

    /// Retries a single attempt that was held back. The retry is not held back for that lock again.
    pub(super) fn retry_attempt(&mut self, caller: Caller) {
        let undos = self.stop_holding_back(caller);
        let Some(mut old) = self.attempts.remove(&caller) else {
            return impossible!("an attempt was still held back after its end");
        };
        *old.taken_lock().2 = Overtaken { undos, was_held_back: true };
        let claim =
            self.next_token(caller).map(|token| old.claim.with_token(token, old.claim.ticket));
        self.begin_claim(caller, &old.lock, claim, old.wait_limit, old.since);
        // The retry has failed at once if the client was closed meanwhile.
        let Some(attempt) = self.attempts.get_mut(&caller) else { return };
        for (new, old) in attempt.overtaken_by_lock().zip(old.overtaken_by_lock()) {
            if old.was_held_back {
                *new = *old;
            }
        }
    }

    /// Hands an attempt that was not granted to the wait loop.
    fn start_waiting(&mut self, caller: Caller, mut attempt: Attempt, response: &Result<Answer>) {
        self.note_queued(caller, response, *attempt.sent);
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
        if let Some(mut set) = attempt.set {
            self.withdraw_further_claims(caller, &mut set);
        }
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
        self.handle_further_claims_cancelled(&claim, request_id, response);
        if matches!(
            response,
            Ok(Response::Done
                | Response::Unsent
                | Response::Attempt(Answer::Busy { .. })
                | Response::Set(SetAnswer::Taken(_)))
        ) {
            return self.handle_undone(undo, &claim.name);
        }
        let begin = if may_be_queued { Withdrawal::of_waiter } else { Withdrawal::new };
        let withdrawal = begin(claim.ttl(), true, self.now);
        self.continue_withdrawal(claim, withdrawal, undo);
    }

    /// Cancels a caller's attempt and its wait. Returns false if there was none.
    pub(super) fn give_up_attempt(&mut self, caller: Caller) -> bool {
        // A lingering lock may cancel its acquire before the attempt has begun.
        let Some(attempt) = self.attempts.remove(&caller) else { return false };
        let sent = attempt.sent_claim().clone();
        let Attempt { claim, waiter, request_id, is_retry, set, .. } = attempt;
        if let Some(mut set) = set {
            self.withdraw_further_claims(caller, &mut set);
        }
        self.stop_holding_back(caller);
        if let Some(request_id) = request_id {
            self.unconfirmed.add(&claim.name, Undo::Cancel(request_id));
            self.note_further_claims_cancelled(&sent, request_id);
            let reply_to =
                ReplyTo::Cancel { claim: sent, request_id, may_be_queued: waiter.is_some() };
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
