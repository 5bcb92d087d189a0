//! Scenarios for `ZooKeeper`: queues shared with Curator and kazoo, sessions, partitions and
//! errors.

use std::time::{SystemTime, UNIX_EPOCH};

use fencelock::ErrorKind;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::driver::Language;
use fencelock_conformance::line::Fields;
use fencelock_conformance::party::{AcquireBuilder, MINUTES, Party};
use fencelock_conformance::proxy::Proxy;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;
use fencelock_conformance::zookeeper::{LONG_TICK_MS, SHORT_TICK_MS, ZooKeeperFixture};

use crate::bad_input::{assert_error, connect_error};
use crate::cast::{CURATOR, KAZOO};
use crate::time::{EXPIRING_TTL, RENEWED_TTL, elapsed_between, millis, renewed_ttl};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("curator_shares_the_queue", |stage| assert_shares_queue(stage, &CURATOR, ""))
        .with_foreign(&CURATOR)
        .on(Backend::ZooKeeper),
    Scenario::solo("kazoo_shares_the_queue", |stage| {
        assert_shares_queue(stage, &KAZOO, "?layout=kazoo");
        assert_kazoo_waits_for_shared_holders(stage);
        assert_waits_for_holder_in_other_layout(stage);
    })
    .with_foreign(&KAZOO)
    .on(Backend::ZooKeeper),
    Scenario::solo(
        "curators_read_write_lock_shares_the_queue",
        curators_read_write_lock_shares_the_queue,
    )
    .with_foreign(&CURATOR)
    .on(Backend::ZooKeeper),
    Scenario::solo("many_locks_are_spread_over_sessions", many_locks_are_spread_over_sessions)
        .on(Backend::ZooKeeper),
    Scenario::solo(
        "a_node_with_an_overflowed_sequence_is_rejected",
        a_node_with_an_overflowed_sequence_is_rejected,
    )
    .on(Backend::ZooKeeper),
    Scenario::solo(
        "a_client_recovers_from_an_emptied_ensemble",
        a_client_recovers_from_an_emptied_ensemble,
    )
    .on(Backend::ZooKeeper),
    Scenario::pair(
        "a_partitioned_follower_renews_no_lease",
        a_partitioned_follower_renews_no_lease,
    )
    .on(Backend::ZooKeeper),
    Scenario::solo(
        "a_lagging_follower_does_not_report_a_released_lock_as_taken",
        a_lagging_follower_does_not_report_a_released_lock_as_taken,
    )
    .on(Backend::ZooKeeper),
    Scenario::pair(
        "a_retried_release_leaves_the_next_holders_slot",
        a_retried_release_leaves_the_next_holders_slot,
    )
    .on(Backend::ZooKeeper),
    Scenario::pair("a_retried_acquire_takes_only_one_slot", a_retried_acquire_takes_only_one_slot)
        .on(Backend::ZooKeeper),
    Scenario::solo(
        "a_stalled_waiter_delays_nobody_and_its_slots_fence_grows",
        a_stalled_waiter_delays_nobody_and_its_slots_fence_grows,
    )
    .on(Backend::ZooKeeper),
    Scenario::pair(
        "fences_grow_in_a_queue_of_slots_and_exclusive_claims",
        fences_grow_in_a_queue_of_slots_and_exclusive_claims,
    )
    .on(Backend::ZooKeeper),
    Scenario::solo(
        "a_slot_that_a_forced_holder_keeps_is_passed_over",
        a_slot_that_a_forced_holder_keeps_is_passed_over,
    )
    .on(Backend::ZooKeeper),
    Scenario::solo("nodes_of_other_recipes_are_refused", nodes_of_other_recipes_are_refused)
        .on(Backend::ZooKeeper),
    Scenario::solo(
        "a_fence_is_ahead_of_those_of_other_backends",
        a_fence_is_ahead_of_those_of_other_backends,
    )
    .on(Backend::ZooKeeper),
    Scenario::solo(
        "a_ttl_below_the_minimum_session_timeout_works",
        a_ttl_below_the_minimum_session_timeout_works,
    )
    .on(Backend::ZooKeeper),
    Scenario::solo(
        "a_missing_path_and_a_lost_quorum_are_reported",
        a_missing_path_and_a_lost_quorum_are_reported,
    )
    .on(Backend::ZooKeeper),
    Scenario::solo("a_users_nodes_are_closed_to_others", a_users_nodes_are_closed_to_others)
        .on(Backend::ZooKeeper),
];

