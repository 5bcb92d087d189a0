//! Lingering: a client keeps a released lock for a while, and hands it between its own callers.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::party::MINUTES;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};

use crate::scaled;
use crate::time::{assert_needs_no_heartbeat, renewed_ttl};

/// The linger time, in ms. It is the longest that a lock accepts.
const LINGER: u64 = 1_000;

/// `PostgreSQL` refuses `linger`, which `postgres.rs` tests.
pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("several_locks_share_one_that_lingers", several_locks_share_one_that_lingers)
        .on(Backend::Redis)
        .also_in_memory(),
    Scenario::pair(
        "a_lingering_lock_goes_to_a_remote_waiter",
        a_lingering_lock_goes_to_a_remote_waiter,
    )
    .also_in_memory()
    .not_on(Backend::Postgres),
    Scenario::pair("a_busy_client_does_not_starve_others", a_busy_client_does_not_starve_others)
        .not_on(Backend::Postgres),
    Scenario::pair(
        "local_waiters_do_not_starve_other_clients",
        local_waiters_do_not_starve_other_clients,
    )
    .not_on(Backend::Postgres),
    Scenario::solo("callers_of_a_client_take_turns", callers_of_a_client_take_turns)
        .also_in_memory()
        .not_on(Backend::Postgres),
    Scenario::pair(
        "a_killed_clients_lingering_lock_expires",
        a_killed_clients_lingering_lock_expires,
    )
    .not_on(Backend::Postgres),
    Scenario::pair(
        "an_expired_lingering_lock_is_not_handed_over",
        an_expired_lingering_lock_is_not_handed_over,
    )
    .not_on(Backend::Postgres),
    Scenario::pair("close_releases_a_lingering_lock", close_releases_a_lingering_lock)
        .also_in_memory()
        .not_on(Backend::Postgres),
    Scenario::pair("a_lingering_lock_is_lost", a_lingering_lock_is_lost).not_on(Backend::Postgres),
    Scenario::solo("max_hold_applies_to_a_lingering_lock", max_hold_applies_to_a_lingering_lock)
        .also_in_memory()
        .not_on(Backend::Postgres),
    Scenario::solo("invalid_linger_options_are_rejected", invalid_linger_options_are_rejected)
        .also_in_memory(),
];

