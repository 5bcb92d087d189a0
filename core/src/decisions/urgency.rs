//! Decides when another thread takes over a client whose own thread is blocked.

use std::time::Duration;

use crate::base::clock::Moment;
use crate::protocol::poll_times::window;

/// A wait with a shorter timeout counts as this long, so that a brief delay causes no takeover.
const SHORTEST_WAIT: Duration = Duration::from_secs(1);
/// A thread may be late by this part (1/20) of the shortest duration.
const TOLERATED: u32 = 20;

/// How soon some renewed leases and waiters need their client to run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Urgency {
    /// When the first of them has a third of its time left, or ends its wait.
    danger: Moment,
    /// The shortest time that one of them lasts unattended.
    shortest: Duration,
}

impl Urgency {
    /// The urgency without leases and waiters.
    pub(crate) const NONE: Self = Self { danger: Moment::NEVER, shortest: Duration::MAX };

    /// Returns the urgency of a lease that is valid `until`, and that a renewal extends to `lasts`.
    pub(crate) fn of_lease(until: Moment, lasts: Duration) -> Self {
        Self { danger: until - lasts / 3, shortest: lasts }
    }

    /// For a waiter whose last request was sent then. That request keeps its place for the window,
    /// and a lease that was granted right after it lasts for the TTL. The end of the wait counts
    /// too: a place that is not withdrawn would get a grant that nobody releases.
    pub(crate) fn of_waiter(sent: Moment, ttl: Duration, since: Moment, until: Moment) -> Self {
        let lasts = window(ttl).min(ttl);
        let shortest = lasts.min(until.since(since).max(SHORTEST_WAIT));
        Self { danger: until.min(sent + lasts * 2 / 3), shortest }
    }

    /// The urgency of both.
    pub(crate) fn and(self, other: Self) -> Self {
        Self { danger: self.danger.min(other.danger), shortest: self.shortest.min(other.shortest) }
    }

    /// By how much the client's thread may be late.
    pub(crate) fn tolerance(self) -> Duration {
        self.shortest / TOLERATED
    }

    /// When to take over a client that is due at `wake_at`, unless its own thread has run it by then.
    pub(crate) fn takeover_at(self, wake_at: Moment) -> Moment {
        match self.danger.max(wake_at) {
            Moment::NEVER => Moment::NEVER,
            due => due + self.tolerance(),
        }
    }
}
