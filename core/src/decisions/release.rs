//! Decides what the answer to a release means for its caller, and whether to repeat it in the
//! background.

use std::time::Duration;

use crate::backend::Released;
use crate::backend::release::is_worth_retrying;
use crate::base::error::{Error, LossReason, Result};

/// What the answer to a holder's release means.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum ReleaseOutcome {
    /// The server has answered; the holder gets this result.
    Done(Result<()>),
    /// The server has not answered. The holder gets this error, and the release is repeated in the
    /// background.
    Unconfirmed(Error),
}

impl ReleaseOutcome {
    /// For the answer to a release. `lost` is why the lease was lost before, if it was.
    pub(crate) fn of(answer: Result<Released>, lost: Option<LossReason>) -> Self {
        match (answer, lost) {
            (Ok(_), Some(reason)) => Self::Done(Err(Error::lost(reason))),
            (Ok(Released::Freed | Released::HandedOn), None) => Self::Done(Ok(())),
            (Ok(Released::NotHeld), None) => Self::Done(Err(Error::lost(LossReason::Refused))),
            // A caller that tries again on an error that may pass would repeat the work, which is
            // done.
            (Err(error), lost) => Self::Unconfirmed(lost.map_or(error.wont_pass(), Error::lost)),
        }
    }
}

/// A release that is repeated in the background, for as long as the lease is valid.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Repetition {
    pause: Duration,
    /// Whether the server may have carried out an earlier request.
    maybe_done: bool,
}

impl Default for Repetition {
    fn default() -> Self {
        Self { pause: Duration::from_millis(20), maybe_done: false }
    }
}

impl Repetition {
    /// Whether an earlier request may have freed the lock. Then "not held" shows no loss.
    pub(crate) fn maybe_done(&self) -> bool {
        self.maybe_done
    }

    /// Whether no request has failed yet.
    pub(crate) fn is_first(&self) -> bool {
        *self == Self::default()
    }

    /// How long to wait before it is sent again, 20 ms to 1 s; `None` when that is enough.
    pub(crate) fn again<T>(&mut self, answer: &Result<T>) -> Option<Duration> {
        if !answer.as_ref().is_err_and(is_worth_retrying) {
            return None;
        }
        let pause = self.pause;
        self.maybe_done |= answer.as_ref().is_err_and(Error::is_ambiguous);
        self.pause = (pause * 2).min(Duration::from_secs(1));
        Some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_lease_stays_lost_whatever_the_server_answers() {
        let lost = Some(LossReason::Expired);
        let reason = |outcome| match outcome {
            ReleaseOutcome::Done(Err(error)) | ReleaseOutcome::Unconfirmed(error) => error.loss(),
            ReleaseOutcome::Done(Ok(())) => None,
        };
        assert_eq!(reason(ReleaseOutcome::of(Ok(Released::Freed), lost)), lost);
        assert_eq!(reason(ReleaseOutcome::of(Err(Error::unavailable("down")), lost)), lost);
        let refused = ReleaseOutcome::of(Ok(Released::NotHeld), None);
        assert_eq!(reason(refused), Some(LossReason::Refused));
    }

    #[test]
    fn a_release_without_an_answer_is_no_reason_to_try_again() {
        let ReleaseOutcome::Unconfirmed(error) =
            ReleaseOutcome::of(Err(Error::unavailable("down")), None)
        else {
            panic!("it was not confirmed")
        };
        assert!(!error.is_retryable());
    }

    #[test]
    fn a_release_is_repeated_ever_more_slowly_until_it_is_answered() {
        let mut repetition = Repetition::default();
        let down = || Err::<Released, _>(Error::unavailable("down"));
        let pauses: Vec<_> = (0..7).filter_map(|_| repetition.again(&down())).collect();
        let ms = [20, 40, 80, 160, 320, 640, 1000].map(Duration::from_millis);
        assert_eq!(pauses, ms);
        assert_eq!(repetition.again(&Ok(Released::NotHeld)), None);
        assert_eq!(repetition.again::<Released>(&Err(Error::closed())), None);
    }
}
