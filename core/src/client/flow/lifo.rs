//! Adaptive LIFO: decides when the newest attempt leaves a backlog first.
//!
//! Under lasting overload, the oldest attempt is the one whose caller gives up next, often by a
//! timer that the client can't see. Oldest first, the server would work only for calls that fail.

use std::time::Duration;

use crate::base::clock::Moment;

/// How long after a caller has given up others are expected to do the same. It spans the gaps between
/// bursts of timeouts, and restores the fair order soon after an overload.
const MEMORY: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AdaptiveLifo {
    /// About the longest wait of the callers that have recently given up, and when that is forgotten.
    abandoned_wait: Option<(Duration, Moment)>,
}

impl AdaptiveLifo {
    fn longest_abandoned_wait(&self, now: Moment) -> Duration {
        match self.abandoned_wait {
            Some((wait, until)) if now < until => wait,
            _ => Duration::ZERO,
        }
    }

    /// Learns from a caller that has given up, or timed out.
    pub(super) fn note_given_up(&mut self, called_at: Moment, now: Moment) {
        // Timers with the same timeout fire a little apart, so a wait that is up to 1/8 shorter
        // refreshes the estimate, too.
        if now.since(called_at) >= self.longest_abandoned_wait(now) * 7 / 8 {
            self.abandoned_wait = Some((now.since(called_at), now + MEMORY));
        }
    }

    /// Whether a caller is likely to give up, as others have. One that has waited 50 % longer than
    /// they did is not: it has a longer timeout. That margin allows for late timers.
    pub(super) fn is_likely_to_give_up(&self, called_at: Moment, now: Moment) -> bool {
        now.since(called_at) < self.longest_abandoned_wait(now) * 3 / 2
    }
}
