//! Computes how long a client has held a lock or waited for it. Fences and tickets are
//! max(last + 1, time in µs), so they double as timestamps.

use std::time::Duration;

/// How far a timestamp may be ahead of the clock, in µs. Clocks differ a little, and last + 1 may
/// exceed the time.
const MAX_MICROS_AHEAD: u64 = 2_000_000;
/// The smallest plausible timestamp in µs, in 2001. A smaller number is a counter.
const MIN_TIMESTAMP: u64 = 1_000_000_000_000_000;

/// Returns the time between two timestamps in µs since 1970; `None` if `since` is implausible.
pub(crate) fn elapsed(since: u64, now: u64) -> Option<Duration> {
    let is_past = (MIN_TIMESTAMP..=now.saturating_add(MAX_MICROS_AHEAD)).contains(&since);
    is_past.then(|| Duration::from_micros(now.saturating_sub(since)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plausible_timestamp_has_an_age() {
        let now = 1_800_000_000_000_000;
        assert_eq!(elapsed(now - 1500, now), Some(Duration::from_micros(1500)));
        assert_eq!(elapsed(now + 1, now), Some(Duration::ZERO), "last + 1 in the same µs");
        assert_eq!(elapsed(now + 60_000_000, now), None, "the clock was set back");
        assert_eq!(elapsed(7, now), None, "a count");
    }
}
