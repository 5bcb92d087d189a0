//! Messages that the proxy delays, drops or reorders.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::party::Party;
use fencelock_conformance::proxy::Proxy;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;

use crate::time::{EXPIRING_TTL, RENEWED_TTL, elapsed_between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("reply_to_acquire_lost", reply_to_acquire_lost).on(Backend::Redis),
    Scenario::solo("reply_to_try_lost", reply_to_try_lost).on(Backend::Redis),
    Scenario::solo("a_retried_try_does_not_block_itself", a_retried_try_does_not_block_itself)
        .on(Backend::Redis),
    Scenario::pair("reply_to_join_lost", reply_to_join_lost).on(Backend::Redis),
    Scenario::pair("reply_to_release_lost", reply_to_release_lost).on(Backend::Redis),
    Scenario::solo("reply_to_renewal_lost", reply_to_renewal_lost).on(Backend::Redis),
    Scenario::solo("cancel_overtaking_an_acquire", cancel_overtaking_an_acquire)
        .needs("cancel")
        .on(Backend::Redis),
    Scenario::pair("cancel_between_a_grant_and_the_reply", cancel_between_a_grant_and_the_reply)
        .needs("cancel")
        .on(Backend::Redis),
    Scenario::solo("extend_crossing_a_release", extend_crossing_a_release)
        .needs("apart")
        .on(Backend::Redis),
    Scenario::pair("acquire_delivered_too_late", acquire_delivered_too_late).on(Backend::Redis),
    Scenario::pair("acquire_delivered_after_its_release", acquire_delivered_after_its_release)
        .on(Backend::Redis),
    Scenario::pair("a_late_grant_is_released", a_late_grant_is_released).on(Backend::Redis),
];

/// Connects a client through a new proxy, and loads the scripts into the server.
pub(crate) fn connect_through_proxy(stage: &Stage) -> (Proxy, Party) {
    let proxy = Proxy::start(stage.server.port());
    let party = stage.party_at(0, &proxy.url());
    warm_up(stage, &party);
    (proxy, party)
}

/// Takes locks until the callers of the first role have their own connection, if they can have one.
/// No other client may have acquired a lock yet.
pub(crate) fn warm_up(stage: &Stage, party: &Party) {
    eventually("a caller has its own connection", || {
        party.acquire("warm").lease().release().unwrap();
        let connections: String = stage.redis(&["CLIENT", "LIST"]);
        let is_callers = |line: &str| line.contains(" sub=0 ") && line.contains(" cmd=evalsha ");
        (!stage.has_capability(0, "apart") || connections.lines().any(is_callers)).then_some(())
    });
}

fn last_fence(stage: &Stage, lock: &str) -> u64 {
    let record: Option<String> = stage.redis(&["GET", &format!("{{{lock}}}:fl:f")]);
    let fence = record.as_deref().and_then(|record| record.split(' ').next());
    fence.map_or(0, |fence| fence.parse().unwrap())
}

fn reply_to_acquire_lost(stage: &Stage) {
    let (proxy, party) = connect_through_proxy(stage);
    let cut = proxy.cut_reply("lost-reply");
    let lease = party.acquire("lost-reply").lease();
    cut.await_done();
    assert_eq!(
        last_fence(stage, "lost-reply"),
        lease.fence,
        "the lock should be granted only once"
    );
    assert!(party.acquire("lost-reply").attempt().is_none());
    lease.release().unwrap();
    stage.assert_nothing_left("lost-reply");
}

fn reply_to_try_lost(stage: &Stage) {
    let (proxy, party) = connect_through_proxy(stage);
    let cut = proxy.cut_reply("lost-reply");
    let lease = party.acquire("lost-reply").attempt().expect("the lock should be free");
    cut.await_done();
    assert_eq!(
        last_fence(stage, "lost-reply"),
        lease.fence,
        "the lock should be granted only once"
    );
    lease.release().unwrap();
    stage.assert_nothing_left("lost-reply");
}

