//! The task that wakes a session's machine at its next deadline. A lock that is acquired and
//! released before that deadline does not wake the task.

use std::sync::{Arc, Weak};

use tokio::sync::Notify;

use super::{CallerKind, Session};
use crate::base::clock::Moment;
use crate::process::background::spawn_restarting;

pub(super) fn start(session: &Arc<Session>) {
    let (session, wake) = (Arc::downgrade(session), session.timer.clone());
    spawn_restarting(move || run(session.clone(), wake.clone()));
}

/// Runs the timer until the session is dropped.
async fn run(session: Weak<Session>, wake: Arc<Notify>) {
    loop {
        let Some(next) = session.upgrade().map(|session| session.wake()) else { return };
        tokio::select! {
            () = wake.notified() => {}
            () = tokio::time::sleep_until(next.to_tokio_instant()) => {}
        }
    }
}

impl Session {
    /// Runs the machine's due work, and returns its next deadline.
    fn wake(self: &Arc<Self>) -> Moment {
        let mut state = self.state();
        // The timer is awake, so suppress wake-ups until it sleeps again.
        state.timer_at = Some(Moment::PAST);
        state.machine.handle_timeout(Moment::now());
        self.process_output(state, CallerKind::Engine);
        let mut state = self.state();
        let next = state.machine.poll_timeout();
        state.timer_at = Some(next);
        next
    }
}
