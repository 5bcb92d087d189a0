//! The state of one waiter, and how responses, grant messages and failures change it.

use std::sync::Arc;
use std::time::Duration;

use super::timeouts::{obstacle_error, timed_out};
use super::urgency::Urgency;
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{Error, Result};
use crate::base::token::Token;
use crate::protocol::withdrawal::Withdrawal;
use crate::protocol::{Answer, Claim, ENGINE, Granted, Obstacle};

/// If a wait lasts this long, and the lock can't become free, a warning is logged.
pub(crate) const LONG_WAIT: Duration = Duration::from_secs(10);
/// How long a caller without a time limit waits for a server that can't be reached.
pub(crate) const MAX_OUTAGE: Duration = Duration::from_secs(30);
/// How long a timed-out waiter waits for the server to confirm its cancel, before the caller gets
/// the timeout error.
pub(super) const CANCEL_TIMEOUT: Duration = Duration::from_millis(200);

/// Whether a failed request counts towards [`MAX_OUTAGE`]. A lock that moves to another server comes
/// back by itself, however long that takes.
pub(super) fn is_outage(error: &Error) -> bool {
    error.is_retryable() && !error.is_split_by_migration() && !error.is_backlog()
}

/// One wait for a lock.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct Waiter<C> {
    /// The claim that is sent to the server, with the waiter's current token.
    pub claim: Arc<Claim>,
    /// The caller that waits.
    pub caller: C,
    /// When the wait times out.
    pub until: Moment,
    /// When the wait began.
    pub since: Moment,
    /// A moment just before the first request with this token was sent.
    pub first_sent: Moment,
    pub stage: WaitStage,
    /// Whether messages may have been missed since the last request was sent. If so, the waiter
    /// polls again at once, because the response to that request may be out of date.
    pub should_poll_again: bool,
    /// Whether a request with this token lost its connection before the response. Such a request
    /// may still reach the server.
    pub has_lost_request: bool,
    /// Whether the lock's server was suspected of a fail-over since `first_sent`. If so, a grant
    /// message may come from the former primary, even after the new one has responded to a poll.
    pub spans_suspicion: bool,
    /// The number of consecutive failed requests.
    pub failures: u32,
    /// When the current run of failures began; `NEVER` if the last request succeeded.
    pub failing_since: Moment,
    /// The error of the last request, if it failed, or of a request that delayed this waiter's own.
    pub last_error: Option<Error>,
    /// When to check whether the lock can become free at all, and to warn if it can't.
    pub warn_at: Moment,
    /// Whether the lock's wait loop has taken over, which happens after the caller's own attempt.
    pub in_loop: bool,
    /// The grant of a message that has overtaken the response to the caller's own attempt.
    pub early_grant: Option<Granted>,
}

/// The progress of a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum WaitStage {
    /// An acquire is in flight, sent by the caller or by the wait loop.
    Attempting,
    /// An acquire will be sent.
    Join {
        /// When to send the acquire.
        at: Moment,
    },
    /// The waiter is in the server's queue.
    Queued {
        /// The waiter's place in the queue.
        ticket: u64,
        /// When to poll.
        poll_at: Moment,
        /// If a message reports a grant, the lease is surely valid until this moment.
        granted_until: Moment,
        /// What blocks the lock, according to the last response.
        obstacle: Obstacle,
    },
}

/// What the table must do after a waiter's state has changed.
#[derive(Debug)]
pub(super) enum NextStep {
    /// The wait continues.
    Wait,
    /// The wait ends with a lease.
    Granted {
        grant: Granted,
        valid_until: Moment,
    },
    Failed(Error),
    /// Withdraw the old claim, as the waiter has a new token.
    ChangedToken {
        old: Arc<Claim>,
        maybe_in_flight: bool,
    },
}

impl<C> Waiter<C> {
    pub(super) fn new(claim: Arc<Claim>, caller: C, until: Moment, now: Moment) -> Self {
        Self {
            claim,
            caller,
            until,
            since: now,
            first_sent: now,
            stage: WaitStage::Attempting,
            should_poll_again: false,
            has_lost_request: false,
            spans_suspicion: false,
            failures: 0,
            failing_since: Moment::NEVER,
            last_error: None,
            warn_at: now + LONG_WAIT,
            in_loop: false,
            early_grant: None,
        }
    }