/// Threads of Go, Java and Ruby withdraw an attempt after 0.3 s, and retry it in the background.
fn a_retried_try_does_not_block_itself(stage: &Stage) {
    let (proxy, party) = connect_through_proxy(stage);
    // Flush the script that withdraws an attempt, so that the withdrawal takes two round trips.
    let other = stage.party(0);
    let _taken = other.acquire("taken").lease();
    party.acquire("taken").timeout(50).expect_error();
    stage.await_queue("taken", 0);
    stage.redis::<()>(&["SCRIPT", "FLUSH"]);
    assert!(other.acquire("taken").attempt().is_none());
    proxy.set_latency(200);
    assert!(party.acquire("x").attempt().is_some(), "the uncontended lock should be granted");
}

fn reply_to_join_lost(stage: &Stage) {
    let (proxy, waiter) = connect_through_proxy(stage);
    let holder = stage.party(1);
    let lease = holder.acquire("lost-reply").lease();
    let cut = proxy.cut_reply("lost-reply");
    let waiting = waiter.acquire("lost-reply").start();
    cut.await_done();
    stage.await_queue("lost-reply", 1);
    lease.release().unwrap();
    waiting.lease().release().unwrap();
    // If the waiter had been queued twice, its second entry would get the lock now.
    assert!(holder.acquire("lost-reply").lease().release().is_ok());
    stage.assert_nothing_left("lost-reply");
}

fn reply_to_release_lost(stage: &Stage) {
    let (proxy, party) = connect_through_proxy(stage);
    let waiter = stage.party(1);
    let lease = party.acquire("lost-reply").lease();
    let waiting = waiter.acquire("lost-reply").start();
    stage.await_queue("lost-reply", 1);
    let cut = proxy.cut_reply("lost-reply");
    lease.release().unwrap();
    cut.await_done();
    let next = waiting.lease();
    assert!(next.fence > lease.fence);
    assert!(
        stage.holder_token("lost-reply").is_some(),
        "the second release was for the first lease"
    );
    next.release().unwrap();
    stage.assert_nothing_left("lost-reply");
}

fn reply_to_renewal_lost(stage: &Stage) {
    let (proxy, party) = connect_through_proxy(stage);
    let lease = party.acquire("lost-reply").ttl(RENEWED_TTL).lease();
    let cut = proxy.cut_reply("lost-reply");
    cut.await_done();
    lease.await_renewal();
    assert_eq!(lease.loss_within(millis(0)), None);
    lease.release().unwrap();
    stage.assert_nothing_left("lost-reply");
}

/// Asserts that the client withdraws the grant to a delayed request. `deliver` gets a lock's name, lets
/// the request arrive, and returns a time before the client gave it up.
///
/// A client withdraws such a request at once, after 1 s, and then only after the TTL. If a stall
/// delays the request for longer, the client owes nothing, and the race is set up with another lock.
fn assert_late_grant_is_withdrawn(stage: &Stage, deliver: impl Fn(&str) -> u64) {
    let mut names = (100..).map(|number| format!("delayed-{number}"));
    let name = eventually("a request is delayed for less than 1 s", || {
        names.next().filter(|name| elapsed_between(deliver(name), boot_nanos()) < millis(1_000))
    });
    stage.await_free(&name);
}

fn cancel_overtaking_an_acquire(stage: &Stage) {
    let (proxy, party) = connect_through_proxy(stage);
    assert_late_grant_is_withdrawn(stage, |name| {
        let begun = boot_nanos();
        // Go retries on another connection after 0.3 s without a response. The foreign key keeps that
        // retry from being granted before the cancel takes effect.
        stage.redis::<()>(&["SET", name, "foreign", "PX", "600000"]);
        let held = proxy.hold(name);
        let waiting = party.acquire(name).cancellable().start();
        held.await_caught();
        waiting.cancel();
        assert_eq!(waiting.expect_error().kind, "cancelled");
        // A cancel that wrongly used the engine's connection has arrived once this round trip ends.
        if stage.has_capability(0, "apart") {
            party.inspect("other");
        }
        stage.await_queue(name, 0);
        stage.redis::<()>(&["DEL", name]);
        assert_eq!(last_fence(stage, name), 0, "nothing was granted yet");
        held.forward();
        // The acquire is granted on arrival, and released by the cancel that follows it.
        eventually("the acquire has arrived", || (last_fence(stage, name) > 0).then_some(()));
        begun
    });
}

