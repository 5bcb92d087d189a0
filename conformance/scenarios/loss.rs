//! Lost leases: when the holder is notified, and with which reason.

use fencelock_conformance::backend::{Backend, UNUSED_TOKEN};
use fencelock_conformance::lease::Lease;
use fencelock_conformance::line::DriverError;
use fencelock_conformance::postgres::PostgresFixture;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;
use fencelock_testserver::report::assert_within;

use crate::{SLACK, elapsed_between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("an_unrenewed_lease_expires", an_unrenewed_lease_expires),
    Scenario::pair("a_lease_is_lost_at_max_hold", a_lease_is_lost_at_max_hold),
    Scenario::solo("a_deleted_key_loses_the_lease", a_deleted_key_loses_the_lease),
    Scenario::pair("a_forced_release", a_forced_release),
    Scenario::solo(
        "a_key_taken_by_another_loses_the_lease",
        a_key_taken_by_another_loses_the_lease,
    ),
    Scenario::pair("holder_stopped_past_its_ttl", holder_stopped_past_its_ttl),
    Scenario::solo(
        "a_server_paused_too_long_loses_the_lease",
        a_server_paused_too_long_loses_the_lease,
    )
    .on(Backend::Redis),
    Scenario::solo("a_lease_survives_a_short_server_pause", a_lease_survives_a_short_server_pause)
        .on(Backend::Redis),
    Scenario::pair(
        "an_empty_restart_admits_the_waiter_and_loses_the_lease",
        an_empty_restart_admits_the_waiter_and_loses_the_lease,
    )
    .on(Backend::Redis),
];

fn kind_and_reason(result: Result<(), DriverError>) -> (String, Option<String>) {
    let error = result.unwrap_err();
    (error.kind.clone(), error.loss().map(ToOwned::to_owned))
}

/// Asserts that every operation on the lease reports it as lost, with this reason.
fn assert_lost(lease: &Lease, reason: &str) {
    let expected = ("lost".to_owned(), Some(reason.to_owned()));
    assert!(!lease.is_held());
    assert_eq!(kind_and_reason(lease.check()), expected);
    assert_eq!(kind_and_reason(lease.renew()), expected);
    assert_eq!(lease.lost().reason, reason);
    assert_eq!(kind_and_reason(lease.release()), expected);
}