fn zookeeper(stage: &Stage) -> &ZooKeeperFixture {
    stage.zookeeper().unwrap()
}

/// Asserts that our client and the foreign one share one queue, in FIFO order.
fn assert_shares_queue(stage: &Stage, language: &'static Language, query: &str) {
    let ours = stage.party_at(0, &format!("{}{query}", stage.url));
    let options = Fields::default().with("url", &stage.url);
    let foreign = stage.connect(stage.start(language), &options).unwrap();

    let theirs = foreign.acquire("x").lease();
    assert!(ours.acquire("x").attempt().is_none());
    let seen = ours.inspect("x");
    assert_eq!([seen.get("holders"), seen.get("foreign")], [Some("1"), Some("1")]);
    let second = ours.acquire("x").start();
    stage.await_queue("x", 1);
    let third = foreign.acquire("x").start();
    stage.await_queue("x", 2);
    let fourth = ours.acquire("x").start();
    stage.await_queue("x", 3);

    theirs.release().unwrap();
    let second = second.lease();
    assert!(!third.is_finished() && !fourth.is_finished());
    assert!(foreign.acquire("x").attempt().is_none());
    second.release().unwrap();
    let third = third.lease();
    assert!(!fourth.is_finished());
    third.release().unwrap();
    fourth.lease().release().unwrap();
    stage.await_free("x");

    // The foreign client would ignore nodes in the other layout, so a client with that layout
    // fails.
    let other = if query.is_empty() { "?layout=kazoo" } else { "" };
    let other = stage.party_at(0, &format!("{}{other}", stage.url));
    let theirs = foreign.acquire("x").lease();
    assert_error(&other.acquire("x").error_with_timeout(2_000), ErrorKind::Backend);
    assert_error(&other.acquire("x").attempt_error(), ErrorKind::Backend);
    theirs.release().unwrap();
    stage.await_free("x");

    let running = [&foreign, &ours].map(|party| party.acquire("x").timeout(MINUTES).sections(20));
    for sections in running {
        sections.finish();
    }
    stage.await_free("x");
}

fn assert_kazoo_waits_for_shared_holders(stage: &Stage) {
    let ours = stage.party_at(0, &format!("{}?layout=kazoo", stage.url));
    let options = Fields::default().with("url", &stage.url);
    let theirs = stage.connect(stage.start(&KAZOO), &options).unwrap();
    for name in ["shared", "slots"] {
        let acquire = || match name {
            "shared" => ours.acquire(name).shared(),
            _ => ours.acquire(name).slots(2),
        };
        let two = [acquire().lease(), acquire().lease()];
        assert!(theirs.acquire(name).attempt().is_none(), "{name}");
        let waiting = theirs.acquire(name).start();
        for lease in two {
            assert!(!waiting.is_finished(), "{name}");
            lease.release().unwrap();
        }
        let lease = waiting.lease();
        assert!(acquire().attempt().is_none(), "{name}");
        lease.release().unwrap();
    }
}

/// Kazoo ignores nodes in Curator's layout. A waiter in that layout must not get the lock while
/// kazoo holds it.
fn assert_waits_for_holder_in_other_layout(stage: &Stage) {
    let ours = stage.party(0);
    let options = Fields::default().with("url", &stage.url);
    let theirs = stage.connect(stage.start(&KAZOO), &options).unwrap();
    let first = ours.acquire("y").lease();
    let waiting = ours.acquire("y").start();
    stage.await_queue("y", 1);
    // Kazoo acquires the lock although the first lease is held.
    stage.history.allow_overlap("y");
    let stranger = theirs.acquire("y").lease();
    first.release().unwrap();
    assert!(ours.acquire("y").error_with_timeout(500).kind == "backend" && !waiting.is_finished());
    stranger.release().unwrap();
    waiting.lease().release().unwrap();
}

