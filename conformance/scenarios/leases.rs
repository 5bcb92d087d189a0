//! A lease from its grant to its release.

use std::process::Command;
use std::time::Duration;

use fencelock_conformance::line::Fields;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;

use crate::time::{assert_throughout, renewed_ttl};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("a_lease_is_renewed", a_lease_is_renewed).also_in_memory(),
    Scenario::solo("a_lease_can_be_renewed_manually", a_lease_can_be_renewed_manually),
    Scenario::pair("a_second_release_fails_with_not_held", a_second_release_fails_with_not_held)
        .also_in_memory()
        .needs("release_twice"),
    Scenario::solo("a_released_lease_is_not_held", a_released_lease_is_not_held)
        .quick()
        .also_in_memory()
        .needs("release_twice"),
    Scenario::pair("dropping_a_lease_releases_it", dropping_a_lease_releases_it)
        .quick()
        .also_in_memory()
        .needs("drop"),
    Scenario::solo("a_dropped_lock_is_free_at_once", a_dropped_lock_is_free_at_once)
        .also_in_memory()
        .needs("drop"),
    Scenario::pair(
        "a_discarded_lease_lasts_until_its_client_closes",
        a_discarded_lease_lasts_until_its_client_closes,
    )
    .quick()
    .also_in_memory()
    .needs("discard"),
    Scenario::solo(
        "a_wait_ends_its_clients_discarded_lease",
        a_wait_ends_its_clients_discarded_lease,
    )
    .also_in_memory()
    .needs("discard"),
    Scenario::pair("a_blocked_program_keeps_its_lease", a_blocked_program_keeps_its_lease)
        .quick()
        .needs("block"),
    Scenario::pair("inspect_shows_holder_and_waiters", inspect_shows_holder_and_waiters)
        .also_in_memory(),
    Scenario::solo("the_default_label_names_the_process", the_default_label_names_the_process)
        .quick()
        .also_in_memory(),
    Scenario::solo(
        "the_default_ttl_depends_on_the_backend",
        the_default_ttl_depends_on_the_backend,
    ),
    Scenario::pair("close_releases_what_is_held", close_releases_what_is_held).also_in_memory(),
];

fn a_lease_is_renewed(stage: &Stage) {
    let (holder, contender) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(renewed_ttl(stage)).lease();
    assert_throughout(renewed_ttl(stage) * 4 / 3, || {
        lease.is_held() && contender.acquire("x").attempt().is_none()
    });
    assert_eq!(lease.loss_within(Duration::ZERO), None);
    lease.check().unwrap();
    lease.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_lease_can_be_renewed_manually(stage: &Stage) {
    let holder = stage.party(0);
    let lease = holder.acquire("x").unrenewed().lease();
    stage.expire_in("x", 120_000);
    lease.renew().unwrap();
    assert!(stage.remaining_ms("x") > 120_000);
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
    let lease = a.acquire("x").lease();
    lease.discard();
    b.acquire("x").lease().release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_dropped_lock_is_free_at_once(stage: &Stage) {
    let party = stage.party(0);
    for round in 0..50 {
        let lease = party.acquire("x").attempt();
        lease.unwrap_or_else(|| panic!("round {round}: busy")).discard();
    }
}

/// The program may still be working under a lease that the garbage collector has found. That of
/// a single attempt even outlasts its thread, and a wait of its own client.
fn a_discarded_lease_lasts_until_its_client_closes(stage: &Stage) {
    let (a, b, ttl) = (stage.party(0), stage.party(1), renewed_ttl(stage));
    a.acquire("x").ttl(ttl).unwatched().attempt().expect("the lock is free").discard();
    assert_eq!(a.acquire("x").error_with_timeout(200).kind, "acquire_timeout");
    assert_throughout(ttl + 500, || b.acquire("x").attempt().is_none());
    a.close();
    b.acquire("x").attempt().expect("the close has released the lock").release().unwrap();
}

/// An error has skipped the release, and the next request of that program waits for the lock.
fn a_wait_ends_its_clients_discarded_lease(stage: &Stage) {
    let party = stage.party(0);
    party.acquire("x").ttl(renewed_ttl(stage)).unwatched().lease().discard();
    party.acquire("x").lease().release().unwrap();
}

fn a_blocked_program_keeps_its_lease(stage: &Stage) {
    // With WebAssembly, a worker thread must start and connect before it can renew. On a busy
    // machine that takes seconds, as `docs/languages/node.md` says.
    let starts_thread = ["node-wasm", "bun", "deno"].contains(&stage.language(0));
    let ttl = renewed_ttl(stage) * if starts_thread { 3 } else { 1 };
    let (a, b) = (stage.party(0), stage.party(1));
    let lease = a.acquire("x").ttl(ttl).lease();
    let blocked = a.driver().send("block", &Fields::default().with("ms", ttl + 2_000));
    assert_throughout(ttl + 1_000, || b.acquire("x").attempt().is_none());
    a.driver().response(blocked).unwrap();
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

fn the_default_label_names_the_process(stage: &Stage) {
    let party = stage.party(0);
    let host = Command::new("uname").arg("-n").output().unwrap().stdout;
    let expected =
        format!("{} pid={}", String::from_utf8_lossy(&host).trim(), party.driver().pid());
    let assert_default = |lock| assert_eq!(party.inspect(lock).get("label"), Some(&*expected));
    let lease = party.acquire("x").lease();
    assert_default("x");
    lease.release().unwrap();
    // A waiter does not inherit the label of the holder before it. An empty label is no label.
    let before = stage.party(0).acquire("x").label("given").lease();
    let waiting = party.acquire("x").label("").start();
    stage.await_queue("x", 1);
    before.release().unwrap();
    let next = waiting.lease();
    assert_default("x");
    next.release().unwrap();
    let leading = party.acquire("y").campaign(false).lease();
    assert_default("y");
    leading.release().unwrap();
}

fn the_default_ttl_depends_on_the_backend(stage: &Stage) {
    let party = stage.party(0);
    let observer = fencelock::blocking::Client::connect(stage.url()).unwrap();
    let ttl_of = |lock| observer.inspect(lock).unwrap().holders[0].ttl.unwrap();
    let default = Duration::from_secs(if stage.kubernetes().is_some() { 30 } else { 10 });

    let lease = party.acquire("lock").default_ttl().lease();
    assert_eq!(ttl_of("lock"), default);
    lease.release().unwrap();

    let leading = party.acquire("election").default_ttl().campaign(false).lease();
    assert_eq!(ttl_of("election"), default);
    leading.release().unwrap();

    // ZooKeeper has no `once`.
    if stage.zookeeper().is_none() {
        let job = party.acquire("job").default_ttl().once("1");
        job.await_start();
        assert_eq!(ttl_of("job@1"), default);
        job.finish();
        assert!(job.ran().unwrap());
    }

    let lease = party.acquire("given").ttl(10_000).lease();
    assert_eq!(
        ttl_of("given"),
        Duration::from_secs(10),
        "a given TTL is kept, even the usual default"
    );
    lease.release().unwrap();
    observer.close();
}

fn close_releases_what_is_held(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let lease = a.acquire("x").lease();
    let waiting = b.acquire("x").start();
    stage.await_queue("x", 1);
    a.close();
    assert_eq!(lease.lost().reason, "closed");
    let error = lease.check().unwrap_err();
    assert_eq!((error.kind.as_str(), error.loss()), ("lost", Some("closed")));
    waiting.lease().release().unwrap();
    stage.await_free("x");
}
