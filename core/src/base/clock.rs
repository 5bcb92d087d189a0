//! The clock that lease deadlines are measured on. Unlike `std::time::Instant` on Linux and macOS,
//! it keeps counting during system suspend, so a lease that expired meanwhile is seen as expired.

#[cfg(not(target_family = "wasm"))]
mod system;

use std::ops::{Add, Sub};
use std::time::Duration;

#[cfg(test)]
pub(crate) use self::system::testing;
#[cfg(not(target_family = "wasm"))]
pub(crate) use self::system::unix_time;

/// A moment on the boot clock, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
// Unit tests count the comparisons (`test_cost.rs`).
#[cfg_attr(not(test), derive(PartialOrd, Ord))]
pub struct Moment(u64);

impl Moment {
    /// A moment that never comes, used when there is no deadline.
    pub const NEVER: Self = Self(u64::MAX);

    /// A moment before all others, used for a deadline that has passed.
    pub(crate) const PAST: Self = Self(0);

    /// The moment this many ns after the machine started.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// The time from the machine's start to this moment, in ns.
    pub const fn nanos(self) -> u64 {
        self.0
    }

    /// The time from `earlier` to this moment, zero if it is not later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(nanos))
    }
}

impl Sub<Duration> for Moment {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_sub(nanos))
    }
}

/// The client-side deadline of a lease that the server granted or renewed for `ttl`, in response to
/// a request sent at `sent`. To allow for clock drift, it is 1 % of the TTL plus 2 ms before the
/// server's expiry (protocol, "The client's part", 1).
pub fn valid_until(sent: Moment, ttl: Duration) -> Moment {
    let drift = ttl / 100 + Duration::from_millis(2);
    sent + ttl.saturating_sub(drift)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_ends_before_the_servers_copy_does() {
        let sent = Moment::from_nanos(1_000_000_000);
        let until = valid_until(sent, Duration::from_secs(10));
        assert_eq!(until.since(sent), Duration::from_millis(10_000 - 100 - 2));
    }

    #[test]
    fn moments_do_not_wrap() {
        assert_eq!(Moment::NEVER + Duration::from_secs(1), Moment::NEVER);
        assert_eq!(Moment::from_nanos(5).since(Moment::NEVER), Duration::ZERO);
    }
}
