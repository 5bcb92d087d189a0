//! Scenarios for Sentinel and Cluster: replicas, failovers and slot migrations.

use fencelock::ErrorKind;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_testserver::{TestCluster, TestGroup};

use crate::bad_input::assert_error;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("min_replicas_waits_for_replicas", min_replicas_waits_for_replicas)
        .on(Backend::Sentinel),
    Scenario::pair("a_killed_primary", a_killed_primary).on(Backend::Sentinel),
    Scenario::solo(
        "an_unreplicated_lease_is_lost_in_a_failover",
        an_unreplicated_lease_is_lost_in_a_failover,
    )
    .on(Backend::Sentinel),
    Scenario::pair("locks_survive_a_killed_shard", locks_survive_a_killed_shard)
        .on(Backend::Cluster),
    Scenario::pair("a_slot_that_moves", a_slot_that_moves).on(Backend::Cluster),
];

fn min_replicas_waits_for_replicas(stage: &Stage) {
    let party = stage.party(0);
    let lease = party.acquire("x").min_replicas(2).lease();
    assert_eq!(lease.replicas, 2);
    lease.release().unwrap();
    eventually("both replicas respond before the timeout", || {
        let error = party.acquire("x").min_replicas(3).timeout(500).expect_error();
        assert_error(&error, ErrorKind::Unavailable);
        stage.await_free("x");
        error.message().contains("only 2 of 3 replicas").then_some(())
    });
}

/// Asserts that a holder and a waiter both carry on after `replace` moves the lock to another
/// server.
fn assert_survives(stage: &Stage, url: &str, replace: impl FnOnce()) {
    let (holder, next) = (stage.party_at(0, url), stage.party_at(1, url));
    let lease = holder.acquire("x").lease();
    let waiting = next.acquire("x").start();
    eventually("a waiter is in the queue", || {
        (holder.inspect("x").number("waiters") == Ok(1)).then_some(())
    });
    replace();
    eventually("the lease is renewed", || match lease.renew() {
        Err(error) if error.kind == ErrorKind::Unavailable.name() => None,
        renewed => {
            renewed.unwrap();
            Some(())
        }
    });
    lease.release().unwrap();
    let next = waiting.lease();
    assert!(next.fence > lease.fence);
    next.release().unwrap();
}

fn a_killed_primary(stage: &Stage) {
    let group = TestGroup::start(1);
    group.ignore_silence();
    assert_survives(stage, &group.url(), || {
        group.await_replicas();
        group.primary().kill();
        group.notice_silence();
    });
}

fn locks_survive_a_killed_shard(stage: &Stage) {
    let cluster = TestCluster::start(3, 1);
    cluster.ignore_silence();
    assert_survives(stage, &cluster.url(), || {
        cluster.await_replicas();
        cluster.owner_of(cluster.slot_of("x")).kill();
        cluster.notice_silence();
    });
}

fn a_slot_that_moves(stage: &Stage) {
    let cluster = TestCluster::start(2, 0);
    let slot = cluster.slot_of("x");
    assert_survives(stage, &cluster.url(), || cluster.move_slot(slot, cluster.another_than(slot)));
}

fn an_unreplicated_lease_is_lost_in_a_failover(stage: &Stage) {
    let group = TestGroup::start(1);
    group.ignore_silence();
    // With a pause, the client would restore its lease.
    let party = stage.party_at(0, &format!("{}?recovery_pause=0", group.url()));
    party.acquire("x").lease().release().unwrap();
    group.await_replicas();
    group.cut_replicas_off();
    let lease = party.acquire("x").lease();
    group.primary().kill();
    group.resume_replicas();
    group.notice_silence();
    assert_eq!(lease.lost().reason, "failed_over");
    assert!(party.acquire("x").lease().fence > lease.fence);
}