/// The message about a grant arrives while the caller still waits for the reply to its attempt. A
/// cancel withdraws that attempt, so the acquire must not return the message's lease.
fn cancel_between_a_grant_and_the_reply(stage: &Stage) {
    let (proxy, waiter) = connect_through_proxy(stage);
    let first = stage.party(1).acquire("raced").lease();
    let reply = proxy.hold_reply("raced");
    let waiting = waiter.acquire("raced").ttl(RENEWED_TTL).unrenewed().cancellable().start();
    reply.await_caught();
    first.release().unwrap();
    // The message has reached the engine once this round trip ends.
    if stage.has_capability(0, "apart") {
        waiter.inspect("other");
    }
    waiting.cancel();
    let outcome = waiting.outcome();
    reply.forward();
    match outcome {
        Ok(lease) => lease.release_unless_expired(),
        Err(error) => assert_eq!(error.kind, "cancelled"),
    }
    stage.await_free("raced");
}

fn extend_crossing_a_release(stage: &Stage) {
    let (proxy, party) = connect_through_proxy(stage);
    let lease = party.acquire("crossing").ttl(RENEWED_TTL).lease();
    let extend = proxy.hold("crossing");
    extend.await_caught();
    // The server executes the release, but the holder has no reply yet ...
    let reply = proxy.hold_reply("crossing");
    let releasing = lease.start_release();
    reply.await_caught();
    // ... when the extension arrives, and is refused.
    let before = stage.script_calls();
    extend.forward();
    eventually("the extension has arrived", || (stage.script_calls() > before).then_some(()));
    assert_eq!(lease.loss_within(millis(200)), None, "a release should not be reported as a loss");
    reply.forward();
    releasing.outcome().unwrap();
    assert_eq!(lease.loss_within(millis(0)), None);
    stage.assert_nothing_left("crossing");
}

/// A delayed request joins the queue long after its caller gave up, and is granted the lock.
fn a_late_grant_is_released(stage: &Stage) {
    let proxy = Proxy::start(stage.server.port());
    let party = stage.party_with_response_timeout(&proxy.url());
    let other = stage.party(1);
    other.acquire("warm").lease().release().unwrap();
    let lease = other.acquire("late").lease();
    let join = proxy.hold("late");
    let waiting = party.acquire("late").timeout(5_000).start();
    join.await_caught();
    // The kind is `unavailable` if the retry also got no response in time.
    let kind = waiting.expect_error().kind;
    assert!(["acquire_timeout", "unavailable"].contains(&&*kind), "{kind}");
    // The client withdraws the delayed join at once, and again after 1 s. Deliver it after both.
    std::thread::sleep(millis(1_500));
    let joins = stage.command_count("zadd");
    join.forward();
    eventually("the delayed join has arrived", || {
        (stage.command_count("zadd") > joins).then_some(())
    });
    lease.release().unwrap();
    stage.await_free("late");
}

fn acquire_delivered_too_late(stage: &Stage) {
    let (proxy, party) = connect_through_proxy(stage);
    let other = stage.party(1);
    let held = proxy.hold("too-late");
    let waiting = party.acquire("too-late").ttl(EXPIRING_TTL).start();
    held.await_caught();
    // The client retries on another connection, with another owner token.
    let lease = waiting.lease();
    held.forward();
    lease.release_unless_expired();
    // The late request may have joined the queue. If it is granted the lock, the client releases
    // it.
    let next = other.acquire("too-late").lease();
    next.release().unwrap();
    stage.await_free("too-late");
}

/// The first request of a retried acquire arrives after the release. Its grant is withdrawn 1 s
/// after the release, long before it would expire.
fn acquire_delivered_after_its_release(stage: &Stage) {
    let proxy = Proxy::start(stage.server.port());
    let party = stage.party_with_response_timeout(&proxy.url());
    stage.party(1).acquire("warm").lease().release().unwrap();
    assert_late_grant_is_withdrawn(stage, |name| {
        let first = proxy.hold(name);
        let waiting = party.acquire(name).start();
        first.await_caught();
        let lease = waiting.lease();
        lease.release().unwrap();
        first.forward();
        eventually("the delayed request has arrived", || {
            (last_fence(stage, name) > lease.fence).then_some(())
        });
        lease.at
    });
}
