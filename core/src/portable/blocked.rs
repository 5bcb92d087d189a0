//! Supports a host whose thread the program can block, such as an event loop.

use std::time::Duration;

use super::Client;
use crate::base::clock::Moment;

/// The longest time for which a late host reads before timeouts are judged.
const MAX_CATCH_UP: Duration = Duration::from_millis(100);

/// The time that a late host gets to read what has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct CatchUp {
    /// `wake` does nothing before this moment.
    pub(super) until: Moment,
    /// Whether a `wake` was put off. The next one is not, or a busy program could put them all off.
    pub(super) has_deferred: bool,
}

impl CatchUp {
    pub(super) const NONE: Self = Self { until: Moment::PAST, has_deferred: false };
}

impl Client {
    /// When another thread has to [take the client over](Self::take_over), unless its own thread runs it before;
    /// [`Moment::NEVER`] without renewed leases and waiters. It takes constant time, and may be too early.
    pub fn estimate_takeover(&self) -> Moment {
        self.inner.urgency().takeover_at(self.wake_at())
    }

    /// The exact value of [`estimate_takeover`](Self::estimate_takeover), by a scan of all leases and waiters. Later
    /// estimates begin from it.
    pub fn takeover_at(&mut self) -> Moment {
        self.inner.refresh_urgency();
        self.estimate_takeover()
    }

    /// Another thread runs the client from now on. Report the old connections as [broken](Self::broken) next.
    pub fn take_over(&mut self) {
        self.inner.note_block();
        self.catch_up = CatchUp::NONE;
    }

    /// The host has missed [`wake_at`](Self::wake_at), as its thread was blocked. Timeouts are put off for a moment, in which
    /// it reads the responses that have arrived meanwhile.
    pub fn catch_up(&mut self, now: Moment) {
        self.inner.note_block();
        if !self.catch_up.has_deferred && !self.is_in_process {
            let longest = MAX_CATCH_UP.min(self.inner.urgency().tolerance());
            self.catch_up.until = now + now.since(self.due_at()).min(longest);
        }
    }
}
