//! When a waiter polls the backend for its state, unless a message arrives first. Every backend
//! follows these rules (`protocol/redis/README.md`, "The client's part", 5).

use std::time::Duration;

use crate::base::clock::Moment;

/// How long before its time limit a slow waiter polls for the last time, so that the response can
/// still arrive.
const LAST_POLL_LEAD: Duration = Duration::from_millis(50);

/// How slowly a drop-in's waiter polls for a release that sends no message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PollPace {
    /// The pause between the attempts of the replaced library.
    pub(crate) interval: Duration,
    /// When the wait times out.
    pub(crate) until: Moment,
}

impl PollPace {
    /// Returns the least time until the next such poll. The last pause is shorter, as the replaced
    /// libraries make their last attempt at the time limit.
    pub(crate) fn pause(self, now: Moment) -> Duration {
        self.interval.min(self.until.since(now).saturating_sub(LAST_POLL_LEAD))
    }
}

/// Returns the heartbeat window: a waiter counts as dead if its client is silent for this long.
pub(crate) fn window(ttl: Duration) -> Duration {
    ttl.clamp(Duration::from_secs(3), Duration::from_secs(30))
}

/// Returns the time until the next heartbeat: a third of the window, minus up to 10 % of that.
/// `jitter` is between 0 and 1.
pub(crate) fn heartbeat(ttl: Duration, jitter: f64) -> Duration {
    (window(ttl) / 3).mul_f64(1.0 - 0.1 * jitter.clamp(0.0, 1.0))
}

/// Returns the batching window: a waiter whose poll is due within it joins a poll that is sent now.
pub(crate) fn batch_window(ttl: Duration) -> Duration {
    window(ttl) / 9
}

/// Returns when the waiter at this rank polls to notice that the holder's lease has expired. The
/// first four poll one after the other; the rest wait for their heartbeat (`None`).
pub(crate) fn at_expiry(remaining: Duration, rank: u64) -> Option<Duration> {
    let rank = u32::try_from(rank).ok().filter(|&rank| rank <= 3)?;
    Some(remaining + Duration::from_millis(2) + Duration::from_millis(50) * rank)
}
