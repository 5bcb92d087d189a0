//! A lease from its grant to its release.

use std::time::Duration;

use fencelock_conformance::backend::Backend;
use fencelock_conformance::line::Fields;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;
use fencelock_testserver::report::assert_within;

use crate::{SLACK, elapsed_between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("a_lease_is_renewed", a_lease_is_renewed).also_in_memory(),
    Scenario::solo("a_lease_can_be_renewed_manually", a_lease_can_be_renewed_manually),
    Scenario::pair("a_second_release_fails_with_not_held", a_second_release_fails_with_not_held)
        .also_in_memory()
        .needs("release_twice"),
    Scenario::solo("a_released_lease_is_not_held", a_released_lease_is_not_held)
        .also_in_memory()
        .needs("release_twice"),
    Scenario::pair("dropping_a_lease_releases_it", dropping_a_lease_releases_it)
        .also_in_memory()
        .needs("drop"),
    Scenario::solo("a_dropped_lock_is_free_at_once", a_dropped_lock_is_free_at_once)
        .also_in_memory()
        .needs("drop"),
    Scenario::pair("a_discarded_lease_lapses", a_discarded_lease_lapses)
        .also_in_memory()
        .needs("discard"),
    Scenario::pair("a_blocked_program_keeps_its_lease", a_blocked_program_keeps_its_lease)
        .needs("block"),
    Scenario::pair("inspect_shows_holder_and_waiters", inspect_shows_holder_and_waiters)
        .also_in_memory(),
    Scenario::pair("close_releases_what_is_held", close_releases_what_is_held).also_in_memory(),
];

fn a_lease_is_renewed(stage: &Stage) {
    const TTL: u64 = 3_000;
    let (holder, contender) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(TTL).lease();
    while elapsed_between(lease.at, boot_nanos()) < 2 * millis(TTL) {
        assert!(lease.is_held());
        assert!(contender.acquire("x").attempt().is_none());
    }
    assert_eq!(lease.loss_within(Duration::ZERO), None);
    lease.check().unwrap();
    lease.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_lease_can_be_renewed_manually(stage: &Stage) {
    let holder = stage.party(0);
    let lease = holder.acquire("x").ttl(60_000).unrenewed().lease();
    stage.expire_in("x", 30_000);
    lease.renew().unwrap();
    assert!(stage.remaining_ms("x") > 50_000);
    stage.delete("x");
    let error = lease.renew().unwrap_err();
    assert_eq!((error.kind.as_str(), error.loss()), ("lost", Some("refused")));
    assert_eq!(stage.holder_token("x"), None, "the lock should not be recreated");
    assert!(!lease.is_held());
}

fn a_second_release_fails_with_not_held(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let first = a.acquire("x").lease();
    first.release().unwrap();
    let second = b.acquire("x").lease();
    assert_eq!(first.release().unwrap_err().kind, "not_held");
    assert!(second.is_held());
    assert!(a.acquire("x").attempt().is_none(), "the new holder's lock should be untouched");
    second.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_released_lease_is_not_held(stage: &Stage) {
    let lease = stage.party(0).acquire("x").lease();
    lease.check().unwrap();
    lease.release().unwrap();
    assert!(!lease.is_held());
    assert_eq!(lease.check().unwrap_err().kind, "not_held");
    assert_eq!(lease.renew().unwrap_err().kind, "not_held");
    assert_eq!(
        lease.loss_within(Duration::ZERO),
        None,
        "a release should not be reported as a loss"
    );
}

fn dropping_a_lease_releases_it(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let lease = a.acquire("x").ttl(60_000).lease();
    lease.discard();
    b.acquire("x").timeout(10_000).lease().release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_dropped_lock_is_free_at_once(stage: &Stage) {
    let party = stage.party(0);
    for round in 0..50 {
        let lease = party.acquire("x").ttl(60_000).attempt();
        lease.unwrap_or_else(|| panic!("round {round}: busy")).discard();
    }
}

/// Garbage collection of a lease must stop its renewal, but must not release the lock.
fn a_discarded_lease_lapses(stage: &Stage) {
    const TTL: u64 = 600;
    let (a, b) = (stage.party(0), stage.party(1));
    let lease = a.acquire("x").ttl(TTL).unwatched().lease();
    let begun = boot_nanos();
    lease.discard();
    assert!(b.acquire("x").attempt().is_none());
    let next = b.acquire("x").lease();
    assert_within(elapsed_between(begun, next.at), millis(TTL) + SLACK);
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_blocked_program_keeps_its_lease(stage: &Stage) {
    // With WebAssembly, a worker thread must start and connect before it can renew. On a busy
    // machine that takes seconds, as `docs/node.md` says.
    let starts_thread = ["node-wasm", "bun", "deno"].contains(&stage.language(0));
    let duration: u64 = if starts_thread { 8_000 } else { 2_000 };
    // A lease on ZooKeeper lasts for half its TTL.
    let ttl = if stage.backend == Backend::ZooKeeper { duration * 2 } else { duration };
    let (a, b) = (stage.party(0), stage.party(1));
    let lease = a.acquire("x").ttl(ttl).lease();
    let blocked = a.driver().send("block", &Fields::default().with("ms", ttl + 2_000));
    while a.driver().response_within(blocked, Duration::from_millis(20)).is_none() {
        if b.acquire("x").attempt().is_some() {
            assert!(lease.check().is_err(), "[broken promise] two clients hold the lock");
            panic!("[timing] the lease was not renewed in time");
        }
    }
    lease.check().unwrap();
    assert_eq!(lease.loss_within(Duration::ZERO), None);
    lease.release().unwrap();
    stage.assert_nothing_left("x");
}

fn inspect_shows_holder_and_waiters(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let lease = a.acquire("x").label("host 7, é").lease();
    let waiting = b.acquire("x").start();
    stage.await_queue("x", 1);
    let seen = b.inspect("x");
    let shown = ["holders", "foreign", "fence", "waiters", "label"].map(|key| seen.get(key));
    let fence = lease.fence.to_string();
    assert_eq!(shown, ["1", "0", &fence, "1", "host 7, é"].map(Some));
    lease.release().unwrap();
    waiting.lease().release().unwrap();
    assert_eq!(a.inspect("x").get("holders"), Some("0"));
}

fn close_releases_what_is_held(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let lease = a.acquire("x").ttl(60_000).lease();
    let waiting = b.acquire("x").start();
    stage.await_queue("x", 1);
    a.close();
    assert_eq!(lease.lost().reason, "closed");
    let error = lease.check().unwrap_err();
    assert_eq!((error.kind.as_str(), error.loss()), ("lost", Some("closed")));
    waiting.lease().release().unwrap();
    eventually("the queue is gone", || (stage.queue_len("x") == 0).then_some(()));
    stage.assert_nothing_left("x");
}
