//! Decides how long a caller's attempt at a lock may take, and what to do with the response.

use std::time::Duration;

use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::protocol::{Answer, Granted};

/// The minimum time to wait for a response, however short the caller's timeout is.
pub(crate) const MIN_RESPONSE_TIMEOUT: Duration = Duration::from_millis(100);
/// A client that notices a response timeout at least this late is assumed to have been blocked.
const BLOCKED_THRESHOLD: Duration = Duration::from_millis(20);

/// How long a caller waits for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WaitLimit {
    /// A single attempt that does not join the queue. The server has this long to respond.
    Once(Duration),
    /// Waits for at most this long.
    For(Duration),
    /// Waits without a time limit.
    Forever,
}

/// What to do after an attempt.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub enum Decision {
    /// The lock was granted. Create a lease.
    Granted {
        /// The lease's fence and slot.
        grant: Granted,
        /// When the lease expires.
        valid_until: Moment,
        /// Whether an earlier request with this token may still reach the server.
        maybe_in_flight: bool,
    },
    /// The lock is taken, and the caller does not wait.
    Busy {
        /// Whether to withdraw the claim. An earlier request may still be in flight, and would take
        /// the lock with no caller to release it.
        withdraw: bool,
    },
    /// The wait loop takes over, starting from this response.
    Wait(Result<Answer>),
    /// This error leaves it unknown whether the lock was granted. Retry once with the same token,
    /// if there is time.
    Retry(Error),
    /// The attempt has failed.
    Failed {
        /// The error for the caller.
        error: Error,
        /// Whether to withdraw the claim, as it may still have been granted.
        withdraw: bool,
    },
}

impl WaitLimit {
    /// Whether the caller waits when the lock is taken.
    pub fn waits(self) -> bool {
        !matches!(self, Self::Once(_))
    }

    /// When a wait that began at `since` times out.
    pub fn until(self, since: Moment) -> Moment {
        match self {
            Self::For(time) => since + time,
            Self::Once(_) | Self::Forever => Moment::NEVER,
        }
    }

    /// The deadline for the response to an attempt that is sent now, at most `response_timeout`
    /// away. The retry of a single attempt (`Once`) keeps the deadline of the first request.
    pub fn deadline(self, since: Moment, now: Moment, response_timeout: Duration) -> Moment {
        match self {
            Self::Once(within) => since + within.min(response_timeout),
            Self::For(time) => (now + response_timeout).min(since + time.max(MIN_RESPONSE_TIMEOUT)),
            Self::Forever => now + response_timeout,
        }
    }

    /// The extra time for a single attempt whose client was blocked beyond the deadline, so that
    /// the response may be unread or the request unsent. The caller's own time limit is not
    /// extended.
    pub fn time_lost(
        self,
        since: Moment,
        now: Moment,
        response_timeout: Duration,
    ) -> Option<Duration> {
        let Self::Once(within) = self else { return None };
        let late = now.since(since + response_timeout);
        let left = (since + within).since(now);
        (late >= BLOCKED_THRESHOLD && !left.is_zero()).then(|| late.min(response_timeout).min(left))
    }

