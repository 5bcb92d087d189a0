//! Schedules the cancels that withdraw a claim, until the server confirms one.

use std::time::Duration;

use super::Claim;
use super::release::is_worth_retrying;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::log_record::LogRecord;

/// The pause between two cancels.
const PAUSE: Duration = Duration::from_secs(1);
/// The minimum time to wait for a cancel's response, as the TTL may be only a few ms.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a server may stall, and then still execute a request that it had received before.
pub(crate) const MAX_STALL: Duration = Duration::from_secs(600);

/// When to send the cancels of a withdrawal (protocol, "The client's part", 6).
///
/// A cancel is sent each second until the server answers, or until the claim has surely lapsed by
/// itself.
///
/// If a request for the claim may still be in flight on a broken connection, it could take the
/// lock after that cancel. Then the withdrawal is `straggling`: two more cancels follow, 1 s later
/// and a TTL later, and each is retried until it is answered.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Withdrawal {
    ttl: Duration,
    /// Whether the claim may have a place in a queue.
    is_waiter: bool,
    step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    /// No cancel was answered yet.
    First {
        at: Moment,
        lapses_at: Moment,
        straggling: bool,
        /// Whether `lapses_at` includes [`MAX_STALL`].
        allows_stall: bool,
    },
    /// The cancel is repeated, as a delayed request with this token may reach the server after
    /// the first cancel.
    Repeat {
        at: Moment,
        last: bool,
        /// When to stop retrying this cancel.
        until: Moment,
    },
    Done,
}

impl Step {
    /// The step after a first cancel that a delayed request may have followed.
    fn first_repeat(ttl: Duration, now: Moment) -> Self {
        let at = now + PAUSE;
        Self::Repeat { at, last: false, until: at + ttl + MAX_STALL }
    }
}

impl Withdrawal {
    /// Starts a withdrawal. `straggling` is true if a request for the claim may still be in flight.
    pub(crate) fn new(ttl: Duration, straggling: bool, now: Moment) -> Self {
        let unread = if straggling { MAX_STALL } else { PAUSE };
        let lapses_at = now + ttl + unread;
        let step = Step::First { at: now, lapses_at, straggling, allows_stall: straggling };
        Self { ttl, is_waiter: false, step }
    }

    /// Starts the withdrawal of a waiter, which is retried through a long outage. A place in a queue
    /// does not end with the TTL: the heartbeats of the client's other waiters keep it alive.
    pub(crate) fn of_waiter(ttl: Duration, straggling: bool, now: Moment) -> Self {
        let lapses_at = now + ttl + MAX_STALL;
        let step = Step::First { at: now, lapses_at, straggling, allows_stall: true };
        Self { ttl, is_waiter: true, step }
    }

    /// Starts the withdrawal of a lease that the server may have extended to `keep`.
    pub(crate) fn of_kept(ttl: Duration, keep: Duration, now: Moment) -> Self {
        Self { ttl, ..Self::new(ttl.max(keep), false, now) }
    }

    /// Starts the withdrawal of a waiter whose first cancel was already answered, but perhaps before
    /// its last request reached the server.
    pub(crate) fn late(ttl: Duration, now: Moment) -> Self {
        Self { ttl, is_waiter: true, step: Step::first_repeat(ttl, now) }
    }

    /// Begins again with a cancel at `now`, if the withdrawal guards against a request in flight.
    /// Returns whether it has. A first cancel that is due later stays there: the holder of a lost
    /// lease may still be at work.
    pub(crate) fn restart(&mut self, now: Moment) -> bool {
        match self.step {
            Step::First { at, straggling, .. } => straggling && at <= now,
            Step::Repeat { .. } => {
                self.step = Self::new(self.ttl, true, now).step;
                true
            }
            Step::Done => false,
        }
    }

    /// Returns when to send the next cancel; `None` if the withdrawal is finished.
    pub(crate) fn next(&self) -> Option<Moment> {
        match self.step {
            Step::First { at, .. } | Step::Repeat { at, .. } => Some(at),
            Step::Done => None,
        }
    }

    /// Returns the deadline for a cancel that is sent now.
    pub(crate) fn deadline(&self, now: Moment) -> Moment {
        now + self.ttl.max(MIN_TIMEOUT)
    }

    /// Handles the response to a cancel. Returns true if the retries end without success, so that
    /// the claim is left to expire.
    pub(crate) fn answered(&mut self, response: &Result<()>, now: Moment) -> bool {
        let closed = response.as_ref().is_err_and(|error| error.kind() == ErrorKind::Closed);
        let again = response.as_ref().is_err_and(is_worth_retrying);
        // A server that returns an error has not stalled. If each refusal were followed by ten
        // minutes of cancels, a busy client would flood the server. But a login that is refused
        // only for now, as during a rotation, is part of an outage.
        let is_refused = response.as_ref().is_err_and(|error| match error.kind() {
            ErrorKind::Unavailable => false,
            ErrorKind::Denied => !error.is_retryable(),
            // A proxy reports an outage by an error of its own, and the place outlasts that.
            ErrorKind::Backend if self.is_waiter => !error.is_retryable(),
            _ => true,
        });
        let is_in_time = |until: Moment, allows_stall: bool| {
            if is_refused && allows_stall { now + MAX_STALL < until } else { now < until }
        };
        let mut lapses = false;
        self.step = match self.step {
            _ if closed => Step::Done,
            Step::First { lapses_at, straggling, allows_stall, .. }
                if again && is_in_time(lapses_at, allows_stall) =>
            {
                Step::First { at: now + PAUSE, lapses_at, straggling, allows_stall }
            }
            Step::First { straggling, .. } => {
                lapses = response.is_err();
                if straggling { Step::first_repeat(self.ttl, now) } else { Step::Done }
            }
            Step::Repeat { last, until, .. } if again && is_in_time(until, true) => {
                Step::Repeat { at: now + PAUSE, last, until }
            }
            Step::Repeat { last: false, .. } => {
                let at = now + self.ttl;
                Step::Repeat { at, last: true, until: at + self.ttl + MAX_STALL }
            }
            Step::Repeat { last: true, .. } => {
                lapses = response.is_err();
                Step::Done
            }
            Step::Done => Step::Done,
        };
        lapses
    }
}