/// Closing a session is one transaction that lists the paths of all its nodes. By default a server
/// can't read a transaction over 2 MB, so the client must spread its locks over sessions.
fn many_locks_are_spread_over_sessions(stage: &Stage) {
    let party = stage.party(0);
    // The longest possible node names: each percent sign is escaped as three characters.
    let rest = "%".repeat(stage.max_name_len() - 3);
    let leases: Vec<_> =
        (100..270).map(|number| party.acquire(&format!("{number}{rest}")).lease()).collect();
    let sessions = zookeeper(stage).sessions();
    assert!(sessions.len() > 1 && sessions.iter().all(|&bytes| bytes < 256_000), "{sessions:?}");
    for lease in &leases {
        lease.release().unwrap();
    }
}

/// A node's sequence counter overflows after 2^31 children, and then no longer gives their order.
fn a_node_with_an_overflowed_sequence_is_rejected(stage: &Stage) {
    let party = stage.party(0);
    for (lock, number) in [("last", "2147483647"), ("over", "-2147483648")] {
        zookeeper(stage).plant_sequence_number(lock, number);
        let builders: [&dyn Fn() -> AcquireBuilder; 3] =
            [&|| party.acquire(lock), &|| party.acquire(lock).shared(), &|| {
                party.acquire(lock).slots(2)
            }];
        for acquire in builders {
            for error in [acquire().error_with_timeout(2_000), acquire().attempt_error()] {
                assert_error(&error, ErrorKind::Backend);
                assert!(error.message().contains("deleteall"), "{error:?}");
            }
        }
        eventually("only the planted node is left", || {
            (zookeeper(stage).queue(lock).len() == 1).then_some(())
        });
    }
}

/// Shares a lock with Curator's `InterProcessReadWriteLock`.
fn curators_read_write_lock_shares_the_queue(stage: &Stage) {
    let url = format!("{}?layout=curator-rw", stage.url);
    let ours = stage.party_at(0, &url);
    let options = Fields::default().with("url", &url);
    let theirs = stage.connect(stage.start(&CURATOR), &options).unwrap();
    let reading = [ours.acquire("x").shared().lease(), theirs.acquire("x").shared().lease()];
    assert!(ours.acquire("x").attempt().is_none() && theirs.acquire("x").attempt().is_none());
    let first = ours.acquire("x").start();
    stage.await_queue("x", 1);
    let second = theirs.acquire("x").start();
    stage.await_queue("x", 2);
    let third = theirs.acquire("x").shared().start();
    stage.await_queue("x", 3);
    let fourth = ours.acquire("x").shared().start();
    stage.await_queue("x", 4);
    for reader in reading {
        assert!(!first.is_finished());
        reader.release().unwrap();
    }
    let writer = first.lease();
    assert!(!second.is_finished() && !third.is_finished());
    writer.release().unwrap();
    let writer = second.lease();
    assert!(!third.is_finished() && !fourth.is_finished());
    writer.release().unwrap();
    for reader in [third.lease(), fourth.lease()] {
        reader.release().unwrap();
    }
    stage.assert_nothing_left("x");
}

/// An emptied server rejects a client that has seen later transactions. The client must recover.
fn a_client_recovers_from_an_emptied_ensemble(stage: &Stage) {
    let own = ZooKeeperFixture::in_private_ensemble(1, SHORT_TICK_MS);
    let party = stage.party_at(0, &own.url());
    let lease = party.acquire("x").ttl(renewed_ttl(stage)).lease();
    own.ensemble.restart_empty(0);
    own.create_root();
    let loss = lease.lost();
    assert!(["expired", "session"].contains(&&*loss.reason), "{loss:?}");
    party.acquire("x").ttl(renewed_ttl(stage)).lease().release().unwrap();
}

