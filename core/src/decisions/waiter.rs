//! Decides what each answer, message and failure means for one waiter. It is given the time.

use std::sync::Arc;
use std::time::Duration;

use crate::backend::poll_times::window;
use crate::backend::withdrawal::Withdrawal;
use crate::backend::{Answer, Claim, Granted, Obstacle};
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{Error, ErrorDetail, ErrorKind, Result};
use crate::base::planted_bug::{self, PlantedBug};
use crate::base::token::Token;

/// If a wait lasts this long, and the lock can't become free, a warning is logged.
pub(crate) const LONG_WAIT: Duration = Duration::from_secs(10);
/// How long a caller without a time limit waits for a server that can't be reached.
pub(crate) const OUTAGE: Duration = Duration::from_secs(30);
/// How long we wait for the server to confirm that a waiter has left the queue, before its caller
/// hears that the time is over.
const LEAVE_TIME: Duration = Duration::from_millis(200);

/// One wait for a lock.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) struct Waiter<C> {
    /// What is asked of the server, with the waiter's present token.
    pub claim: Arc<Claim>,
    /// The caller that waits.
    pub caller: C,
    /// When it has waited long enough.
    pub until: Moment,
    /// Since when it waits.
    pub since: Moment,
    /// A moment just before the first request with this token was sent.
    pub first_sent: Moment,
    /// How far it has come.
    pub stage: Stage,
    /// Whether messages may have been missed since its last request was sent. Then it polls again
    /// at once: the answer to that request does not tell of what came later.
    pub look_soon: bool,
    /// Whether a request with this token was never answered, because its connection broke. It may
    /// still reach the server.
    pub unanswered: bool,
    /// Failures in a row.
    pub failures: u32,
    /// When the first of them came; `NEVER` without one.
    pub failing_since: Moment,
    /// The last of them.
    pub last_error: Option<Error>,
    /// When to check whether the lock can become free at all, and to warn if it can't.
    pub warn_at: Moment,
    /// Whether the wait loop of the lock looks after it. It does when the caller's own attempt is
    /// over.
    pub in_loop: bool,
}

/// How far a wait has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Stage {
    /// An acquire is under way, sent by the caller or by the wait loop.
    Attempting,
    /// An acquire will be sent.
    Join {
        /// At this moment.
        at: Moment,
    },
    /// In the server's queue.
    Queued {
        /// Its place there.
        ticket: u64,
        /// When to poll.
        look_at: Moment,
        /// If a message reports a grant, the lease is surely valid until this moment.
        granted_until: Moment,
        /// Why it has to wait, as the last answer says.
        obstacle: Obstacle,
    },
}