/// Returns the log record for a failed cancel. `lapses` is true if no retry follows.
pub(crate) fn failure(claim: &Claim, error: &Error, lapses: bool) -> LogRecord {
    let log_record = if lapses {
        LogRecord::warning(format!(
            "an acquire could not be cancelled; if it got the lock, the lock stays taken until that \
             lease ends: {error}"
        ))
    } else {
        LogRecord::detail(format!("an acquire could not be cancelled yet: {error}"))
    };
    log_record.of(&claim.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(10);
    const START: Moment = Moment::from_nanos(1_000_000_000);

    fn unreachable() -> Result<()> {
        Err(Error::unavailable("down"))
    }

    fn after(seconds: u64) -> Moment {
        START + Duration::from_secs(seconds)
    }

    #[test]
    fn a_successful_cancel_ends_the_withdrawal() {
        let mut withdrawal = Withdrawal::new(TTL, false, START);
        assert_eq!(withdrawal.next(), Some(START));
        assert!(!withdrawal.answered(&Ok(()), START));
        assert_eq!(withdrawal.next(), None);
    }

    #[test]
    fn a_failed_cancel_is_retried_each_second_until_the_claim_expires() {
        let mut withdrawal = Withdrawal::new(TTL, false, START);
        for second in 0..11 {
            assert_eq!(withdrawal.next(), Some(after(second)));
            assert!(!withdrawal.answered(&unreachable(), after(second)));
        }
        assert!(withdrawal.answered(&unreachable(), after(11)), "left to lapse");
        assert_eq!(withdrawal.next(), None);
    }

    #[test]
    fn a_straggler_is_cancelled_again_after_a_second_and_after_the_ttl() {
        let mut withdrawal = Withdrawal::of_waiter(TTL, true, START);
        withdrawal.answered(&Ok(()), START);
        assert_eq!(withdrawal, Withdrawal::late(TTL, START));
        assert_eq!(withdrawal.next(), Some(after(1)));
        withdrawal.answered(&Ok(()), after(1));
        assert_eq!(withdrawal.next(), Some(after(11)));
        withdrawal.answered(&Ok(()), after(11));
        assert_eq!(withdrawal.next(), None);
    }

    #[test]
    fn a_stragglers_cancel_is_retried_for_ten_minutes_and_a_ttl() {
        let mut withdrawal = Withdrawal::late(TTL, START);
        withdrawal.answered(&unreachable(), after(1));
        assert_eq!(withdrawal.next(), Some(after(2)));
        withdrawal.answered(&Ok(()), after(2));
        for second in 12..622 {
            assert_eq!(withdrawal.next(), Some(after(second)));
            assert!(!withdrawal.answered(&unreachable(), after(second)));
        }
        assert!(withdrawal.answered(&unreachable(), after(622)), "left to lapse");
        assert_eq!(withdrawal.next(), None);
    }

    #[test]
    fn a_denied_cancel_is_repeated_for_the_ttl_only() {
        let denied = Err(Error::new(ErrorKind::Denied, "NOPERM", "grant it"));
        let mut withdrawal = Withdrawal::new(TTL, true, START);
        for second in 0..10 {
            assert!(!withdrawal.answered(&denied, after(second)));
            assert_eq!(withdrawal.next(), Some(after(second + 1)));
        }
        assert!(withdrawal.answered(&denied, after(10)), "left to lapse");
    }

    #[test]
    fn a_login_that_is_refused_for_now_does_not_end_a_waiters_withdrawal() {
        let refused = Err(Error::new(ErrorKind::Denied, "WRONGPASS", "wait").retryable());
        let mut withdrawal = Withdrawal::of_waiter(TTL, false, START);
        assert!(!withdrawal.answered(&refused, after(20)));
        assert_eq!(withdrawal.next(), Some(after(21)));
    }

    #[test]
    fn an_error_from_a_proxy_ends_only_the_withdrawal_of_a_single_attempt() {
        let failed = Err(Error::new(ErrorKind::Backend, "upstream failure", "wait").retryable());
        assert!(!Withdrawal::of_waiter(TTL, false, START).answered(&failed, after(20)));
        assert!(Withdrawal::new(TTL, true, START).answered(&failed, after(20)));
        let mut late = Withdrawal::late(TTL, START);
        late.answered(&failed, after(20));
        assert_eq!(late.next(), Some(after(21)));
    }

    #[test]
    fn a_closed_client_withdraws_nothing() {
        let mut withdrawal = Withdrawal::new(TTL, true, START);
        assert!(!withdrawal.answered(&Err(Error::closed()), START));
        assert_eq!(withdrawal.next(), None);
    }
}
