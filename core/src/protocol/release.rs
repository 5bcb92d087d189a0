//! Decides whether to retry a release whose response was lost, and interprets the final response.

use super::Released;
use crate::base::error::{Error, ErrorKind, Result};

/// How many times a release is sent at most, before the caller gets the error.
const MAX_TRIES: u32 = 4;

/// Whether a release or cancel that failed with this error is retried in the background. Without a
/// retry the lock stays taken for its TTL, so even `Denied` is retried: the permission may return.
pub(crate) fn is_worth_retrying(error: &Error) -> bool {
    match error.kind() {
        ErrorKind::Denied => true,
        ErrorKind::Backend => error.is_retryable() || error.is_ambiguous(),
        _ => error.is_retryable(),
    }
}

/// Counts the tries of one release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Tries {
    repeated: u32,
}

impl Tries {
    /// Starts counting. `sent` is true if the release was sent before, and its response was lost.
    pub(crate) fn new(sent: bool) -> Self {
        Self { repeated: sent.into() }
    }

    /// Whether to retry the release on another connection, which counts as a try. True if this
    /// response was lost, or if an earlier one was and this try failed with a retryable error.
    pub(crate) fn again<T>(&mut self, response: &Result<T>) -> bool {
        let lost =
            |error: &Error| error.is_ambiguous() || self.repeated > 0 && error.is_retryable();
        let again = response.as_ref().is_err_and(lost) && self.repeated + 1 < MAX_TRIES;
        self.repeated += u32::from(again);
        again
    }

    /// Interprets the final response. After a retry, "not held" may mean that an earlier try
    /// succeeded.
    ///
    /// # Errors
    ///
    /// The error of the last try, marked as ambiguous if there were earlier tries.
    pub(crate) fn read(self, response: Result<Released>) -> Result<Released> {
        let repeated = self.repeated > 0;
        match response {
            Ok(Released::NotHeld) if repeated => Ok(Released::Unknown),
            Err(error) if repeated => Err(error.maybe_done()),
            released => released,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost() -> Result<Released> {
        Err(Error::unavailable("the connection broke").maybe_done())
    }

    #[test]
    fn only_a_lost_response_is_retried_and_at_most_three_times() {
        let mut tries = Tries::default();
        assert!(!tries.again(&Ok(Released::NotHeld)));
        assert!(!tries.again::<Released>(&Err(Error::unavailable("nothing was sent"))));
        for _ in 0..3 {
            assert!(tries.again(&lost()));
        }
        assert!(!tries.again(&lost()));
    }

    #[test]
    fn a_failed_login_is_retried_after_a_lost_response() {
        let down = || Err::<Released, _>(Error::unavailable("it was closed at the login"));
        let mut tries = Tries::default();
        assert!(tries.again(&lost()) && tries.again(&down()));
        let mut tries = Tries::new(true);
        assert!(tries.again(&down()));
        assert_eq!(tries.read(Ok(Released::NotHeld)).unwrap(), Released::Unknown);
        assert!(!Tries::new(true).again::<Released>(&Err(Error::closed())));
    }

    #[test]
    fn not_held_is_inconclusive_after_a_retry() {
        let mut tries = Tries::default();
        assert_eq!(tries.read(Ok(Released::NotHeld)).unwrap(), Released::NotHeld);
        tries.again(&lost());
        assert_eq!(tries.read(Ok(Released::NotHeld)).unwrap(), Released::Unknown);
        assert!(tries.read(Err(Error::unavailable("down"))).unwrap_err().is_ambiguous());
    }
}