/// What the table must do after a waiter's state has changed.
#[derive(Debug)]
pub(super) enum NextStep {
    /// Nothing: the wait goes on.
    Wait,
    /// The wait is over.
    Granted {
        grant: Granted,
        valid_until: Moment,
    },
    Failed(Error),
    /// Withdraw the old claim, as the waiter has a new token.
    ChangedToken {
        old: Arc<Claim>,
        unanswered: bool,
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
            stage: Stage::Attempting,
            look_soon: false,
            unanswered: false,
            failures: 0,
            failing_since: Moment::NEVER,
            last_error: None,
            warn_at: now + LONG_WAIT,
            in_loop: false,
        }
    }

    /// When the wait loop must do something for it, if no message comes before.
    pub(super) fn next(&self) -> Moment {
        let stage = match self.stage {
            Stage::Attempting => Moment::NEVER,
            Stage::Join { at } => at,
            Stage::Queued { look_at, .. } => look_at,
        };
        stage.min(self.until).min(self.warn_at)
    }

    /// When a third is left of the time for which its last request keeps its place, or of a lease
    /// that was granted right after that request. If the wait ends earlier, it is that end: a place
    /// that is not withdrawn would get a grant that nobody releases.
    pub(super) fn danger(&self) -> Moment {
        let ttl = self.claim.ttl();
        let sent = match self.stage {
            Stage::Queued { granted_until, .. } => self.first_sent.max(granted_until - ttl),
            Stage::Attempting | Stage::Join { .. } => self.first_sent,
        };
        self.until.min(sent + window(ttl).min(ttl) * 2 / 3)
    }

    /// Whether no request with this token was sent, so that there is nothing to cancel.
    pub(crate) fn nothing_sent(&self) -> bool {
        matches!(self.stage, Stage::Join { .. }) && !self.unanswered
    }

    /// Whether a request with this token may still reach the server after its cancel: by a
    /// connection that broke, or, if the wait loop sent it, by one that was replaced meanwhile.
    pub(super) fn straggles(&self) -> bool {
        self.unanswered || self.in_loop && matches!(self.stage, Stage::Attempting)
    }

    /// The place in the queue that it has or had, 0 for none.
    pub(crate) fn ticket(&self) -> u64 {
        match self.stage {
            Stage::Queued { ticket, .. } => ticket,
            _ => self.claim.ticket,
        }
    }

    /// Until when a lease is surely valid if a message reports its grant now. The message does not
    /// say when the lock was granted. But that was after we sent the last request that found this
    /// token in the queue, so we count from there (protocol, "The client's part", 2).
    pub(super) fn granted_until(&self, now: Moment) -> Moment {
        if planted_bug::is_active(PlantedBug::DeadlineFromMessage) {
            return valid_until(now, self.claim.ttl());
        }
        match self.stage {
            Stage::Queued { granted_until, .. } => granted_until,
            _ => valid_until(self.first_sent, self.claim.ttl()),
        }
    }

    /// Whether the lock never becomes free by itself.
    pub(super) fn is_endless(&self) -> bool {
        matches!(self.stage, Stage::Queued { obstacle: Obstacle::Endless, .. })
    }

    /// Has it ask now, because messages may have been missed, or the server can be reached again.
    pub(super) fn look(&mut self, now: Moment) {
        self.look_soon = true;
        match &mut self.stage {
            Stage::Queued { look_at: at, .. } | Stage::Join { at } => *at = now.min(*at),
            Stage::Attempting => {}
        }
    }

    /// Notes that a request for it is sent now.
    pub(super) fn request_sent(&mut self) {
        self.look_soon = false;
    }

    /// Notes that its acquire is sent now.
    pub(super) fn acquire_sent(&mut self, now: Moment) {
        self.request_sent();
        self.stage = Stage::Attempting;
        // If an earlier request was not answered, that one may have been granted: the lease counts
        // from it.
        if !self.unanswered {
            self.first_sent = now;
        }
    }

    /// Notes the server's answer, or that there was none.
    pub(super) fn note_answer(
        &mut self,
        answer: &Result<Answer>,
        now: Moment,
        new_token: impl FnOnce() -> Result<Token>,
    ) -> NextStep {
        let error = match answer {
            Ok(answer) => {
                self.failures = 0;
                self.failing_since = Moment::NEVER;
                self.last_error = None;
                return self.note_reply(*answer, now, new_token);
            }
            Err(error) => error,
        };
        if !error.is_retryable() {
            return NextStep::Failed(error.clone());
        }
        // A lock that moves to another server comes back by itself, however long that takes.
        self.failing_since =
            if error.is_of_move() { Moment::NEVER } else { self.failing_since.min(now) };
        self.failures = self.failures.saturating_add(1);
        self.unanswered |= error.is_ambiguous();
        self.last_error = Some(error.clone());
        // A caller with a time limit waits until that.
        if self.until == Moment::NEVER && now.since(self.failing_since) >= OUTAGE {
            return NextStep::Failed(error.clone());
        }
        // The first repetition goes out at once, on a new connection; the next after 20, 40, ...
        // 1000 ms.
        let pause = match self.failures {
            1 => Duration::ZERO,
            n => (Duration::from_millis(10) * 2_u32.saturating_pow(n - 1))
                .min(Duration::from_secs(1)),
        };
        let at = now + pause;
        match &mut self.stage {
            Stage::Queued { look_at, .. } => *look_at = at,
            stage => {
                *stage = Stage::Join { at };
                // The token is spent if its lease may have been granted and run out; or if it may
                // be in the queue with a listener that is gone.
                let spent =
                    self.claim.heard_by != 0 || now.since(self.first_sent) >= self.claim.ttl();
                if self.unanswered && spent {
                    return self.change_token(at, new_token);
                }
            }
        }
        NextStep::Wait
    }

    fn note_reply(
        &mut self,
        answer: Answer,
        now: Moment,
        new_token: impl FnOnce() -> Result<Token>,
    ) -> NextStep {
        match answer {
            Answer::Granted { grant, valid_until } => {
                return NextStep::Granted { grant, valid_until };
            }
            Answer::Queued { ticket, look_at, granted_until, obstacle } => {
                let look_at = if self.look_soon { now } else { look_at };
                let ticket = ticket.unwrap_or_else(|| self.ticket());
                self.stage = Stage::Queued { ticket, look_at, granted_until, obstacle };
            }
            Answer::Busy { retry_at } => self.stage = Stage::Join { at: retry_at },
            Answer::Gone => return self.change_token(now, new_token),
        }
        NextStep::Wait
    }

    /// When its time is over, the claim is cancelled first, and this is how long we wait for the
    /// answer before the caller hears of it. `None` if the server does not know the claim.
    pub(crate) fn withdrawal_deadline(&self, now: Moment) -> Option<Moment> {
        (!self.nothing_sent()).then(|| now + LEAVE_TIME)
    }

    /// What the caller hears when its time is over, and how the claim is withdrawn further. `heard`
    /// tells whether the server confirmed the cancel.
    pub(crate) fn expired(&mut self, heard: bool, now: Moment) -> (Error, Option<Withdrawal>) {
        let waited = now.since(self.since);
        let error = self.last_error.take().unwrap_or_else(|| match self.stage {
            // No answer has ever said that the lock is taken.
            Stage::Attempting if !heard => Error::unavailable("the server did not answer in time"),
            Stage::Queued { obstacle, .. } => kept_out(obstacle, waited),
            _ => timed_out(waited),
        });
        let ttl = self.claim.ttl();
        let withdrawal = match (heard, self.straggles()) {
            (false, straggles) => Some(Withdrawal::new(ttl, straggles, now)),
            (true, true) => Some(Withdrawal::late(ttl, now)),
            (true, false) => None,
        };
        (error.at(&self.claim.name), withdrawal)
    }

    /// Gives it a new token, and keeps its place in the queue: the server accepts each token in a
    /// queue only once.
    pub(super) fn change_token(
        &mut self,
        at: Moment,
        new_token: impl FnOnce() -> Result<Token>,
    ) -> NextStep {
        let ticket = self.ticket();
        if planted_bug::is_active(PlantedBug::TokenReused) {
            self.stage = Stage::Join { at };
            return NextStep::Wait;
        }
        match new_token() {
            Ok(token) => {
                let claim = Arc::new(self.claim.with_token(token, ticket));
                let old = std::mem::replace(&mut self.claim, claim);
                self.stage = Stage::Join { at };
                NextStep::ChangedToken { old, unanswered: std::mem::take(&mut self.unanswered) }
            }
            Err(error) => NextStep::Failed(error),
        }
    }
}

