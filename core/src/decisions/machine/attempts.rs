//! Taking a lock: the first attempt, and what follows from its answer.

use std::sync::Arc;

use super::{Answered, Ask, Lock, Machine, Order, Purpose, why};
use crate::backend::{Answer, Claim};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::planted_bug::{self, PlantedBug};
use crate::base::token::Token;
use crate::decisions::attempt::{Decision, Patience};

/// A caller that wants a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Caller {
    /// A call of the host's.
    Call(u32),
    /// The same, which notes that a job is done: it takes the lock that says so.
    Mark(u32),
    /// The client itself, for a lock that lingers: its number there.
    Outer(u32),
}

/// How a caller's first attempt hears of its grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Hearing {
    /// Whether messages about grants arrive: only then it may join the queue.
    pub(crate) arrives: bool,
    /// As [`Claim::heard_by`].
    pub(crate) by: u32,
    /// Whether the holder would be notified of a loss. A lazy client is not before its first renewal.
    pub(crate) reports_losses: bool,
}

impl Hearing {
    /// The hearing of a further attempt for the same call, which the engine makes.
    pub(super) fn of_engine(self) -> Self {
        Self { reports_losses: self.reports_losses, ..Self::default() }
    }
}

impl Default for Hearing {
    fn default() -> Self {
        Self { arrives: true, by: 0, reports_losses: true }
    }
}

/// One wish for a lock, from its first attempt on.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct Attempt {
    pub(super) lock: Arc<Lock>,
    patience: Patience,
    since: Moment,
    claim: Arc<Claim>,
    /// Its number among the waiters. A caller that may wait is one of them from the start: the message about the grant may come
    /// before the answer.
    waiter: Option<u64>,
    /// The request that is under way; `None` once the wait loop looks after it, or while it is held back.
    request: Option<u64>,
    /// The listener that it has named.
    listener: u32,
    /// As [`Hearing::reports_losses`].
    reports_losses: bool,
    /// Whether that is the second one with this token. The first may still be on its way, too.
    repeated: bool,
    /// Of a single attempt: the leases of its lock whose release was unconfirmed when it began.
    behind: Vec<u32>,
}

impl Machine {
    /// Begins to take a lock for a caller that has wanted it since then.
    pub(super) fn begin(
        &mut self,
        caller: Caller,
        lock: &Arc<Lock>,
        patience: Patience,
        since: Moment,
        hearing: Hearing,
    ) {
        let claim = self.next_token(caller).map(|token| lock.claim(token));
        self.begin_claim(caller, lock, claim, patience, since, hearing);
    }

    /// A token for a new attempt. Fails once the client is closed.
    pub(super) fn next_token(&mut self, caller: Caller) -> Result<Token> {
        self.check_open_for(caller).and_then(|()| self.tokens.next())
    }

    /// As [`begin`](Self::begin), with this claim.
    pub(super) fn begin_claim(
        &mut self,
        caller: Caller,
        lock: &Arc<Lock>,
        claim: Result<Claim>,
        patience: Patience,
        since: Moment,
        hearing: Hearing,
    ) {
        let claim = match claim {
            Ok(claim) => Arc::new(Claim { heard_by: hearing.by, ..claim }),
            Err(error) => return self.ended(caller, Err(error.at(&lock.name))),
        };
        let waiter = patience
            .queues(hearing.arrives)
            .then(|| self.waits.table.enter(&claim, caller, patience.until(since), self.now));
        let behind =
            if patience.waits() { Vec::new() } else { self.unconfirmed.of(&lock.name).to_vec() };
        let attempt = Attempt {
            lock: lock.clone(),
            patience,
            since,
            claim,
            waiter,
            request: None,
            listener: hearing.by,
            reports_losses: hearing.reports_losses,
            repeated: false,
            behind,
        };
        self.attempt(caller, attempt);
    }

    /// A call's own attempt has named this listener.
    pub(crate) fn set_listener(&mut self, call: u32, listener: u32) {
        if let Some(attempt) = self.attempts.get_mut(&Caller::Call(call)) {
            attempt.listener = listener;
        }
    }

    fn attempt(&mut self, caller: Caller, mut attempt: Attempt) {
        let deadline = self.attempt_deadline(&attempt);
        let claim = attempt.claim.clone();
        let ask = Ask::Attempt { claim: claim.clone(), queue: attempt.waiter.is_some() };
        attempt.request = Some(self.ask(Purpose::Attempt { caller, claim }, ask, deadline));
        self.attempts.insert(caller, attempt);
    }

    fn attempt_deadline(&self, attempt: &Attempt) -> Moment {
        let answer = self.answer_time(attempt.claim.ttl());
        attempt.patience.deadline(attempt.since, self.now, answer)
    }