/// A follower keeps responding for ten ticks after losing its leader. A client that took those
/// responses for renewals would still hold the lock when the next client gets it.
fn a_partitioned_follower_renews_no_lease(stage: &Stage) {
    const TTL: u64 = 9 * LONG_TICK_MS;
    let own = ZooKeeperFixture::in_private_ensemble(3, LONG_TICK_MS);
    let followers: Vec<usize> =
        (0..3).filter(|&server| own.ensemble.role(server).as_deref() == Some("follower")).collect();
    let at = |server: usize| own.url_via(own.ensemble.port(server));
    let (holder, waiter) =
        (stage.party_at(0, &at(followers[0])), stage.party_at(1, &at(followers[1])));
    let lease = holder.acquire("x").ttl(TTL).lease();
    let waiting = waiter.acquire("x").start();
    eventually("a waiter is in the queue", || (own.queue("x").len() == 2).then_some(()));
    own.with_partitioned(followers[0], || {
        let next = waiting.lease();
        assert!(!lease.is_held(), "[broken promise] two clients hold the lock");
        lease.lost();
        next.release().unwrap();
    });
}

fn a_lagging_follower_does_not_report_a_released_lock_as_taken(stage: &Stage) {
    let own = ZooKeeperFixture::in_private_ensemble(3, LONG_TICK_MS);
    let leader = own.ensemble.leader().unwrap();
    let follower = (leader + 1) % 3;
    let at = |server: usize| own.url_via(own.ensemble.port(server));
    let (holder, other) =
        (stage.party_at(0, &at(leader)), stage.party_with_response_timeout(&at(follower)));
    let lease = holder.acquire("x").lease();
    eventually("the follower has the holder", || own.nodes_on(follower, "x").ok()?.pop());
    assert!(other.acquire("x").attempt().is_none());
    own.with_partitioned(follower, || {
        lease.release().unwrap();
        assert_eq!(other.acquire("x").attempt_error().kind, "unavailable");
    });
}

/// A slot's node has the same path for each of its holders.
fn a_retried_release_leaves_the_next_holders_slot(stage: &Stage) {
    let proxy = Proxy::start(zookeeper(stage).ensemble.port(0));
    let ours = stage.party_at(0, &zookeeper(stage).url_via(proxy.port()));
    let theirs = stage.party(1);
    let take = |party: &Party| party.acquire("x").slots(2).lease();
    let first = take(&ours);
    let reply = proxy.hold_reply("x%slot0");
    let releasing = first.start_release();
    reply.await_caught();
    eventually("the release has arrived", || zookeeper(stage).queue("x").is_empty().then_some(()));
    let second = take(&theirs);
    proxy.cut_all();
    reply.forward();
    releasing.outcome().unwrap();
    let slots = zookeeper(stage).locks().iter().filter(|node| node.contains("%slot")).count();
    assert_eq!(slots, 1, "[broken promise] the slot of a holder is free for others");
    second.release().unwrap();
}

/// The reply that grants the second slot is lost, and the first is free by the time of the retry.
fn a_retried_acquire_takes_only_one_slot(stage: &Stage) {
    let proxy = Proxy::start(zookeeper(stage).ensemble.port(0));
    let ours = stage.party_at(0, &zookeeper(stage).url_via(proxy.port()));
    let theirs = stage.party(1);
    let first = theirs.acquire("x").slots(2).lease();
    let reply = proxy.hold_reply("x%slot1");
    let waiting = ours.acquire("x").slots(2).start();
    reply.await_caught();
    first.release().unwrap();
    proxy.cut_all();
    reply.forward();
    waiting.lease().release().unwrap();
    assert_eq!(zookeeper(stage).locks(), ["x"], "a slot is taken until its session ends");
}

fn a_stalled_waiter_delays_nobody_and_its_slots_fence_grows(stage: &Stage) {
    let (quick, slow) = (stage.party(0), stage.party(0));
    let take = || quick.acquire("x").slots(3).lease();
    let [first, second, third] = [take(), take(), take()];
    let waiting = slow.acquire("x").slots(3).start();
    stage.await_queue("x", 1);
    stage.freeze(&slow);
    let mut fences = [first.fence, second.fence, third.fence];
    for lease in [first, second, third] {
        lease.release().unwrap();
    }
    for _ in 0..3 {
        for later in [take(), take()] {
            fences[usize::try_from(later.slot).unwrap()] = later.fence;
            later.release().unwrap();
        }
    }
    slow.driver().resume();
    let lease = waiting.lease();
    let last = fences[usize::try_from(lease.slot).unwrap()];
    assert!(lease.fence > last, "[broken promise] the fence of slot {} fell", lease.slot);
    assert_eq!(quick.inspect("x").number("fence"), Ok(lease.fence));
    lease.release().unwrap();
}

