//! Decides how long a caller's own attempt at a lock may take, and what to do after its answer. It
//! is given the time.

use std::time::Duration;

use crate::backend::{Answer, Granted};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};

/// We wait for an answer at least so long, however short the caller's timeout.
const SHORTEST_ANSWER: Duration = Duration::from_millis(100);

/// How long a caller waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Patience {
    /// It makes one attempt, without joining the queue; the server has so long to answer.
    Once(Duration),
    /// It waits so long.
    For(Duration),
    /// It waits without limit.
    Forever,
}

/// What to do after an attempt.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub enum Decision {
    /// The lock was granted: make a lease, unless a message has ended the wait already.
    Granted {
        /// Its fence and slot.
        grant: Granted,
        /// Until when it is valid.
        valid_until: Moment,
        /// Whether a request with its token may still arrive.
        straggler: bool,
    },
    /// Somebody else has the lock, and the caller does not wait.
    Busy {
        /// Whether to withdraw the claim, as an earlier request may still be on its way: it would
        /// take the lock for nobody.
        withdraw: bool,
    },
    /// The engine goes on waiting after this answer.
    Wait(Result<Answer>),
    /// We can't know whether the lock was granted, for this reason. Try once more with the same
    /// token, if there is time.
    Again(Error),
    /// It has failed.
    Failed {
        /// Why.
        error: Error,
        /// Whether to withdraw the claim, as it may still have been granted.
        withdraw: bool,
    },
}

impl Patience {
    /// Whether the caller waits for a lock that somebody else has.
    pub fn waits(self) -> bool {
        !matches!(self, Self::Once(_))
    }

    /// Whether the first attempt may join the queue. It may if messages about grants arrive
    /// (`listening`); then the claim enters the table first.
    pub fn queues(self, listening: bool) -> bool {
        self.waits() && listening
    }

    /// When a caller that began at `since` has waited long enough.
    pub fn until(self, since: Moment) -> Moment {
        match self {
            Self::For(time) => since + time,
            Self::Once(_) | Self::Forever => Moment::NEVER,
        }
    }

    /// Until when we wait for the answer to an attempt that is made now: `answer` at most. A single
    /// attempt (`Once`) that is repeated gets no more time than the first.
    pub fn deadline(self, since: Moment, now: Moment, answer: Duration) -> Moment {
        match self {
            Self::Once(within) => since + within.min(answer),
            Self::For(time) => (now + answer).min(since + time.max(SHORTEST_ANSWER)),
            Self::Forever => now + answer,
        }
    }

    /// What to do after an attempt, the second with this token if it was `repeated`.
    pub fn decide(self, answer: Result<Answer>, repeated: bool) -> Decision {
        match answer {
            Ok(Answer::Granted { grant, valid_until }) => {
                Decision::Granted { grant, valid_until, straggler: repeated }
            }
            Ok(_) if !self.waits() => Decision::Busy { withdraw: repeated },
            // A caller that waits outlives errors that may pass.
            Err(error) if self.waits() && error.is_retryable() => Decision::Wait(Err(error)),
            Err(error) if repeated => Decision::Failed { error, withdraw: true },
            Err(error) if error.is_ambiguous() && error.is_retryable() => Decision::Again(error),
            // A script that was denied a command may have taken the lock before.
            Err(error) => Decision::Failed { withdraw: error.is_ambiguous(), error },
            answer => Decision::Wait(answer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONCE: Patience = Patience::Once(Duration::MAX);

    fn lost() -> Result<Answer> {
        Err(Error::unavailable("the connection broke").maybe_done())
    }

    #[test]
    fn a_single_attempt_is_repeated_once_and_then_withdrawn() {
        assert!(matches!(ONCE.decide(lost(), false), Decision::Again(_)));
        let failed = ONCE.decide(lost(), true);
        assert!(matches!(failed, Decision::Failed { withdraw: true, .. }), "{failed:?}");
    }

    #[test]
    fn what_was_attempted_twice_is_withdrawn_whatever_the_second_answer() {
        let busy = |repeated| ONCE.decide(Ok(Answer::Busy { retry_at: Moment::NEVER }), repeated);
        assert!(matches!(busy(false), Decision::Busy { withdraw: false }));
        assert!(matches!(busy(true), Decision::Busy { withdraw: true }));
        let refused = ONCE.decide(Err(Error::unavailable("down")), true);
        assert!(matches!(refused, Decision::Failed { withdraw: true, .. }), "{refused:?}");
    }

    #[test]
    fn whoever_waits_outlives_what_may_pass_and_nothing_else() {
        for patience in [Patience::Forever, Patience::For(Duration::from_secs(1))] {
            assert!(matches!(patience.decide(lost(), false), Decision::Wait(Err(_))));
            let down = patience.decide(Err(Error::unavailable("down")), false);
            assert!(matches!(down, Decision::Wait(Err(_))), "{down:?}");
            let closed = patience.decide(Err(Error::closed()), false);
            assert!(matches!(closed, Decision::Failed { withdraw: false, .. }), "{closed:?}");
        }
        let down = ONCE.decide(Err(Error::unavailable("down")), false);
        assert!(matches!(down, Decision::Failed { withdraw: false, .. }), "{down:?}");
    }

    #[test]
    fn an_answer_is_waited_for_as_long_as_the_caller_waits_but_not_less_than_100_ms() {
        let at = |ms| Moment::from_nanos(0) + Duration::from_millis(ms);
        let ms = Duration::from_millis;
        let deadline = |patience: Patience, now| patience.deadline(at(0), at(now), ms(5000));
        assert_eq!(deadline(Patience::For(ms(300)), 0), at(300));
        assert_eq!(deadline(Patience::For(ms(1)), 0), at(100));
        assert_eq!(deadline(Patience::For(ms(9000)), 0), at(5000));
        assert_eq!(deadline(Patience::Forever, 4000), at(9000));
    }

    #[test]
    fn one_attempt_has_the_time_of_one_answer_even_if_it_is_repeated() {
        let at = |ms| Moment::from_nanos(0) + Duration::from_millis(ms);
        let deadline =
            |patience: Patience, now| patience.deadline(at(0), at(now), Duration::from_secs(5));
        assert_eq!(deadline(ONCE, 4000), at(5000));
        assert_eq!(deadline(Patience::Once(Duration::from_millis(20)), 10), at(20));
    }
}
