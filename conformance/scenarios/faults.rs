//! Lost messages, reordered requests, steps of the server's clock, and very long queues.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::party::Party;
use fencelock_conformance::proxy::Proxy;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;
use fencelock_testserver::TestServer;

use crate::scaled;
use crate::time::{RENEWED_TTL, assert_needs_no_heartbeat, elapsed_between};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("no_message_arrives", no_message_arrives).on(Backend::Redis),
    Scenario::pair("sections_survive_reordered_requests", sections_survive_reordered_requests)
        .on(Backend::Redis),
    Scenario::pair("the_servers_clock_steps_back", the_servers_clock_steps_back).on(Backend::Redis),
    Scenario::pair("the_servers_clock_steps_forward", the_servers_clock_steps_forward)
        .on(Backend::Redis),
    Scenario::pair("a_released_name_is_forgotten", a_released_name_is_forgotten).on(Backend::Redis),
    Scenario::pair("very_many_waiters", very_many_waiters),
];

fn connect_through(stage: &Stage, proxy: &Proxy) -> [Party; 2] {
    [0, 1].map(|role| stage.party_at(role, &proxy.url()))
}

/// Without pub/sub messages, a waiter finds its grant at its next heartbeat, long before it
/// expires.
fn no_message_arrives(stage: &Stage) {
    let proxy = Proxy::start(stage.server.port());
    let [waiter, holder] = connect_through(stage, &proxy);
    proxy.drop_messages();
    let lease = holder.acquire("x").lease();
    let waiting = waiter.acquire("x").start();
    stage.await_queue("x", 1);
    lease.release().unwrap();
    waiting.lease().release().unwrap();
    stage.assert_nothing_left("x");
}

fn sections_survive_reordered_requests(stage: &Stage) {
    let proxy = Proxy::start(stage.server.port());
    let parties = connect_through(stage, &proxy);
    proxy.delay_requests(20);
    let running = parties.map(|party| {
        // Two at a time in each process, so that its connections race, too.
        [(); 2].map(|()| party.acquire("x").sections(scaled(15, 150)))
    });
    for sections in running.into_iter().flatten() {
        sections.finish();
    }
    stage.await_free("x");
}

const HOUR: i64 = 3_600_000;

fn await_queue(server: &TestServer) {
    let mut connection = server.connection();
    eventually("a waiter is in the queue", || {
        let length = redis::cmd("ZCARD").arg("{x}:fl:q").query::<u64>(&mut connection);
        (length.unwrap() == 1).then_some(())
    });
}

/// The holder keeps its lease, and a dead holder does not block the lock for an hour: an expiry
/// that is too far away is cut back to the TTL.
fn the_servers_clock_steps_back(stage: &Stage) {
    let server = TestServer::start_with_clock();
    let (holder, waiter) = (stage.party_at(0, &server.url()), stage.party_at(1, &server.url()));
    let lease = holder.acquire("x").ttl(RENEWED_TTL).lease();
    server.set_clock(-HOUR);
    lease.await_renewal();
    let waiting = waiter.acquire("x").start();
    await_queue(&server);
    server.set_clock(-2 * HOUR);
    holder.kill();
    let next = waiting.lease();
    assert!(next.fence > lease.fence);
    next.release().unwrap();
}

/// The lease expires early on the server, which voids mutual exclusion. The holder is notified, and
/// fencing tokens still grow, even after the clock is corrected.
fn the_servers_clock_steps_forward(stage: &Stage) {
    let server = TestServer::start_with_clock();
    let (holder, waiter) = (stage.party_at(0, &server.url()), stage.party_at(1, &server.url()));
    let lease = holder.acquire("x").ttl(RENEWED_TTL).lease();
    let waiting = waiter.acquire("x").start();
    await_queue(&server);
    stage.history.allow_overlap("x");
    server.set_clock(HOUR);
    let next = waiting.lease();
    assert!(next.fence > lease.fence);
    let loss = lease.lost();
    assert!(["refused", "expired"].contains(&loss.reason.as_str()), "{loss:?}");
    server.set_clock(0);
    next.renew().unwrap();
    assert!(next.is_held());
    next.release().unwrap();
    let again = waiter.acquire("x").lease();
    assert!(again.fence > next.fence, "the clock is behind the last fence");
    again.release().unwrap();
}

/// Two minutes after a release only the watermark is left, and fencing tokens still grow after a
/// step back of the clock.
fn a_released_name_is_forgotten(stage: &Stage) {
    let server = TestServer::start_with_clock();
    let [first, second] = [0, 1].map(|role| stage.party_at(role, &server.url_without_pause()));
    let lease = first.acquire("x").lease();
    lease.release().unwrap();
    server.set_clock(120_001);
    let keys = || redis::cmd("KEYS").arg("*").query::<Vec<String>>(&mut server.connection());
    eventually("only the watermark is left", || {
        (keys().unwrap() == ["watermark:fl:w"]).then_some(())
    });
    // Reading the record removes it for good, so that it can't return when the clock steps back.
    redis::cmd("GET").arg("{x}:fl:f").exec(&mut server.connection()).unwrap();
    server.set_clock(-HOUR);
    let next = second.acquire("x").lease();
    assert!(next.fence > lease.fence, "[broken promise] {} follows {}", next.fence, lease.fence);
    next.release().unwrap();
}

/// Waiters are served in order, and the cost of each does not grow with the queue.
fn very_many_waiters(stage: &Stage) {
    // On ZooKeeper, each waiter lists the whole queue. One server can't do that for twelve
    // scenarios with 1,000 waiters each, so only one language has as many.
    let is_async_rust = stage.language(0) == "rust-async" && stage.language(1) == "rust-async";
    let most = match stage.backend {
        Backend::Kubernetes => 200,
        Backend::ZooKeeper if !is_async_rust => 200,
        _ => 1_000,
    };
    let count = scaled(60, most);
    let holder = stage.party(0);
    let parties = [stage.party(0), stage.party(1)];
    let first = holder.acquire("x").lease();
    let mut waiters = Vec::new();
    for (place, party) in (1..=count).zip(parties.iter().cycle()) {
        waiters.push(party.acquire("x").start());
        stage.await_queue("x", place);
    }
    let calls = || match stage.backend {
        Backend::Redis => stage.script_calls(),
        // Script calls are counted only on a private Redis.
        _ => 0,
    };
    let (before, begun) = (calls(), boot_nanos());
    let mut last = first;
    let mut left = waiters.into_iter().peekable();
    let mut hand_over = || {
        let Some(waiting) = left.next() else { return };
        last.release().unwrap();
        let next = waiting.lease();
        assert!(
            left.peek().is_none_or(|after| !after.is_finished()),
            "only one waiter should get the lock"
        );
        assert!(next.fence > last.fence);
        last = next;
    };
    // One heartbeat of each process could serve two waiters.
    assert_needs_no_heartbeat(|_| (0..4).for_each(|_| hand_over()));
    (0..count).for_each(|_| hand_over());
    last.release().unwrap();
    // One release per lease. About every 9 s, each process also sends heartbeats and renewals, in
    // batches of up to 200. A slow response may cause a retry, after 0.3 s at the earliest.
    let seconds = elapsed_between(begun, boot_nanos()).as_secs();
    let allowed = count + 1 + (seconds / 9 + 1) * 2 * (count / 200 + 2) + (seconds + 1) * 4;
    let took = calls() - before;
    assert!(took <= allowed, "{took} calls, {allowed} allowed");
    stage.assert_nothing_left("x");
}