/// A time in seconds. To print it as a floating-point number would make the WebAssembly module 15 KB larger.
fn seconds(time: Duration) -> String {
    let time = time + Duration::from_micros(500);
    format!("{}.{:03}", time.as_secs(), time.subsec_millis())
}

pub(crate) fn timed_out(waited: Duration) -> Error {
    Error::new(
        ErrorKind::AcquireTimeout,
        format!("not acquired in {} s, as it is still held", seconds(waited)),
        "wait longer (timeout), hold the lock for less time, or look at its holder with inspect: \
         it may be this process",
    )
}

fn kept_out(obstacle: Obstacle, waited: Duration) -> Error {
    let (kind, why, advice) = match obstacle {
        Obstacle::Lease => return timed_out(waited),
        Obstacle::Endless => (
            ErrorKind::AcquireTimeout,
            ENDLESS,
            "look at it with inspect; if no client uses it, free it with force_release",
        ),
        Obstacle::Transaction => (
            ErrorKind::AcquireTimeout,
            "its last holder's transaction is still open, or another waiter is first",
            "wait longer, or end the transaction that has called fencelock.check",
        ),
        Obstacle::Pause => (
            ErrorKind::Unavailable,
            "the server grants no lock yet, as it has recovered from a crash or a fail-over",
            "try again in 30 s at the latest: holders claim their leases back meanwhile",
        ),
    };
    let error =
        Error::new(kind, format!("not acquired in {} s, and {why}", seconds(waited)), advice);
    match obstacle {
        Obstacle::Transaction => error.with_detail(ErrorDetail::OpenTransaction),
        _ => error,
    }
}

/// What we know of a lock that never becomes free. It may have become free since we asked.
pub(crate) const ENDLESS: &str =
    "its key has no expiry: its holder set no time limit, or the key is not a lock";