fn a_lingering_lock_goes_to_a_remote_waiter(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let first = a.acquire("x").linger(LINGER).lease();
    first.release().unwrap();
    let second = b.acquire("x").lease();
    assert!(second.fence > first.fence);
    second.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_busy_client_does_not_starve_others(stage: &Stage) {
    // On ZooKeeper, every section needs a round trip to the servers.
    let sections =
        if stage.backend == Backend::ZooKeeper { scaled(30, 200) } else { scaled(200, 4_000) };
    let (busy, other) = (stage.party(0), stage.party(1));
    let sections = busy.acquire("x").linger(20).sections(sections);
    let mut last = 0;
    for _ in 0..5 {
        let lease = other.acquire("x").lease();
        assert!(lease.fence > last);
        last = lease.fence;
        lease.release().unwrap();
    }
    sections.finish();
    stage.await_free("x");
}

/// The busy client always has a local waiter, so it could keep the lock at every release.
fn local_waiters_do_not_starve_other_clients(stage: &Stage) {
    let (busy, other) = (stage.party(0), stage.party(1));
    let acquire = || busy.acquire("x").linger(20);
    assert_needs_no_heartbeat(|_| {
        let mut lease = acquire().lease();
        let waiting = other.acquire("x").start();
        stage.await_queue("x", 1);
        let last = eventually("the other client has the lock", || {
            let next = acquire().start();
            lease.release().unwrap();
            eventually("the next holder", || {
                (next.is_finished() || waiting.is_finished()).then_some(())
            });
            if waiting.is_finished() {
                return Some(next);
            }
            lease = next.lease();
            None
        });
        waiting.lease().release().unwrap();
        last.lease().release().unwrap();
    });
    stage.await_free("x");
}

fn callers_of_a_client_take_turns(stage: &Stage) {
    let party = stage.party(0);
    let acquire = || party.acquire("x").linger(LINGER);
    let mut lease = acquire().lease();
    for _ in 0..20 {
        let waiting = acquire().start();
        assert!(acquire().attempt().is_none(), "the lock should be held");
        assert!(lease.is_held() && !waiting.is_finished());
        lease.release().unwrap();
        let next = waiting.lease();
        assert!(next.is_held() && next.fence > lease.fence);
        next.renew().unwrap();
        lease = next;
    }
    lease.release().unwrap();
    stage.await_free("x");
}

/// The server never saw the fencing tokens of the local handovers, yet later tokens are greater.
fn a_killed_clients_lingering_lock_expires(stage: &Stage) {
    let (killed, other) = (stage.party(0), stage.party(1));
    let acquire = || killed.acquire("x").ttl(renewed_ttl(stage)).linger(LINGER);
    let mut last = acquire().lease();
    for _ in 0..5 {
        let waiting = acquire().start();
        last.release().unwrap();
        last = waiting.lease();
    }
    killed.kill();
    let next = other.acquire("x").lease();
    assert!(next.fence > last.fence);
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

/// The lease expires while the client is suspended, so its next caller must not inherit the lock.
fn an_expired_lingering_lock_is_not_handed_over(stage: &Stage) {
    let (stopped, other) = (stage.party(0), stage.party(1));
    let acquire = || stopped.acquire("x").ttl(renewed_ttl(stage)).linger(LINGER);
    acquire().lease().release().unwrap();
    stage.freeze(&stopped);
    let next = other.acquire("x").lease();
    let waiting = acquire().start();
    stopped.driver().resume();
    stage.await_queue("x", 1);
    assert!(next.is_held() && !waiting.is_finished());
    next.release().unwrap();
    let last = waiting.lease();
    assert!(last.fence > next.fence);
    last.release().unwrap();
    stage.await_free("x");
}

fn close_releases_a_lingering_lock(stage: &Stage) {
    let (closed, other) = (stage.party(0), stage.party(1));
    closed.acquire("x").linger(LINGER).lease().release().unwrap();
    closed.close();
    if stage.backend != Backend::Memory {
        // Otherwise the end of the linger time could release the lock.
        closed.kill();
    }
    let next = other.acquire("x").lease();
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_lingering_lock_is_lost(stage: &Stage) {
    let (holder, other) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").linger(LINGER).lease();
    let waiting = holder.acquire("x").linger(LINGER).start();
    // The next caller may get the lock before the holder learns of the loss.
    stage.history.allow_overlap("x");
    assert_eq!(other.force_release("x"), Ok(true));
    assert_eq!(lease.lost().reason, "refused");
    let next = waiting.lease();
    assert!(!lease.is_held() && next.is_held() && next.fence > lease.fence);
    next.release().unwrap();
    stage.await_free("x");
}

fn max_hold_applies_to_a_lingering_lock(stage: &Stage) {
    const MAX_HOLD: u64 = 1_000;
    let party = stage.party(0);
    let lease = party.acquire("x").max_hold(MAX_HOLD).linger(LINGER).lease();
    let next = party.acquire("x").linger(LINGER).lease();
    assert_eq!(lease.lost().reason, "max_hold");
    assert!(!lease.is_held() && next.is_held() && next.fence > lease.fence);
    next.release().unwrap();
    stage.await_free("x");
}

fn invalid_linger_options_are_rejected(stage: &Stage) {
    let party = stage.party(0);
    for acquire in [
        party.acquire("x").linger(0),
        party.acquire("x").linger(5_000),
        party.acquire("x").linger(20).shared(),
        party.acquire("x").linger(20).slots(2),
        party.acquire("x").linger(20).unrenewed(),
    ] {
        assert_eq!(acquire.expect_error().kind, "invalid_argument");
    }
    stage.assert_nothing_left("x");
}

fn several_locks_share_one_that_lingers(stage: &Stage) {
    let party = stage.party(0);
    // Only callers with the same TTL share a lock, and drivers take the second one with the default.
    for (lingering, ttl) in [("x", MINUTES), ("y", 10_000)] {
        party.acquire(lingering).ttl(ttl).linger(LINGER).lease().release().unwrap();
        // A caller that queued at the server would wait for the end of `linger`.
        let both = party.acquire("x").linger(LINGER).timeout(0).together_with("y").unwrap();
        assert!(both[0].is_held() && both[1].is_held());
        for lease in both {
            lease.release().unwrap();
        }
    }
    party.close();
    stage.await_free("x");
    stage.await_free("y");
}