    /// Decides what follows an attempt. `is_retry` is true if it was a retry with the same token.
    pub fn decide(self, response: Result<Answer>, is_retry: bool) -> Decision {
        match response {
            Ok(Answer::Granted { grant, valid_until }) => {
                Decision::Granted { grant, valid_until, maybe_in_flight: is_retry }
            }
            Ok(_) if !self.waits() => Decision::Busy { withdraw: is_retry },
            // A waiting caller keeps waiting after a transient error.
            Err(error) if self.waits() && error.is_retryable() => Decision::Wait(Err(error)),
            Err(error) if is_retry => Decision::Failed { error, withdraw: true },
            Err(error) if error.is_ambiguous() && error.is_retryable() && !error.is_refusal() => {
                Decision::Retry(error)
            }
            // After an ambiguous error, withdraw the claim: the script may have taken the lock
            // before one of its commands was denied, or before a proxy failed the request.
            Err(error) => Decision::Failed { withdraw: error.is_ambiguous(), error },
            response => Decision::Wait(response),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONCE: WaitLimit = WaitLimit::Once(Duration::MAX);

    fn lost() -> Result<Answer> {
        Err(Error::unavailable("the connection broke").maybe_done())
    }

    #[test]
    fn a_single_attempt_is_retried_once_and_then_withdrawn() {
        assert!(matches!(ONCE.decide(lost(), false), Decision::Retry(_)));
        let failed = ONCE.decide(lost(), true);
        assert!(matches!(failed, Decision::Failed { withdraw: true, .. }), "{failed:?}");
    }

    #[test]
    fn a_retried_attempt_is_withdrawn_unless_it_is_granted() {
        let busy = |is_retry| ONCE.decide(Ok(Answer::Busy { retry_at: Moment::NEVER }), is_retry);
        assert!(matches!(busy(false), Decision::Busy { withdraw: false }));
        assert!(matches!(busy(true), Decision::Busy { withdraw: true }));
        let refused = ONCE.decide(Err(Error::unavailable("down")), true);
        assert!(matches!(refused, Decision::Failed { withdraw: true, .. }), "{refused:?}");
    }

    #[test]
    fn a_waiting_caller_survives_only_transient_errors() {
        for wait_limit in [WaitLimit::Forever, WaitLimit::For(Duration::from_secs(1))] {
            assert!(matches!(wait_limit.decide(lost(), false), Decision::Wait(Err(_))));
            let down = wait_limit.decide(Err(Error::unavailable("down")), false);
            assert!(matches!(down, Decision::Wait(Err(_))), "{down:?}");
            let closed = wait_limit.decide(Err(Error::closed()), false);
            assert!(matches!(closed, Decision::Failed { withdraw: false, .. }), "{closed:?}");
        }
        let down = ONCE.decide(Err(Error::unavailable("down")), false);
        assert!(matches!(down, Decision::Failed { withdraw: false, .. }), "{down:?}");
    }

    #[test]
    fn the_response_deadline_follows_the_wait_limit_but_is_at_least_100_ms() {
        let at = |ms| Moment::from_nanos(0) + Duration::from_millis(ms);
        let ms = Duration::from_millis;
        let deadline = |wait_limit: WaitLimit, now| wait_limit.deadline(at(0), at(now), ms(5000));
        assert_eq!(deadline(WaitLimit::For(ms(300)), 0), at(300));
        assert_eq!(deadline(WaitLimit::For(ms(1)), 0), at(100));
        assert_eq!(deadline(WaitLimit::For(ms(9000)), 0), at(5000));
        assert_eq!(deadline(WaitLimit::Forever, 4000), at(9000));
    }

    #[test]
    fn a_blocked_attempt_gets_its_time_back_within_the_callers_limit() {
        let ms = Duration::from_millis;
        let at = |time| Moment::from_nanos(0) + ms(time);
        let lost = |wait_limit: WaitLimit, now| wait_limit.time_lost(at(0), at(now), ms(300));
        assert_eq!(
            [305, 400, 900].map(|now| lost(ONCE, now)),
            [None, Some(ms(100)), Some(ms(300))]
        );
        let limited = WaitLimit::Once(ms(450));
        assert_eq!([400, 900].map(|now| lost(limited, now)), [Some(ms(50)), None]);
    }

    #[test]
    fn the_retry_of_a_single_attempt_keeps_the_first_deadline() {
        let at = |ms| Moment::from_nanos(0) + Duration::from_millis(ms);
        let deadline = |wait_limit: WaitLimit, now| {
            wait_limit.deadline(at(0), at(now), Duration::from_secs(5))
        };
        assert_eq!(deadline(ONCE, 4000), at(5000));
        assert_eq!(deadline(WaitLimit::Once(Duration::from_millis(20)), 10), at(20));
    }
}