    /// When the wait loop must next act for this waiter, unless a message arrives earlier.
    pub(super) fn next_deadline(&self) -> Moment {
        self.next_request().min(self.until).min(self.warn_at)
    }

    /// When the waiter's next join or poll is due.
    pub(super) fn next_request(&self) -> Moment {
        match self.stage {
            WaitStage::Attempting => Moment::NEVER,
            WaitStage::Join { at } => at,
            WaitStage::Queued { poll_at, .. } => poll_at,
        }
    }

    /// How soon the waiter needs its wait loop to run.
    pub(super) fn urgency(&self) -> Urgency {
        let ttl = self.claim.ttl();
        let sent = match self.stage {
            WaitStage::Queued { granted_until, .. } => self.first_sent.max(granted_until - ttl),
            WaitStage::Attempting | WaitStage::Join { .. } => self.first_sent,
        };
        Urgency::of_waiter(sent, ttl, self.since, self.until)
    }

    /// Whether no request with this token was sent, so that there is nothing to cancel.
    pub(crate) fn is_unsent(&self) -> bool {
        matches!(self.stage, WaitStage::Join { .. }) && !self.has_lost_request
    }

    /// Whether a request with this token may reach the server after its cancel. Its connection may
    /// have broken or, if the wait loop sent it, have been replaced.
    pub(super) fn may_be_in_flight(&self) -> bool {
        self.has_lost_request || self.in_loop && matches!(self.stage, WaitStage::Attempting)
    }

    /// The waiter's current or former place in the queue; 0 for none.
    pub(crate) fn ticket(&self) -> u64 {
        match self.stage {
            WaitStage::Queued { ticket, .. } => ticket,
            _ => self.claim.ticket,
        }
    }

    /// Until when a lease is surely valid if a message reports its grant now. The message does not
    /// say when the lock was granted. But that was after we sent the last request that found this
    /// token in the queue, so we count from there (protocol, "The client's part", 2).
    pub(super) fn granted_until(&self) -> Moment {
        match self.stage {
            WaitStage::Queued { granted_until, .. } => granted_until,
            _ => valid_until(self.first_sent, self.claim.ttl()),
        }
    }

    /// What blocks the lock, according to the last response.
    pub(super) fn obstacle(&self) -> Obstacle {
        match self.stage {
            WaitStage::Queued { obstacle, .. } => obstacle,
            _ => Obstacle::Lease,
        }
    }

    /// Whether the lock has no expiry, and so never becomes free by itself.
    pub(super) fn is_endless(&self) -> bool {
        matches!(self.stage, WaitStage::Queued { obstacle: Obstacle::Endless, .. })
    }

    /// Makes the next request due now: messages may have been missed, or the server is reachable
    /// again.
    pub(super) fn poll_soon(&mut self, now: Moment) {
        self.should_poll_again = true;
        match &mut self.stage {
            WaitStage::Queued { poll_at: at, .. } | WaitStage::Join { at } => *at = now.min(*at),
            WaitStage::Attempting => {}
        }
    }

    /// Records that a request for this waiter is being sent.
    pub(super) fn request_sent(&mut self) {
        self.should_poll_again = false;
    }

    /// Records that this waiter's acquire is being sent.
    pub(super) fn acquire_sent(&mut self, now: Moment) {
        self.request_sent();
        self.stage = WaitStage::Attempting;
        // An earlier request without a response may have been granted, so the lease must count
        // from that request.
        if !self.has_lost_request {
            self.first_sent = now;
            self.spans_suspicion = false;
        }
    }

    /// Records that a request of the wait loop has failed, and returns whether the outage ends this
    /// wait. The request may be another waiter's, which keeps this one from sending its own. A caller
    /// with a time limit waits out the outage until that limit.
    pub(super) fn note_outage(&mut self, error: &Error, now: Moment) -> bool {
        if self.next_request() <= now {
            self.failing_since = self.failing_since.min(now);
            self.last_error = Some(error.clone());
        }
        self.stage != WaitStage::Attempting
            && self.until == Moment::NEVER
            && now.since(self.failing_since) >= MAX_OUTAGE
    }

