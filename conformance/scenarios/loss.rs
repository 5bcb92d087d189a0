//! Lost leases: when the holder is notified, and with which reason.

use fencelock_conformance::backend::{Backend, UNUSED_TOKEN};
use fencelock_conformance::lease::Lease;
use fencelock_conformance::line::{DriverError, Fields};
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;

use crate::time::{
    EXPIRING_TTL, RENEWED_TTL, assert_needs_no_heartbeat, elapsed_between, forced_ttl, millis,
    renewed_ttl,
};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("an_unrenewed_lease_expires", an_unrenewed_lease_expires).quick(),
    // Waiters on ZooKeeper watch a node. Kubernetes counts in whole seconds, so its rounds would come
    // close to the hang limit.
    Scenario::pair("a_waiter_polls_at_the_expiry", a_waiter_polls_at_the_expiry)
        .not_on(Backend::ZooKeeper)
        .not_on(Backend::Kubernetes),
    Scenario::pair("a_lease_is_lost_at_max_hold", a_lease_is_lost_at_max_hold),
    Scenario::solo("a_deleted_key_loses_the_lease", a_deleted_key_loses_the_lease),
    Scenario::solo("a_flush_loses_the_lease_at_once", a_flush_loses_the_lease_at_once)
        .on(Backend::Redis),
    Scenario::solo("a_lost_lease_is_released", a_lost_lease_is_released).on(Backend::Redis),
    Scenario::pair("a_forced_release", a_forced_release).quick(),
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
        "a_lease_outlasts_a_restart_that_loses_it",
        a_lease_outlasts_a_restart_that_loses_it,
    )
    .on(Backend::Redis),
    Scenario::pair("a_lease_outlasts_its_eviction", a_lease_outlasts_its_eviction)
        .on(Backend::Redis),
    Scenario::solo(
        "a_server_that_evicts_any_key_is_refused",
        a_server_that_evicts_any_key_is_refused,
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

/// The lease's first renewal would come only after the hang limit.
fn a_flush_loses_the_lease_at_once(stage: &Stage) {
    // This URL allows RESP3, which the report of a flush needs.
    let lease = stage.party_at(0, &stage.server.url()).acquire("x").lease();
    stage.redis::<()>(&["FLUSHDB"]);
    assert_eq!(lease.lost().reason, "refused");
}

fn an_unrenewed_lease_expires(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(EXPIRING_TTL).unrenewed().lease();
    let next = waiter.acquire("x").lease();
    assert!(next.fence > lease.fence);
    assert_lost(&lease, "expired");
    // The late release has not affected the new holder.
    assert!(next.is_held());
    assert!(holder.acquire("x").attempt().is_none());
    next.release().unwrap();
    stage.await_free("x");
}

fn a_waiter_polls_at_the_expiry(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    assert_needs_no_heartbeat(|_| {
        holder.acquire("x").ttl(EXPIRING_TTL / 2).unrenewed().lease();
        waiter.acquire("x").lease().release().unwrap();
    });
}

fn a_lease_is_lost_at_max_hold(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").max_hold(1_000).lease();
    let next = waiter.acquire("x").lease();
    assert_lost(&lease, "max_hold");
    next.release().unwrap();
    stage.await_free("x");
}

fn a_deleted_key_loses_the_lease(stage: &Stage) {
    let lease = stage.party(0).acquire("x").ttl(renewed_ttl(stage)).lease();
    stage.delete("x");
    lease.lost();
    assert_lost(&lease, "refused");
    stage.assert_nothing_left("x");
}

/// A server can have a lease that its holder has lost, as when it runs a renewal after a stall.
fn a_lost_lease_is_released(stage: &Stage) {
    let lease = stage.party(0).acquire("x").lease();
    let token: String = stage.redis(&["GET", "x"]);
    stage.delete("x");
    assert_eq!(lease.renew().unwrap_err().kind, "lost");
    stage.redis::<()>(&["SET", "x", &token, "PX", "300000"]);
    assert_lost(&lease, "refused");
    stage.await_free("x");
}

fn a_forced_release(stage: &Stage) {
    let (holder, other) = (stage.party(0), stage.party(1));
    let ttl = forced_ttl(stage);
    let lease = holder.acquire("x").ttl(ttl).lease();
    let waiting = other.acquire("x").ttl(ttl).start();
    stage.await_queue("x", 1);
    // The waiter may get the lock before the holder learns of the loss.
    stage.history.allow_overlap("x");
    assert_eq!(other.force_release("x"), Ok(true));
    lease.lost();
    let next = waiting.lease();
    assert!(next.fence > lease.fence);
    assert_lost(&lease, "refused");
    assert!(next.is_held());

    // Force-release the client's own lease, and then one of an unknown holder.
    assert_eq!(other.force_release("x"), Ok(true));
    assert_eq!(next.lost().reason, "refused");
    stage.plant_holder("x", UNUSED_TOKEN);
    assert_eq!(other.force_release("x"), Ok(true));

    assert_eq!(other.force_release("x"), Ok(false), "the lock should have no holder");
    assert_eq!(other.force_release("").unwrap_err().kind, "invalid_argument");
    stage.assert_nothing_left("x");
}

fn a_key_taken_by_another_loses_the_lease(stage: &Stage) {
    let lease = stage.party(0).acquire("x").ttl(renewed_ttl(stage)).lease();
    stage.plant_holder("x", UNUSED_TOKEN);
    assert_eq!(lease.lost().reason, "refused");
    assert_lost(&lease, "refused");
    assert_eq!(stage.holder_token("x").as_deref(), Some(UNUSED_TOKEN));
    assert!(stage.remaining_ms("x") > 30_000, "the other holder's TTL should be unchanged");
}

fn holder_stopped_past_its_ttl(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(EXPIRING_TTL).lease();
    stage.freeze(&holder);
    let next = waiter.acquire("x").lease();
    assert!(next.fence > lease.fence);

    // Queue the check, so that it is the first thing the holder does when it resumes.
    let held = lease.start_check();
    holder.driver().resume();
    assert_eq!(kind_and_reason(held.outcome()), ("lost".to_owned(), Some("expired".to_owned())));
    assert_lost(&lease, "expired");
    assert!(next.is_held());
    next.release().unwrap();
    stage.await_free("x");
}

fn a_server_paused_too_long_loses_the_lease(stage: &Stage) {
    let party = stage.party(0);
    let lease = party.acquire("x").ttl(EXPIRING_TTL).lease();
    stage.server.pause();
    // The server can't respond, so the client must detect the loss by its own clock.
    let loss = lease.lost();
    assert_eq!(loss.reason, "expired");
    assert!(!lease.is_held());
    stage.server.resume();
    assert_lost(&lease, "expired");
    let next = party.acquire("x").lease();
    assert!(next.fence > lease.fence);
    next.release().unwrap();
}

fn a_lease_survives_a_short_server_pause(stage: &Stage) {
    let lease = stage.party(0).acquire("x").ttl(RENEWED_TTL).lease();
    stage.server.pause();
    // A renewal falls into the pause.
    std::thread::sleep(
        millis(RENEWED_TTL * 2 / 5).saturating_sub(elapsed_between(lease.at, boot_nanos())),
    );
    stage.server.resume();
    lease.await_renewal();
    lease.release().unwrap();
    stage.assert_nothing_left("x");
}

/// The holder restores its lease in the recovery pause, and the waiter goes on waiting.
fn a_lease_outlasts_a_restart_that_loses_it(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    stage.redis::<()>(&["SAVE"]);
    let lease = a.acquire("x").lease();
    let waiting = b.acquire("x").start();
    stage.await_queue("x", 1);
    // After this round trip, the waiter has read the reply that queued it. An acquire that never
    // got a reply may fail during the outage.
    b.inspect("x");
    stage.server.restart();
    stage.await_queue("x", 1);
    lease.renew().unwrap();
    assert!(!waiting.is_finished());
    lease.release().unwrap();
    let next = waiting.lease();
    assert!(next.fence > lease.fence);
    next.release().unwrap();
    stage.await_free("x");
}

fn a_lease_outlasts_its_eviction(stage: &Stage) {
    stage.redis::<()>(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    stage.redis::<()>(&["CONFIG", "SET", "maxmemory", "1gb"]);
    let (a, b) = (stage.party(0), stage.party(1));
    let lease = a.acquire("x").lease();
    stage.redis::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    eventually("the lock is evicted", || (!stage.redis::<bool>(&["EXISTS", "x"])).then_some(()));
    stage.redis::<()>(&["CONFIG", "SET", "maxmemory", "1gb"]);
    assert!(b.acquire("x").attempt().is_none());
    lease.release().unwrap();
    if stage.language(0) == "last-release" {
        // That release leaves the note of a rebuilt lock to its expiry, or to the next holder.
        b.acquire("x").lease().release().unwrap();
    }
    stage.assert_nothing_left("x");
}

fn a_server_that_evicts_any_key_is_refused(stage: &Stage) {
    stage.redis::<()>(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    stage.redis::<()>(&["CONFIG", "SET", "maxmemory", "1gb"]);
    assert_eq!(crate::bad_input::connect_error(stage, stage.url()).kind, "unsupported");
    let lazy = Fields::default().with("url", stage.url()).with("lazy", 1);
    let party = stage.connect(stage.driver(0), &lazy).unwrap();
    assert_eq!(party.acquire("x").expect_error().kind, "unsupported");
    let separator = if stage.url().contains('?') { '&' } else { '?' };
    let url = format!("{}{separator}danger_accept_unsafe_server=true", stage.url());
    stage.party_at(0, &url).acquire("x").lease().release().unwrap();
}