fn fences_grow_in_a_queue_of_slots_and_exclusive_claims(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let slot = |party: &Party| party.acquire("x").slots(2);
    let (first, second) = (slot(&a).lease(), slot(&a).lease());
    first.release().unwrap();
    let third = slot(&b).attempt().expect("one of two slots should be free");
    assert_eq!((second.slot, third.slot), (1, 0));
    assert!(slot(&a).attempt().is_none() && slot(&b).attempt().is_none());
    let mut waiting = Vec::new();
    for acquire in [slot(&a), slot(&b), a.acquire("x"), slot(&b), b.acquire("x"), slot(&a)] {
        waiting.push(acquire.start());
        let length = waiting.len() + 2;
        eventually("it has joined", || (zookeeper(stage).queue("x").len() == length).then_some(()));
    }
    let mut last = third.fence;
    second.release().unwrap();
    let mut kept = Some(third);
    for (place, acquire) in waiting.iter().enumerate() {
        if place == 2 {
            kept.take().unwrap().release().unwrap();
        }
        let lease = acquire.lease();
        assert!(lease.fence > last, "[broken promise] the fence fell at place {place}");
        last = lease.fence;
        lease.release().unwrap();
    }
    stage.assert_nothing_left("x");
}

fn a_slot_that_a_forced_holder_keeps_is_passed_over(stage: &Stage) {
    let (hung, other) = (stage.party(0), stage.party(0));
    let forced = hung.acquire("x").slots(2).lease();
    stage.freeze(&hung);
    stage.history.allow_overlap("x");
    assert!(other.force_release("x").unwrap());
    let next = other.acquire("x").slots(2).attempt().expect("the other slot should be free");
    assert_eq!((forced.slot, next.slot), (0, 1));
    let waiting = other.acquire("x").slots(2).start();
    hung.driver().resume();
    let last = waiting.lease();
    assert!(last.slot == forced.slot && last.fence > forced.fence);
    for lease in [next, last] {
        lease.release().unwrap();
    }
}

fn nodes_of_other_recipes_are_refused(stage: &Stage) {
    const LATCH: &str = "_c_0af3-latch-0000000000";
    let party = stage.party(0);
    zookeeper(stage).write("x", "");
    let lease = party.acquire("x").lease();
    let waiting = party.acquire("x").start();
    stage.await_queue("x", 1);
    zookeeper(stage).write(&format!("x/{LATCH}"), "");
    let forced = party.force_release("x").unwrap_err();
    lease.release().unwrap();
    let (acquire, slot) = (party.acquire("x"), party.acquire("x").slots(2));
    for error in [forced, waiting.expect_error(), acquire.expect_error(), slot.attempt_error()] {
        assert_error(&error, ErrorKind::Backend);
        assert!(error.message().contains(LATCH), "{error:?}");
    }
    eventually("only the latch is left", || (zookeeper(stage).queue("x") == [LATCH]).then_some(()));

    // Only a semaphore writes to its lock's node.
    zookeeper(stage).write("y", "another program's settings");
    assert_error(&party.acquire("y").slots(2).expect_error(), ErrorKind::Backend);
    party.acquire("y").lease().release().unwrap();
}

fn a_fence_is_ahead_of_those_of_other_backends(stage: &Stage) {
    let now = || {
        let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        u64::try_from(time.as_micros()).unwrap()
    };
    let take = |party: &Party| {
        let lease = party.acquire("x").lease();
        lease.release().unwrap();
        lease.fence
    };
    // A first client used this ZooKeeper a year ago.
    let old = now() - 365 * 24 * 3_600_000_000;
    zookeeper(stage).write("fencelock%", &old.to_string());
    let other = stage.party(0);
    take(&other);
    // A second client migrates from another backend, whose fencing tokens are the current time.
    let begun = now();
    let party = stage.party(0);
    let first = take(&party);
    assert!(first > begun, "{first} at {begun}");
    assert!(take(&other) > first, "the earlier client's fence should exceed the new client's");
    let seen = party.acquire("x").lease();
    assert_eq!(party.inspect("x").get("fence"), Some(&*seen.fence.to_string()));
    seen.release().unwrap();
    // The base of the tokens is raised while a client is connected, and its tokens follow.
    zookeeper(stage).write("fencelock%", &(now() + 3_600_000_000).to_string());
    assert!(take(&party) > now() + 3_000_000_000);
}