    /// Handles the server's response, or the failure of the request.
    pub(super) fn handle_response(
        &mut self,
        response: &Result<Answer>,
        now: Moment,
        new_token: impl FnOnce() -> Result<Token>,
    ) -> NextStep {
        let error = match response {
            Ok(response) => {
                self.failures = 0;
                self.failing_since = Moment::NEVER;
                self.last_error = None;
                return self.handle_success(*response, now, new_token);
            }
            Err(error) => error,
        };
        if !error.is_retryable() {
            return NextStep::Failed(error.clone());
        }
        self.failing_since =
            if is_outage(error) { self.failing_since.min(now) } else { Moment::NEVER };
        self.failures = self.failures.saturating_add(1);
        self.has_lost_request |= error.is_ambiguous();
        self.last_error = Some(error.clone());
        // The first retry is immediate, on a new connection. Later ones wait 20, 40, ... 1000 ms.
        let pause = match self.failures {
            1 => Duration::ZERO,
            n => (Duration::from_millis(10) * 2_u32.saturating_pow(n - 1))
                .min(Duration::from_secs(1)),
        };
        let at = now + pause;
        match &mut self.stage {
            WaitStage::Queued { poll_at, .. } => *poll_at = at,
            stage => {
                *stage = WaitStage::Join { at };
                // The token is spent if its lease may have been granted and run out; or if it may
                // be in the queue with a listener that is gone.
                let spent =
                    self.claim.listener != ENGINE || now.since(self.first_sent) >= self.claim.ttl();
                if self.has_lost_request && spent {
                    return self.change_token(at, new_token);
                }
            }
        }
        NextStep::Wait
    }

    fn handle_success(
        &mut self,
        response: Answer,
        now: Moment,
        new_token: impl FnOnce() -> Result<Token>,
    ) -> NextStep {
        match response {
            Answer::Granted { grant, valid_until } => {
                return NextStep::Granted { grant, valid_until };
            }
            Answer::Queued { ticket, poll_at, granted_until, obstacle } => {
                let poll_at = if self.should_poll_again { now } else { poll_at };
                let ticket = ticket.unwrap_or_else(|| self.ticket());
                self.stage = WaitStage::Queued { ticket, poll_at, granted_until, obstacle };
            }
            Answer::Busy { retry_at } => self.stage = WaitStage::Join { at: retry_at },
            Answer::Gone => return self.change_token(now, new_token),
        }
        NextStep::Wait
    }

    /// The deadline for the response to the cancel that is sent at a timeout, before the caller is
    /// notified. `None` if the server does not know the claim.
    pub(crate) fn withdrawal_deadline(&self, now: Moment) -> Option<Moment> {
        (!self.is_unsent()).then(|| now + CANCEL_TIMEOUT)
    }

    /// Returns the caller's timeout error, and the withdrawal that is still needed, if any.
    /// `is_confirmed` is true if the server confirmed the cancel.
    pub(crate) fn expired(
        &mut self,
        is_confirmed: bool,
        now: Moment,
    ) -> (Error, Option<Withdrawal>) {
        let waited = now.min(self.until).since(self.since);
        let error = self.last_error.take().unwrap_or_else(|| match self.stage {
            // No response has ever reported the lock as taken.
            WaitStage::Attempting if !is_confirmed => {
                Error::unavailable("the server did not answer in time")
            }
            WaitStage::Queued { obstacle, .. } => obstacle_error(obstacle, waited, now),
            _ => timed_out(waited),
        });
        let ttl = self.claim.ttl();
        let withdrawal = match (is_confirmed, self.may_be_in_flight()) {
            (false, maybe_in_flight) => Some(Withdrawal::of_waiter(ttl, maybe_in_flight, now)),
            (true, true) => Some(Withdrawal::late(ttl, now)),
            (true, false) => None,
        };
        (error.at(&self.claim.name), withdrawal)
    }

    /// Gives the waiter a new token, because the server accepts each token in a queue only once.
    /// The waiter keeps its place.
    pub(super) fn change_token(
        &mut self,
        at: Moment,
        new_token: impl FnOnce() -> Result<Token>,
    ) -> NextStep {
        let ticket = self.ticket();
        match new_token() {
            Ok(token) => {
                let claim = Arc::new(self.claim.with_token(token, ticket));
                let old = std::mem::replace(&mut self.claim, claim);
                self.stage = WaitStage::Join { at };
                NextStep::ChangedToken {
                    old,
                    maybe_in_flight: std::mem::take(&mut self.has_lost_request),
                }
            }
            Err(error) => NextStep::Failed(error),
        }
    }
}
