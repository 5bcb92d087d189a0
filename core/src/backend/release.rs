//! Says when to send a release again whose answer was lost, and what the answers mean then. It has
//! no socket.

use super::Released;
use crate::base::error::{Error, ErrorKind, Result};

/// How often a release is sent if its answer is lost, before the caller gets the error.
const TRIES: u32 = 4;

/// Whether a release or a cancel that failed like this is sent again in the background. Otherwise
/// the lock stays taken for its TTL, so that is also done if a permission is missing: it may be
/// granted again meanwhile.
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
    /// Begins to count. `sent` if the release was sent before, and its answer lost.
    pub(crate) fn new(sent: bool) -> Self {
        Self { repeated: sent.into() }
    }

    /// Whether to send the release again after this answer, on another connection: if this answer
    /// was lost, or if an earlier one was and this try got no connection.
    pub(crate) fn again<T>(&mut self, answer: &Result<T>) -> bool {
        let lost =
            |error: &Error| error.is_ambiguous() || self.repeated > 0 && error.is_retryable();
        let again = answer.as_ref().is_err_and(lost) && self.repeated + 1 < TRIES;
        self.repeated += u32::from(again);
        again
    }

    /// Reads the last answer. If the release was repeated, "not held" means that an earlier try was
    /// carried out.
    ///
    /// # Errors
    ///
    /// The error of the last try. If that was not the first, it is marked as maybe done.
    pub(crate) fn read(self, answer: Result<Released>) -> Result<Released> {
        let repeated = self.repeated > 0;
        match answer {
            Ok(Released::NotHeld) if repeated => Ok(Released::Freed),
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
    fn only_a_lost_answer_is_asked_for_again_three_times() {
        let mut tries = Tries::default();
        assert!(!tries.again(&Ok(Released::NotHeld)));
        assert!(!tries.again::<Released>(&Err(Error::unavailable("nothing was sent"))));
        for _ in 0..3 {
            assert!(tries.again(&lost()));
        }
        assert!(!tries.again(&lost()));
    }

    #[test]
    fn once_an_answer_was_lost_a_connection_that_breaks_at_login_is_no_end() {
        let down = || Err::<Released, _>(Error::unavailable("it was closed at the login"));
        let mut tries = Tries::default();
        assert!(tries.again(&lost()) && tries.again(&down()));
        let mut tries = Tries::new(true);
        assert!(tries.again(&down()));
        assert_eq!(tries.read(Ok(Released::NotHeld)).unwrap(), Released::Freed);
        assert!(!Tries::new(true).again::<Released>(&Err(Error::closed())));
    }

    #[test]
    fn not_held_means_freed_only_after_a_repetition() {
        let mut tries = Tries::default();
        assert_eq!(tries.read(Ok(Released::NotHeld)).unwrap(), Released::NotHeld);
        tries.again(&lost());
        assert_eq!(tries.read(Ok(Released::NotHeld)).unwrap(), Released::Freed);
        assert!(tries.read(Err(Error::unavailable("down"))).unwrap_err().is_ambiguous());
    }
}
