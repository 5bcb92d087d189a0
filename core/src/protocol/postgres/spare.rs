//! Remembers whether the spare link can connect. A server may refuse it while the main link works,
//! as at `max_connections`, or after a change of the password.

use crate::base::clock::Moment;
use crate::base::error::Error;
use crate::base::sync::Mutex;
use crate::protocol::seam::warn_of_missing_spare;

/// What a client's links have found out about the spare link.
#[derive(Default)]
pub(super) struct SpareStatus(Mutex<State>);

#[derive(Default)]
struct State {
    /// When either link last opened a connection.
    opened_at: Option<Moment>,
    /// Why the spare link has failed to connect since then.
    failure: Option<Error>,
    has_warned: bool,
}

impl SpareStatus {
    /// Notes that either link has connected, which shows that the server accepts connections.
    pub(super) fn note_opened(&self, now: Moment) {
        let mut state = self.0.lock();
        state.opened_at = Some(now);
        state.failure = None;
    }

    /// Notes that the spare link has failed to connect, by an attempt that began at `begun`.
    pub(super) fn note_failure(&self, begun: Moment, error: &Error) {
        let mut state = self.0.lock();
        if state.opened_at.is_none_or(|opened_at| opened_at <= begun) {
            state.failure = Some(error.clone());
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.0.lock().failure.is_some()
    }

    /// Logs the spare link's failure, once for each client. Call it after a response from the
    /// `server`: if the main link fails too, that is an outage, which has its own warning.
    pub(super) fn warn_once(&self, server: &dyn std::fmt::Display) {
        let mut state = self.0.lock();
        let Some(why) = state.failure.clone().filter(|_| !state.has_warned) else { return };
        state.has_warned = true;
        drop(state);
        warn_of_missing_spare(server, &why);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_forgotten_once_a_link_has_connected_after_its_attempt_began() {
        let at = Moment::from_nanos;
        let error = Error::unavailable("the server is down");
        let status = SpareStatus::default();
        status.note_failure(at(1), &error);
        assert!(status.has_failed());
        status.note_opened(at(3));
        status.note_failure(at(2), &error);
        assert!(!status.has_failed());
        status.note_failure(at(4), &error);
        assert!(status.has_failed());
    }
}
