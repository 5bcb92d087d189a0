//! Locks that stay with a client for a while, and go from caller to caller there.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::kit::boot_nanos;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_testserver::report::assert_within;

use crate::{SLACK, between, millis};

/// Longer than what should happen at once.
const LINGER: u64 = 1_000;

/// `PostgreSQL` refuses `linger`, which `postgres.rs` tests.
pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("a_lingering_lock_goes_to_who_waits", goes_to_who_waits)
        .not_on(Backend::Postgres),
    Scenario::pair("a_busy_client_lets_others_in", a_busy_client_lets_others_in)
        .not_on(Backend::Postgres),
    Scenario::pair("a_client_with_a_line_lets_others_in", a_client_with_a_line_lets_others_in)
        .not_on(Backend::Postgres),
    Scenario::solo("callers_of_a_client_take_turns", callers_take_turns).not_on(Backend::Postgres),
    Scenario::pair("a_killed_client_with_a_lingering_lock", a_killed_client)
        .not_on(Backend::Postgres),
    Scenario::pair("a_stopped_client_with_a_lingering_lock", a_stopped_client)
        .not_on(Backend::Postgres),
    Scenario::pair("a_closed_client_with_a_lingering_lock", a_closed_client)
        .not_on(Backend::Postgres),
    Scenario::pair("a_lingering_lock_is_lost", a_lingering_lock_is_lost).not_on(Backend::Postgres),
    Scenario::solo("max_hold_of_a_lingering_lock", max_hold).not_on(Backend::Postgres),
    Scenario::solo("what_does_not_linger", what_does_not_linger),
];

fn goes_to_who_waits(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let first = a.acquire("x").linger(LINGER).lease();
    first.release().unwrap();
    let released = boot_nanos();
    let second = b.acquire("x").lease();
    let took = between(released, second.at);
    assert_within(took, millis(LINGER) + SLACK);
    assert!(second.fence > first.fence);
    second.release().unwrap();
    stage.nothing_left("x");
}

fn a_busy_client_lets_others_in(stage: &Stage) {
    // On a ZooKeeper each of them asks the servers.
    let sections = if stage.backend == Backend::ZooKeeper { 200 } else { 4_000 };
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
    stage.nothing_left("x");
}

/// One of its callers always waits, so that it has a use for the lock at every release.
fn a_client_with_a_line_lets_others_in(stage: &Stage) {
    let (busy, other) = (stage.party(0), stage.party(1));
    let acquire = || busy.acquire("x").linger(20);
    let mut lease = acquire().lease();
    let waiting = other.acquire("x").start();
    stage.await_queue("x", 1);
    let begun = boot_nanos();
    let last = loop {
        let next = acquire().start();
        lease.release().unwrap();
        eventually("the next holder", || (next.is_over() || waiting.is_over()).then_some(()));
        if waiting.is_over() {
            break next;
        }
        lease = next.lease();
        let waited = between(begun, boot_nanos());
        assert_within(waited, millis(20) + SLACK);
    };
    waiting.lease().release().unwrap();
    last.lease().release().unwrap();
    stage.await_free("x");
    stage.nothing_left("x");
}

fn callers_take_turns(stage: &Stage) {
    let party = stage.party(0);
    let acquire = || party.acquire("x").linger(LINGER);
    let mut lease = acquire().lease();
    for _ in 0..20 {
        let waiting = acquire().start();
        assert!(acquire().attempt().is_none(), "it is taken");
        assert!(lease.is_held() && !waiting.is_over());
        lease.release().unwrap();
        let next = waiting.lease();
        assert!(next.is_held() && next.fence > lease.fence);
        next.renew().unwrap();
        lease = next;
    }
    lease.release().unwrap();
    stage.await_free("x");
    stage.nothing_left("x");
}

/// The server knows nothing of its last fences: those that come are larger all the same.
fn a_killed_client(stage: &Stage) {
    const TTL: u64 = 600;
    let (killed, other) = (stage.party(0), stage.party(1));
    let acquire = || killed.acquire("x").ttl(TTL).linger(LINGER);
    let mut last = acquire().lease();
    for _ in 0..5 {
        let waiting = acquire().start();
        last.release().unwrap();
        last = waiting.lease();
    }
    killed.kill();
    let begun = boot_nanos();
    let next = other.acquire("x").lease();
    let took = between(begun, next.at);
    assert_within(took, millis(TTL) + SLACK);
    assert!(next.fence > last.fence);
    next.release().unwrap();
    stage.nothing_left("x");
}

/// Its time is over when it goes on: what it had is not handed to its next caller.
fn a_stopped_client(stage: &Stage) {
    let (stopped, other) = (stage.party(0), stage.party(1));
    let acquire = || stopped.acquire("x").ttl(600).linger(LINGER);
    acquire().lease().release().unwrap();
    stopped.driver().stop();
    let next = other.acquire("x").lease();
    let waiting = acquire().start();
    stopped.driver().resume();
    stage.await_queue("x", 1);
    assert!(next.is_held() && !waiting.is_over());
    next.release().unwrap();
    let last = waiting.lease();
    assert!(last.fence > next.fence);
    last.release().unwrap();
    stage.await_free("x");
    stage.nothing_left("x");
}

fn a_closed_client(stage: &Stage) {
    let (closed, other) = (stage.party(0), stage.party(1));
    closed.acquire("x").linger(LINGER).lease().release().unwrap();
    closed.close();
    let next = other.acquire("x").attempt().expect("the lock was given back");
    next.release().unwrap();
    stage.nothing_left("x");
}

fn a_lingering_lock_is_lost(stage: &Stage) {
    let (holder, other) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").linger(LINGER).lease();
    let waiting = holder.acquire("x").linger(LINGER).start();
    // The next one gets in before the holder knows.
    stage.history.forgive("x");
    assert_eq!(other.force_release("x"), Ok(true));
    assert_eq!(lease.lost().reason, "refused");
    let next = waiting.lease();
    assert!(!lease.is_held() && next.is_held() && next.fence > lease.fence);
    next.release().unwrap();
    stage.await_free("x");
    stage.nothing_left("x");
}

fn max_hold(stage: &Stage) {
    const MOST: u64 = 300;
    let party = stage.party(0);
    let lease = party.acquire("x").ttl(600).max_hold(MOST).linger(LINGER).lease();
    let next = party.acquire("x").ttl(600).linger(LINGER).lease();
    assert_eq!(lease.lost().reason, "max_hold");
    assert!(!lease.is_held() && next.is_held() && next.fence > lease.fence);
    next.release().unwrap();
    stage.await_free("x");
    stage.nothing_left("x");
}

fn what_does_not_linger(stage: &Stage) {
    let party = stage.party(0);
    for wish in [
        party.acquire("x").linger(0),
        party.acquire("x").linger(5_000),
        party.acquire("x").linger(20).shared(),
        party.acquire("x").linger(20).slots(2),
        party.acquire("x").linger(20).unrenewed(),
    ] {
        assert_eq!(wish.fault().kind, "invalid_argument");
    }
    stage.nothing_left("x");
}