fn a_ttl_below_the_minimum_session_timeout_works(stage: &Stage) {
    let own = ZooKeeperFixture::in_private_ensemble(1, RENEWED_TTL);
    let party = stage.party_at(0, &own.url());
    // The shortest session is two ticks, and a lease lasts half of that without a renewal.
    let short = party.acquire("x").ttl(EXPIRING_TTL).lease();
    short.await_renewal();
    // The server's write may outlast so short a lease. The release then finishes in the background.
    if let Err(error) = short.release() {
        assert_eq!(error.kind, "unavailable", "{error:?}");
    }
    // An unrenewed lease still expires after its own TTL.
    let begun = boot_nanos();
    let lease = party.acquire("x").ttl(1_000).unrenewed().lease();
    assert!(elapsed_between(lease.at, lease.claimed_until()) <= millis(1_000));
    let loss = lease.lost();
    let took = elapsed_between(begun, loss.at);
    assert!(took > millis(700), "{took:?}");
    assert_eq!(loss.reason, "expired");
    party.acquire("x").lease().release().unwrap();
    eventually("nothing is left", || own.queue("x").is_empty().then_some(()));
}

fn a_missing_path_and_a_lost_quorum_are_reported(stage: &Stage) {
    let missing = connect_error(stage, &format!("{}/missing", stage.url));
    assert_error(&missing, ErrorKind::InvalidArgument);
    assert!(missing.message().contains("/missing"), "{missing:?}");

    let own = ZooKeeperFixture::in_private_ensemble(3, LONG_TICK_MS);
    let url = own.url();
    let party = stage.party_with_response_timeout(&url);
    party.acquire("x").lease().release().unwrap();
    own.ensemble.kill(0);
    own.ensemble.kill(1);
    // One server of three has no quorum, and serves no client.
    assert_error(&connect_error(stage, &url), ErrorKind::Unavailable);
    assert_error(&party.acquire("x").timeout(1_000).expect_error(), ErrorKind::Unavailable);
    assert_error(&party.acquire("x").attempt_error(), ErrorKind::Unavailable);
    own.ensemble.kill(2);
    assert_error(&connect_error(stage, &url), ErrorKind::Unavailable);
    for server in 0..3 {
        own.ensemble.launch(server);
    }
    party.acquire("x").timeout(MINUTES).lease().release().unwrap();
    eventually("nothing is left", || own.queue("x").is_empty().then_some(()));

    // A server that is not ZooKeeper.
    let redis = fencelock_testserver::TestServer::start();
    let error = connect_error(stage, &format!("zookeeper://127.0.0.1:{}", redis.port()));
    assert!(["backend", "unavailable"].contains(&&*error.kind), "{error:?}");
}

fn a_users_nodes_are_closed_to_others(stage: &Stage) {
    const PASSWORD: &str = "canary-zk-3b1f";
    stage.add_secret(PASSWORD);
    let as_user = |login: &str| stage.url.replace("://", &format!("://{login}@"));
    let party = stage.party_at(0, &as_user(&format!("app:{PASSWORD}")));
    party.acquire("x").lease().release().unwrap();
    // Nodes that a user has created are closed to other users.
    for url in [as_user("app:wrong"), stage.url.clone()] {
        let other = stage.connect(stage.driver(0), &Fields::default().with("url", &url));
        let error = match other {
            Ok(other) => other.acquire("x").error_with_timeout(2_000),
            Err(error) => error,
        };
        assert_error(&error, ErrorKind::Denied);
    }
    party.acquire("x").attempt().expect("the lock should still be free").release().unwrap();
}
