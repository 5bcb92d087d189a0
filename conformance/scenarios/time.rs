//! The TTLs and waits with which a scenario gives the same verdict on a busy machine.

use std::thread;
use std::time::{Duration, Instant};

use fencelock_conformance::backend::Backend;
use fencelock_conformance::party::MINUTES;
use fencelock_conformance::postgres::PostgresFixture;
use fencelock_conformance::stage::Stage;
use fencelock_testserver::report::HANG_LIMIT;

/// The TTL in ms of a lease that may expire at any point of its scenario.
pub(crate) const EXPIRING_TTL: u64 = 1_000;

/// The TTL in ms of a lease that depends on real renewals. Each of them may be 4 s late.
pub(crate) const RENEWED_TTL: u64 = 6_000;

/// How often [`assert_needs_no_heartbeat`] runs its round.
pub(crate) const ROUNDS: usize = 10;

/// [`RENEWED_TTL`] for any backend. A lease on `ZooKeeper` lasts for half its TTL.
pub(crate) fn renewed_ttl(stage: &Stage) -> u64 {
    if stage.backend == Backend::ZooKeeper { 2 * RENEWED_TTL } else { RENEWED_TTL }
}

/// The TTL of a lease whose holder must learn of a forced release. A pooler passes no
/// notifications, so there a renewal finds the loss.
pub(crate) fn forced_ttl(stage: &Stage) -> u64 {
    let is_pooled = stage.postgres().is_some_and(PostgresFixture::is_pooled);
    if is_pooled { RENEWED_TTL } else { MINUTES }
}

pub(crate) const fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Returns the time between two readings of the boot clock, which are in ns.
pub(crate) fn elapsed_between(earlier: u64, later: u64) -> Duration {
    Duration::from_nanos(later.saturating_sub(earlier))
}

/// Asserts now and then that a condition holds, for the last time after `ms` have passed.
#[track_caller]
pub(crate) fn assert_throughout(ms: u64, mut holds: impl FnMut() -> bool) {
    const CHECKS: u32 = 10;
    for check in 1..=CHECKS {
        thread::sleep(millis(ms) / CHECKS);
        assert!(holds(), "the condition failed at check {check} of {CHECKS}");
    }
}

/// Runs [`ROUNDS`] rounds under one hang limit. A waiter that misses an event still finds its grant
/// at its next heartbeat, after 9 s or more. One such round would pass, but not all together.
#[track_caller]
pub(crate) fn assert_needs_no_heartbeat(mut round: impl FnMut(usize)) {
    let begun = Instant::now();
    for number in 0..ROUNDS {
        round(number);
        assert!(begun.elapsed() < HANG_LIMIT, "waiters get the lock only at their heartbeats");
    }
}