    /// An attempt was answered, or there is no answer.
    pub(super) fn attempted(
        &mut self,
        caller: Caller,
        claim: &Arc<Claim>,
        answer: Result<Answered>,
    ) {
        // Otherwise a message has ended it, or the caller has given up.
        let is_asked =
            |attempt: &Attempt| attempt.request.is_some() && attempt.claim.token == claim.token;
        if !self.attempts.get(&caller).is_some_and(is_asked) {
            return;
        }
        let Some(mut attempt) = self.attempts.remove(&caller) else { return };
        attempt.request = None;
        let answer: Result<Answer> = match answer {
            Ok(Answered::Attempt(answer)) => Ok(answer),
            answer => Err(why(answer)),
        };
        match attempt.patience.decide(answer, attempt.repeated) {
            Decision::Granted { grant, valid_until, straggler } => {
                let straggler = self.end_claimed_offer(caller, claim.token) || straggler;
                let lease = self.keep(&attempt.lock, claim.clone(), grant, valid_until, straggler);
                if !attempt.reports_losses {
                    self.confirm_soon(&claim.token);
                }
                // The lease is known before the token is forgotten here: a late message about the grant must find it.
                if let Some(waiter) = attempt.waiter {
                    self.waits.table.end_with_lease(waiter, || ());
                }
                self.ended(caller, Ok(Some(lease)));
            }
            Decision::Busy { withdraw } => {
                if withdraw {
                    self.withdraw(claim.clone(), true, self.now);
                }
                let deadline = self.attempt_deadline(&attempt);
                if attempt.behind.is_empty() || deadline <= self.now {
                    return self.ended(caller, Ok(None));
                }
                let behind = std::mem::take(&mut attempt.behind);
                self.attempts.insert(caller, attempt);
                self.hold_back(caller, &claim.name, behind, deadline);
            }
            Decision::Wait(answer) => self.go_on_waiting(caller, attempt, &answer),
            Decision::Again(_) if self.now < self.attempt_deadline(&attempt) => {
                attempt.repeated = true;
                self.attempt(caller, attempt);
            }
            Decision::Again(error) => self.attempt_failed(caller, attempt, error, true),
            Decision::Failed { error, withdraw } => {
                self.attempt_failed(caller, attempt, error, withdraw);
            }
        }
    }

    /// Makes a single attempt again that was held back. Its answer is the last.
    pub(super) fn try_again(&mut self, caller: Caller) {
        self.stop_holding_back(caller);
        let Some(Attempt { lock, claim, patience, since, reports_losses, .. }) =
            self.attempts.remove(&caller)
        else {
            return;
        };
        let claim = self.next_token(caller).map(|token| claim.with_token(token, claim.ticket));
        let hearing = Hearing { reports_losses, ..Hearing::default() };
        self.begin_claim(caller, &lock, claim, patience, since, hearing);
        if let Some(attempt) = self.attempts.get_mut(&caller) {
            attempt.behind.clear();
        }
    }

    /// The wait loop looks after it from here on.
    fn go_on_waiting(&mut self, caller: Caller, mut attempt: Attempt, answer: &Result<Answer>) {
        self.note_answer(caller, answer);
        self.replace_if_queued(caller, answer);
        let (until, listener) = (attempt.patience.until(attempt.since), attempt.listener);
        let table = &mut self.waits.table;
        let waiter = *attempt
            .waiter
            .get_or_insert_with(|| table.enter(&attempt.claim, caller, until, self.now));
        self.attempts.insert(caller, attempt);
        table.set_listener(waiter, listener);
        let effects = table.hand_to_engine(waiter, answer, self.now, || self.tokens.next());
        self.carry_out(effects);
    }

    fn attempt_failed(&mut self, caller: Caller, attempt: Attempt, error: Error, withdraw: bool) {
        let effect = attempt.waiter.and_then(|waiter| self.waits.table.give_up(waiter));
        self.carry_out(effect);
        let error = error.at(&attempt.lock.name);
        // A mark that the server has taken after all says the truth, and the next attempt may have found it.
        if withdraw && !matches!(caller, Caller::Mark(_)) {
            // An error that won't pass is the server's answer, so that request is not on its way.
            let straggling = attempt.repeated || error.is_retryable();
            self.withdraw(attempt.claim, straggling, self.now);
        }
        self.ended(caller, Err(error));
    }

    /// A wish is over, as a message or the wait loop says.
    pub(super) fn end_wait(&mut self, caller: Caller) -> Option<Attempt> {
        let attempt = self.attempts.remove(&caller)?;
        if let Some(request) = attempt.request {
            self.orders.push_back(Order::Forget(request));
        }
        Some(attempt)
    }

    /// A call's own attempt is over without an answer, because nobody wants it any more: its connection has undone it.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn drop_attempt(&mut self, call: u32, now: Moment) {
        self.now = now;
        let caller = Caller::Call(call);
        if let Some(attempt) = self.attempts.get_mut(&caller) {
            attempt.request = None;
            if attempt.repeated {
                // The first request may come after that.
                let claim = attempt.claim.clone();
                self.withdraw(claim, true, now);
            }
        }
        self.give_up(call, now);
    }

    /// Nobody wants it any more; whether somebody did.
    pub(super) fn give_up_attempt(&mut self, caller: Caller) -> bool {
        let Some(attempt) = self.attempts.remove(&caller) else { return false };
        let Attempt { claim, waiter, request, repeated, .. } = attempt;
        self.stop_holding_back(caller);
        if planted_bug::is_active(PlantedBug::CancelElsewhere)
            && let Some(request) = request
        {
            self.orders.push_back(Order::Forget(request));
            self.withdraw(claim, false, self.now);
        } else if let Some(request) = request {
            let purpose = Purpose::Undo { claim: claim.clone() };
            self.orders.push_back(Order::GiveUp { request, purpose });
            if repeated {
                // The first request may come after that.
                self.withdraw(claim, true, self.now);
            }
        }
        let effect = waiter.and_then(|waiter| self.waits.table.give_up(waiter));
        self.carry_out(effect);
        true
    }
}
