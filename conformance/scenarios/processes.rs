//! Processes that are killed, suspended or forked, or that exit.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::party::MINUTES;
use fencelock_conformance::postgres::PostgresFixture;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};

use crate::time::{RENEWED_TTL, renewed_ttl};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("killed_holder", killed_holder),
    Scenario::pair("a_killed_waiter_is_skipped", a_killed_waiter_is_skipped),
    Scenario::pair(
        "a_suspended_waiter_does_not_use_an_expired_grant",
        a_suspended_waiter_does_not_use_an_expired_grant,
    ),
    Scenario::pair("a_forked_child_has_no_lease", a_forked_child_has_no_lease)
        .quick()
        .needs("fork"),
    Scenario::pair("exit_of_a_holder", exit_of_a_holder).quick(),
    Scenario::solo("exit_right_after_a_drop", exit_right_after_a_drop).needs("drop"),
    Scenario::pair("exit_of_a_waiter", exit_of_a_waiter).quick(),
];

fn killed_holder(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(renewed_ttl(stage)).lease();
    let waiting = waiter.acquire("x").start();
    stage.await_queue("x", 1);
    holder.kill();
    let next = waiting.lease();
    assert!(next.fence > lease.fence);
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_killed_waiter_is_skipped(stage: &Stage) {
    let (holder, killed, next) = (stage.party(0), stage.party(1), stage.party(0));
    let lease = holder.acquire("x").lease();
    // ZooKeeper detects a dead waiter by session expiry, and a pooled PostgreSQL by missed
    // heartbeats.
    let is_pooled = stage.postgres().is_some_and(PostgresFixture::is_pooled);
    let ttl = if stage.backend == Backend::ZooKeeper || is_pooled { RENEWED_TTL } else { MINUTES };
    killed.acquire("x").ttl(ttl).start();
    stage.await_queue("x", 1);
    let waiting = next.acquire("x").start();
    stage.await_queue("x", 2);
    let listeners =
        stage.postgres().filter(|_| !is_pooled).map(|postgres| (postgres, postgres.listeners()));
    killed.kill();
    if let Some((postgres, before)) = listeners {
        // Each session has its own server process, which may notice the closed connection late.
        eventually("the client's session has ended", || {
            (postgres.listeners() < before).then_some(())
        });
    }
    // Redis may process the release before an earlier disconnect. Once it has replied to this
    // query, it has seen the disconnect.
    stage.queue_len("x");
    lease.release().unwrap();
    let next = waiting.lease();
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

/// A suspended waiter looks alive, so it is granted the lock. When it resumes, it must not use that
/// expired grant.
fn a_suspended_waiter_does_not_use_an_expired_grant(stage: &Stage) {
    let (holder, stopped, next) = (stage.party(0), stage.party(1), stage.party(0));
    let lease = holder.acquire("x").lease();
    let late = stopped.acquire("x").ttl(renewed_ttl(stage)).start();
    stage.await_queue("x", 1);
    let waiting = next.acquire("x").start();
    stage.await_queue("x", 2);
    stage.freeze(&stopped);
    lease.release().unwrap();
    let next = waiting.lease();
    stopped.driver().resume();
    assert!(next.is_held());
    stage.await_queue("x", 1);
    assert!(!late.is_finished());
    next.release().unwrap();
    let late = late.lease();
    assert!(late.fence > next.fence);
    late.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_forked_child_has_no_lease(stage: &Stage) {
    let (parent, other) = (stage.party(0), stage.party(1));
    let lease = parent.acquire("x").ttl(renewed_ttl(stage)).lease();
    let found = lease.fork(&parent.acquire("y"));
    let shown = ["held", "check", "release"].map(|key| found.get(key));
    assert_eq!(shown, ["0", "forked", "forked"].map(Some));
    assert!(found.number("fence").unwrap() > 0, "the child's client should reconnect");
    // The child has exited, and the parent's lease is unaffected.
    assert!(other.acquire("x").attempt().is_none());
    lease.await_renewal();
    assert!(other.acquire("x").attempt().is_none());
    lease.release().unwrap();
    parent.acquire("y").lease().release().unwrap();
    stage.assert_nothing_left("x");
    stage.assert_nothing_left("y");
}

/// The exit releases the lease, or leaves it to expire if the driver has other threads.
fn exit_of_a_holder(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    holder.acquire("x").ttl(renewed_ttl(stage)).lease();
    let waiting = waiter.acquire("x").start();
    stage.await_queue("x", 1);
    let status = holder.exit();
    assert!(status.success(), "{status}");
    let next = waiting.lease();
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

fn exit_right_after_a_drop(stage: &Stage) {
    for _ in 0..5 {
        let party = stage.party(0);
        let lease = party
            .acquire("x")
            .attempt()
            .expect("the previous process should have released the lock");
        lease.discard();
        party.exit();
        stage.await_free("x");
    }
}

fn exit_of_a_waiter(stage: &Stage) {
    let (waiter, holder) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").lease();
    waiter.acquire("x").start();
    stage.await_queue("x", 1);
    let status = waiter.exit();
    assert!(status.success(), "{status}");
    let waiting = holder.acquire("x").start();
    lease.release().unwrap();
    let next = waiting.lease();
    next.release().unwrap();
    stage.await_free("x");
}
