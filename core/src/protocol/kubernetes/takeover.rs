//! Decides when a claim may take a Lease. This is a pure function of the record and the times.
//!
//! No clock is ever compared with `renewTime`, which is from the holder's clock.

use std::time::Duration;

use super::record::Record;

/// How long after a lease's end by the server's stamps it counts as ended. The stamps are rounded
/// down, so the clocks of a cluster's API servers may differ by a second less than this.
const SKEW: Duration = Duration::from_secs(10);
/// How long a free lock is left to the waiters ahead, and how much longer for each of them.
const GRACE: Duration = Duration::from_secs(1);
const GRACE_STEP: Duration = Duration::from_millis(50);
/// How far two clients' bounds for the server's time can differ, as `Date` has whole seconds.
const DATE_RESOLUTION: Duration = Duration::from_secs(1);

/// The times by which a record is judged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    /// For how long this client has known the record's [`Spec`](super::record::Spec).
    pub(super) unchanged: Duration,
    /// A lower bound for the server's time since 1970.
    pub(super) server: Duration,
}

/// Returns how long the claim with `ahead` waiters before it has to wait, unless the record changes.
pub(super) fn wait(record: &Record, ahead: usize, times: Times) -> Duration {
    let ahead = u32::try_from(ahead).unwrap_or(u32::MAX);
    let grace = if ahead == 0 { Duration::ZERO } else { GRACE + GRACE_STEP * ahead };
    let duration = record.duration();
    // The holder allows for a slow clock of its own, and this for ours being 2 % fast.
    let by_own_clock = (duration + duration / 50 + grace).saturating_sub(times.unchanged);
    // Without the stamps, single attempts of new clients would never get a dead holder's lock.
    // Neighbours in the queue are a second apart here, so that a better bound passes nobody.
    let delay = duration + SKEW + grace + DATE_RESOLUTION * ahead.saturating_sub(1);
    let by_stamp = |stamp: Duration| (stamp + delay).saturating_sub(times.server);
    record.stamp.map_or(by_own_clock, |stamp| by_own_clock.min(by_stamp(stamp)))
}

/// Whether the record has a holder whose lease may still be valid.
pub(super) fn is_held(record: &Record, times: Times) -> bool {
    record.holder().is_some() && !wait(record, 0, times).is_zero()
}

/// Returns the `renewTime` that follows `last`. It is in a later whole second, as client-go compares
/// no fractions, and the server drops a write that changes nothing.
pub(super) fn next_renew_time(last: Duration, server: Duration) -> Duration {
    server.max(Duration::new(last.as_secs() + 1, server.subsec_nanos()))
}
