//! What befalls processes: killed, stopped, forked, ended.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::kit::boot_nanos;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::tables::Tables;
use fencelock_testserver::report::assert_within;

use crate::{SLACK, between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("killed_holder", killed_holder),
    Scenario::pair("killed_waiter", killed_waiter),
    Scenario::pair("stopped_waiter", stopped_waiter),
    Scenario::pair("a_forked_child_has_no_lease", a_forked_child_has_no_lease).needs("fork"),
    Scenario::pair("exit_of_a_holder", exit_of_a_holder),
    Scenario::solo("exit_right_after_a_drop", exit_right_after_a_drop).needs("drop"),
    Scenario::pair("exit_of_a_waiter", exit_of_a_waiter),
];

fn killed_holder(stage: &Stage) {
    const TTL: u64 = 600;
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(TTL).lease();
    let waiting = waiter.acquire("x").start();
    stage.await_queue("x", 1);
    let begun = boot_nanos();
    holder.kill();
    let next = waiting.lease();
    let took = between(begun, next.at);
    assert_within(took, millis(TTL) + SLACK);
    assert!(next.fence > lease.fence);
    next.release().unwrap();
    stage.nothing_left("x");
}

fn killed_waiter(stage: &Stage) {
    let (holder, killed, next) = (stage.party(0), stage.party(1), stage.party(0));
    let lease = holder.acquire("x").lease();
    // A ZooKeeper finds out by the end of the session, a PostgreSQL behind a pooler by the waiter's silence.
    let is_pooled = stage.tables().is_some_and(Tables::is_pooled);
    let ttl = if stage.backend == Backend::ZooKeeper || is_pooled { 1_000 } else { 60_000 };
    killed.acquire("x").ttl(ttl).start();
    stage.await_queue("x", 1);
    let waiting = next.acquire("x").start();
    stage.await_queue("x", 2);
    let listeners =
        stage.tables().filter(|_| !is_pooled).map(|tables| (tables, tables.listeners()));
    killed.kill();
    if let Some((tables, before)) = listeners {
        // Each session has a process of its own, which may see the end of its connection late.
        eventually("its session has ended", || (tables.listeners() < before).then_some(()));
    }
    if stage.backend == Backend::Redis {
        // The server may read the release before the end of a connection that ended first. Once it has
        // answered this, it has seen both.
        stage.redis::<String>(&["PING"]);
    }
    lease.release().unwrap();
    let next = waiting.lease();
    // Skipped at once, neither its lease nor its heartbeat is waited for.
    let took = between(lease.claimed_until(), next.at);
    assert_within(took, SLACK);
    next.release().unwrap();
    stage.nothing_left("x");
}

/// A waiter that is stopped is granted the lock, since nobody can know. It does not believe so
/// when it goes on.
fn stopped_waiter(stage: &Stage) {
    const TTL: u64 = 1_500;
    let (holder, stopped, next) = (stage.party(0), stage.party(1), stage.party(0));
    let lease = holder.acquire("x").lease();
    let late = stopped.acquire("x").ttl(TTL).start();
    stage.await_queue("x", 1);
    let waiting = next.acquire("x").start();
    stage.await_queue("x", 2);
    stopped.driver().stop();
    lease.release().unwrap();
    let next = waiting.lease();
    let took = between(lease.claimed_until(), next.at);
    assert_within(took, millis(TTL) + SLACK);
    stopped.driver().resume();
    assert!(next.is_held());
    stage.await_queue("x", 1);
    assert!(!late.is_over());
    next.release().unwrap();
    let late = late.lease();
    assert!(late.fence > next.fence);
    late.release().unwrap();
    stage.nothing_left("x");
}

fn a_forked_child_has_no_lease(stage: &Stage) {
    let (parent, other) = (stage.party(0), stage.party(1));
    let lease = parent.acquire("x").ttl(2_000).lease();
    let found = lease.fork(parent.acquire("y").timeout(5_000));
    let shown = ["held", "check", "release"].map(|key| found.get(key));
    assert_eq!(shown, ["0", "forked", "forked"].map(Some));
    assert!(found.number("fence").unwrap() > 0, "its client connects anew");
    // The child has come and gone; the parent has not noticed.
    let begun = boot_nanos();
    while between(begun, boot_nanos()) < millis(3_000) {
        assert!(lease.is_held());
        assert!(other.acquire("x").attempt().is_none());
    }
    lease.release().unwrap();
    parent.acquire("y").lease().release().unwrap();
    stage.nothing_left("x");
    stage.nothing_left("y");
}

fn exit_of_a_holder(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    holder.acquire("x").ttl(60_000).lease();
    let waiting = waiter.acquire("x").start();
    stage.await_queue("x", 1);
    let begun = boot_nanos();
    let status = holder.exit();
    assert!(status.success(), "{status}");
    let ended = between(begun, boot_nanos());
    assert_within(ended, 2 * SLACK);
    let next = waiting.lease();
    // The lock is released at exit, long before its TTL.
    assert_within(between(begun, next.at), 2 * SLACK);
    next.release().unwrap();
    stage.nothing_left("x");
}

fn exit_right_after_a_drop(stage: &Stage) {
    for _ in 0..5 {
        let party = stage.party(0);
        let lease = party.acquire("x").ttl(60_000).attempt().expect("the last one left nothing");
        lease.discard();
        party.exit();
        stage.nothing_left("x");
    }
}

fn exit_of_a_waiter(stage: &Stage) {
    let (waiter, holder) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").lease();
    waiter.acquire("x").ttl(60_000).start();
    stage.await_queue("x", 1);
    let status = waiter.exit();
    assert!(status.success(), "{status}");
    let waiting = holder.acquire("x").start();
    lease.release().unwrap();
    let next = waiting.lease();
    assert_within(between(lease.claimed_until(), next.at), SLACK);
    next.release().unwrap();
    stage.nothing_left("x");
}