fn an_unrenewed_lease_expires(stage: &Stage) {
    const TTL: u64 = 400;
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(TTL).unrenewed().lease();
    let waiting = waiter.acquire("x").start();
    stage.await_queue("x", 1);
    let next = waiting.lease();
    assert_within(elapsed_between(lease.at, next.at), millis(TTL) + SLACK);
    assert_within(elapsed_between(lease.at, lease.lost().at), millis(TTL) + SLACK);
    assert!(next.fence > lease.fence);
    assert_lost(&lease, "expired");
    // The late release has not affected the new holder.
    assert!(next.is_held());
    assert!(holder.acquire("x").attempt().is_none());
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_lease_is_lost_at_max_hold(stage: &Stage) {
    const TTL: u64 = 20_000;
    const MAX_HOLD: u64 = 3_000;
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(TTL).max_hold(MAX_HOLD).lease();
    let waiting = waiter.acquire("x").start();
    stage.await_queue("x", 1);
    let next = waiting.lease();
    let held = elapsed_between(lease.at, next.at);
    assert_within(held, millis(MAX_HOLD) + SLACK);
    assert_lost(&lease, "max_hold");
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_deleted_key_loses_the_lease(stage: &Stage) {
    const TTL: u64 = 3_000;
    let lease = stage.party(0).acquire("x").ttl(TTL).lease();
    let begun = boot_nanos();
    stage.delete("x");
    let loss = lease.lost();
    assert_within(elapsed_between(begun, loss.at), millis(TTL / 3) + SLACK);
    assert_lost(&lease, "refused");
    stage.assert_nothing_left("x");
}

fn a_forced_release(stage: &Stage) {
    let (holder, other) = (stage.party(0), stage.party(1));
    // The holder is notified long before its next renewal. A pooler and Kubernetes pass no
    // notifications, so there the renewal finds the loss.
    let is_pooled = stage.postgres().is_some_and(PostgresFixture::is_pooled);
    let ttl = if is_pooled || stage.backend == Backend::Kubernetes { 6_000 } else { 120_000 };
    let lease = holder.acquire("x").ttl(ttl).lease();
    let waiting = other.acquire("x").start();
    stage.await_queue("x", 1);
    // The waiter may get the lock before the holder learns of the loss.
    stage.history.allow_overlap("x");
    let begun = boot_nanos();
    assert_eq!(other.force_release("x"), Ok(true));
    let (loss, next) = (lease.lost(), waiting.lease());
    assert_within(elapsed_between(begun, loss.at), SLACK);
    assert_within(elapsed_between(begun, next.at), SLACK);
    assert!(next.fence > lease.fence);
    assert_lost(&lease, "refused");
    assert!(next.is_held());

    // Force-release the client's own lease, and then one of an unknown holder.
    assert_eq!(other.force_release("x"), Ok(true));
    assert_eq!(next.lost().reason, "refused");
    stage.plant_holder("x", UNUSED_TOKEN, 60_000);
    assert_eq!(other.force_release("x"), Ok(true));

    assert_eq!(other.force_release("x"), Ok(false), "the lock should have no holder");
    assert_eq!(other.force_release("").unwrap_err().kind, "invalid_argument");
    stage.assert_nothing_left("x");
}

fn a_key_taken_by_another_loses_the_lease(stage: &Stage) {
    let lease = stage.party(0).acquire("x").ttl(3_000).lease();
    stage.plant_holder("x", UNUSED_TOKEN, 60_000);
    assert_eq!(lease.lost().reason, "refused");
    assert_lost(&lease, "refused");
    assert_eq!(stage.holder_token("x").as_deref(), Some(UNUSED_TOKEN));
    assert!(stage.remaining_ms("x") > 30_000, "the other holder's TTL should be unchanged");
}

fn holder_stopped_past_its_ttl(stage: &Stage) {
    const TTL: u64 = 600;
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(TTL).lease();
    let waiting = waiter.acquire("x").start();
    stage.await_queue("x", 1);
    let begun = boot_nanos();
    holder.driver().stop();
    let next = waiting.lease();
    assert_within(elapsed_between(begun, next.at), millis(TTL) + SLACK);
    assert!(next.fence > lease.fence);

    // Queue the check, so that it is the first thing the holder does when it resumes.
    let held = lease.start_check();
    holder.driver().resume();
    assert_eq!(kind_and_reason(held.outcome()), ("lost".to_owned(), Some("expired".to_owned())));
    assert_lost(&lease, "expired");
    assert!(next.is_held());
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_server_paused_too_long_loses_the_lease(stage: &Stage) {
    const TTL: u64 = 600;
    let party = stage.party(0);
    let lease = party.acquire("x").ttl(TTL).lease();
    stage.server.pause();
    // The server can't respond, so the client must detect the loss by its own clock.
    let loss = lease.lost();
    assert_eq!(loss.reason, "expired");
    assert_within(elapsed_between(lease.at, loss.at), 2 * millis(TTL) + SLACK);
    assert!(!lease.is_held());
    stage.server.resume();
    assert_lost(&lease, "expired");
    let next = party.acquire("x").timeout(5_000).lease();
    assert!(next.fence > lease.fence);
    next.release().unwrap();
}

fn a_lease_survives_a_short_server_pause(stage: &Stage) {
    const TTL: u64 = 3_000;
    let lease = stage.party(0).acquire("x").ttl(TTL).lease();
    stage.server.pause();
    // A renewal falls into the pause.
    while elapsed_between(lease.at, boot_nanos()) < millis(TTL / 2) {
        assert!(lease.is_held());
    }
    stage.server.resume();
    eventually("the first grant has expired", || {
        assert!(lease.is_held());
        (elapsed_between(lease.at, boot_nanos()) > millis(TTL)).then_some(())
    });
    lease.release().unwrap();
    stage.assert_nothing_left("x");
}

fn an_empty_restart_admits_the_waiter_and_loses_the_lease(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let lease = a.acquire("x").ttl(3_000).lease();
    let waiting = b.acquire("x").start();
    stage.await_queue("x", 1);
    // After this round trip, the waiter has read the reply that queued it. An acquire that never
    // got a reply may fail during the outage.
    b.inspect("x");
    // The restarted server has forgotten the holder, which voids mutual exclusion.
    stage.history.allow_overlap("x");
    stage.server.restart();
    let next = waiting.lease();
    assert!(next.fence > lease.fence);
    let reason = lease.lost().reason;
    assert!(["refused", "expired"].contains(&reason.as_str()), "{reason}");
    assert_lost(&lease, &reason);
    assert!(next.is_held());
    next.release().unwrap();
    stage.assert_nothing_left("x");
}
