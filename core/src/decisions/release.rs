//! Decides what the response to a release means for the holder, and whether to retry the release in
//! the background.

use std::time::Duration;

use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::protocol::Released;
use crate::protocol::release::is_worth_retrying;

/// The result of a release that the holder waits for.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum ReleaseOutcome {
    /// The server has responded, and the holder gets this result.
    Done(Result<()>),
    /// The request failed. The holder gets this error, and the release is retried in the
    /// background.
    Unconfirmed(Error),
}

impl ReleaseOutcome {
    /// Replaces an outage's advice to try again, as a second release fails, and the work is done.
    pub(crate) const UNCONFIRMED_ADVICE: &'static str =
        "don't repeat the work or the release, which is retried until the lease ends";

    /// Interprets the response to a release.
    pub(crate) fn from_response(response: Result<Released>, is_job_recorded: bool) -> Self {
        match response {
            Ok(Released::Freed | Released::HandedOn | Released::Unknown) => Self::Done(Ok(())),
            Ok(Released::NotHeld) => Self::Done(Self::result_after_end(
                Error::lost(LossReason::Refused),
                is_job_recorded,
            )),
            // The error must not be retryable, or the caller would repeat work that is done.
            Err(error) if error.kind() == ErrorKind::Unavailable => {
                Self::Unconfirmed(error.permanent().advise(Self::UNCONFIRMED_ADVICE))
            }
            Err(error) => Self::Unconfirmed(error.permanent()),
        }
    }

    /// The holder's result if its lease had already ended with this error. A job that is recorded
    /// as done never runs again, so the loss of its lease is no failure.
    pub(crate) fn result_after_end(error: Error, is_job_recorded: bool) -> Result<()> {
        if is_job_recorded && error.loss().is_some() { Ok(()) } else { Err(error) }
    }
}

/// The backoff state of a release or a call by token that is being retried.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Backoff {
    pause: Duration,
    /// Whether the server may have carried out an earlier request.
    maybe_done: bool,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { pause: Duration::from_millis(20), maybe_done: false }
    }
}

impl Backoff {
    /// Whether an earlier request may have freed the lock, in which case "not held" is no loss.
    pub(crate) fn maybe_done(&self) -> bool {
        self.maybe_done
    }

    /// Whether no request has failed yet.
    pub(crate) fn is_first(&self) -> bool {
        *self == Self::default()
    }

    /// The delay before the next retry, from 20 ms to 1 s; `None` if the response needs no retry.
    pub(crate) fn next_retry<T>(&mut self, response: &Result<T>) -> Option<Duration> {
        if !response.as_ref().is_err_and(is_worth_retrying) {
            return None;
        }
        let pause = self.pause;
        self.maybe_done |= response.as_ref().is_err_and(Error::is_ambiguous);
        self.pause = (pause * 2).min(Duration::from_secs(1));
        Some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_fails_a_release_unless_its_job_is_recorded() {
        let outcome =
            |is_recorded| ReleaseOutcome::from_response(Ok(Released::NotHeld), is_recorded);
        assert!(matches!(outcome(true), ReleaseOutcome::Done(Ok(()))));
        assert!(matches!(outcome(false), ReleaseOutcome::Done(Err(error))
            if error.loss() == Some(LossReason::Refused)));
        assert!(
            ReleaseOutcome::result_after_end(Error::not_held("released before"), true).is_err()
        );
    }

    #[test]
    fn the_error_of_an_unconfirmed_release_is_not_retryable() {
        let ReleaseOutcome::Unconfirmed(error) =
            ReleaseOutcome::from_response(Err(Error::unavailable("down")), false)
        else {
            panic!("it was not confirmed")
        };
        assert!(!error.is_retryable());
    }

    #[test]
    fn a_release_is_retried_with_backoff_until_it_gets_a_response() {
        let mut backoff = Backoff::default();
        let down = || Err::<Released, _>(Error::unavailable("down"));
        let pauses: Vec<_> = (0..7).filter_map(|_| backoff.next_retry(&down())).collect();
        let ms = [20, 40, 80, 160, 320, 640, 1000].map(Duration::from_millis);
        assert_eq!(pauses, ms);
        assert_eq!(backoff.next_retry(&Ok(Released::NotHeld)), None);
        assert_eq!(backoff.next_retry::<Released>(&Err(Error::closed())), None);
    }
}
