//! The times that `docs/reference/guarantees.md` promises.

use std::time::Duration;

use crate::ms;

/// The bound for "at once", without a fault. It allows for opening a connection, and for the
/// 200 ms after which a lazy client listens.
pub(crate) const PROMPT: Duration = ms(500);
/// The longest `linger` in the workload.
pub(super) const MAX_LINGER: Duration = ms(1_000);

/// How long a waiter's place lasts without a heartbeat.
pub(super) fn window(ttl: Duration) -> Duration {
    ttl.clamp(ms(3_000), ms(30_000))
}

/// The longest time between two polls of a waiter, by a clock that is 1 % slow.
pub(crate) fn heartbeat(ttl: Duration) -> Duration {
    window(ttl) / 3 * 101 / 100
}
