//! Says when to send the cancels of a withdrawal, until the server confirms one. It has no clock:
//! it is given the time.

use std::time::Duration;

use super::Claim;
use super::release::is_worth_retrying;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::remark::Remark;

/// The pause between two cancels.
const PAUSE: Duration = Duration::from_secs(1);
/// How long we wait for an answer at least, as the TTL may be only a few ms.
const ANSWER: Duration = Duration::from_secs(1);
/// How long a server may stand still, and then carry out a request that it had received before.
const STANDSTILL: Duration = Duration::from_secs(600);

/// When to send the cancels of a withdrawal (protocol, "The client's part", 6).
///
/// A cancel is sent each second until the server answers, or until the claim has surely lapsed by
/// itself.
///
/// If a request for the claim may still be on its way, by a connection that broke, it could take
/// the lock after that cancel. Then the withdrawal is `straggling`: two more cancels follow, 1 s
/// later and a TTL later, and each is repeated until it is answered.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Withdrawal {
    ttl: Duration,
    step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    /// No cancel was answered yet.
    First {
        at: Moment,
        lapsed: Moment,
        straggling: bool,
    },
    /// A cancel was answered, but a request for the claim may have come after it.
    Again {
        at: Moment,
        last: bool,
        /// When we stop to repeat this cancel, answered or not.
        until: Moment,
    },
    Done,
}

impl Withdrawal {
    /// Begins now; `straggling` if a request for the claim may still be on its way.
    pub(crate) fn new(ttl: Duration, straggling: bool, now: Moment) -> Self {
        let unread = if straggling { STANDSTILL } else { PAUSE };
        Self { ttl, step: Step::First { at: now, lapsed: now + ttl + unread, straggling } }
    }

    /// Begins for a claim whose cancel was answered, but perhaps before the claim's last request
    /// reached the server.
    pub(crate) fn late(ttl: Duration, now: Moment) -> Self {
        let at = now + PAUSE;
        Self { ttl, step: Step::Again { at, last: false, until: at + ttl + STANDSTILL } }
    }

    /// When the cancel is to be sent next; `None` when it is over.
    pub(crate) fn next(&self) -> Option<Moment> {
        match self.step {
            Step::First { at, .. } | Step::Again { at, .. } => Some(at),
            Step::Done => None,
        }
    }

    /// Until when we wait for the answer to a cancel that is sent now.
    pub(crate) fn deadline(&self, now: Moment) -> Moment {
        now + self.ttl.max(ANSWER)
    }

    /// Notes the answer to a cancel. Returns true if we stop without an answer, and the claim has
    /// to lapse.
    pub(crate) fn answered(&mut self, answer: &Result<()>, now: Moment) -> bool {
        let closed = answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Closed);
        let again = answer.as_ref().is_err_and(is_worth_retrying);
        // A server that answers with an error does not stand still. If each of its refusals were
        // followed by cancels for ten minutes, a busy client would flood it.
        let is_refused = answer.as_ref().is_err_and(|error| error.kind() != ErrorKind::Unavailable);
        let is_in_time = |until: Moment, allows_standstill: bool| {
            if is_refused && allows_standstill { now + STANDSTILL < until } else { now < until }
        };
        let mut lapses = false;
        self.step = match self.step {
            _ if closed => Step::Done,
            Step::First { lapsed, straggling, .. } if again && is_in_time(lapsed, straggling) => {
                Step::First { at: now + PAUSE, lapsed, straggling }
            }
            Step::First { straggling, .. } => {
                lapses = answer.is_err();
                if straggling { Self::late(self.ttl, now).step } else { Step::Done }
            }
            Step::Again { last, until, .. } if again && is_in_time(until, true) => {
                Step::Again { at: now + PAUSE, last, until }
            }
            Step::Again { last: false, .. } => {
                let at = now + self.ttl;
                Step::Again { at, last: true, until: at + self.ttl + STANDSTILL }
            }
            Step::Again { last: true, .. } => {
                lapses = answer.is_err();
                Step::Done
            }
            Step::Done => Step::Done,
        };
        lapses
    }
}

/// What to log if a cancel was not answered; `lapses` if it was the last one.
pub(crate) fn failure(claim: &Claim, error: &Error, lapses: bool) -> Remark {
    let remark = if lapses {
        Remark::warning(format!(
            "an acquire could not be cancelled; if it got the lock, the lock stays taken until that \
             lease ends: {error}"
        ))
    } else {
        Remark::detail(format!("an acquire could not be cancelled yet: {error}"))
    };
    remark.of(&claim.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(10);
    const START: Moment = Moment::from_nanos(1_000_000_000);

    fn unheard() -> Result<()> {
        Err(Error::unavailable("down"))
    }

    fn after(seconds: u64) -> Moment {
        START + Duration::from_secs(seconds)
    }

    #[test]
    fn what_was_heard_is_over() {
        let mut withdrawal = Withdrawal::new(TTL, false, START);
        assert_eq!(withdrawal.next(), Some(START));
        assert!(!withdrawal.answered(&Ok(()), START));
        assert_eq!(withdrawal.next(), None);
    }

    #[test]
    fn what_is_not_heard_is_repeated_each_second_until_it_has_lapsed() {
        let mut withdrawal = Withdrawal::new(TTL, false, START);
        for second in 0..11 {
            assert_eq!(withdrawal.next(), Some(after(second)));
            assert!(!withdrawal.answered(&unheard(), after(second)));
        }
        assert!(withdrawal.answered(&unheard(), after(11)), "left to lapse");
        assert_eq!(withdrawal.next(), None);
    }

    #[test]
    fn a_straggler_is_looked_for_after_a_second_and_after_the_ttl() {
        let mut withdrawal = Withdrawal::new(TTL, true, START);
        withdrawal.answered(&Ok(()), START);
        assert_eq!(withdrawal, Withdrawal::late(TTL, START));
        assert_eq!(withdrawal.next(), Some(after(1)));
        withdrawal.answered(&Ok(()), after(1));
        assert_eq!(withdrawal.next(), Some(after(11)));
        withdrawal.answered(&Ok(()), after(11));
        assert_eq!(withdrawal.next(), None);
    }

    #[test]
    fn each_look_for_a_straggler_is_repeated_until_it_is_heard_for_ten_minutes_and_a_ttl() {
        let mut withdrawal = Withdrawal::late(TTL, START);
        withdrawal.answered(&unheard(), after(1));
        assert_eq!(withdrawal.next(), Some(after(2)));
        withdrawal.answered(&Ok(()), after(2));
        for second in 12..622 {
            assert_eq!(withdrawal.next(), Some(after(second)));
            assert!(!withdrawal.answered(&unheard(), after(second)));
        }
        assert!(withdrawal.answered(&unheard(), after(622)), "left to lapse");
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
    fn a_closed_client_withdraws_nothing() {
        let mut withdrawal = Withdrawal::new(TTL, true, START);
        assert!(!withdrawal.answered(&Err(Error::closed()), START));
        assert_eq!(withdrawal.next(), None);
    }
}
