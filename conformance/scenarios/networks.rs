//! Faults that are common in production: a manual failover, a firewall that drops its connection
//! table, a slow link that breaks, and a server that restarts without its data.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::line::Fields;
use fencelock_conformance::party::Party;
use fencelock_conformance::proxy::Proxy;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;
use fencelock_testserver::TestServer;
use fencelock_testserver::report::assert_within;

use crate::{SLACK, elapsed_between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("a_client_follows_a_manual_failover", a_client_follows_a_manual_failover)
        .on(Backend::Redis),
    Scenario::solo("renewals_follow_a_manual_failover", renewals_follow_a_manual_failover)
        .on(Backend::Redis),
    Scenario::pair("a_release_follows_a_manual_failover", a_release_follows_a_manual_failover)
        .on(Backend::Redis),
    Scenario::solo(
        "an_extra_reply_does_not_shift_responses",
        an_extra_reply_does_not_shift_responses,
    )
    .on(Backend::Redis),
    Scenario::solo(
        "silently_dropped_connections_are_replaced_together",
        silently_dropped_connections_are_replaced_together,
    )
    .on(Backend::Redis),
    Scenario::solo("short_leases_survive_a_slow_link", short_leases_survive_a_slow_link)
        .on(Backend::Redis),
    Scenario::solo(
        "short_timeouts_do_not_disturb_renewals",
        short_timeouts_do_not_disturb_renewals,
    )
    .on(Backend::Redis),
    Scenario::solo("an_empty_restart_is_reported_promptly", an_empty_restart_is_reported_promptly)
        .on(Backend::Redis),
];

fn replicate(replica: &TestServer, of: Option<&TestServer>) {
    let port = of.map_or_else(|| "ONE".to_owned(), |of| of.port().to_string());
    let host = if of.is_some() { "127.0.0.1" } else { "NO" };
    let mut command = redis::cmd("REPLICAOF");
    command.arg(host).arg(port).exec(&mut replica.connection()).unwrap();
}

/// Fails over to `next` once it has replicated the lock `held`, and redirects new connections as a
/// DNS change would. The old server keeps responding, but rejects writes.
fn fail_over(stage: &Stage, proxy: &Proxy, next: &TestServer) {
    replicate(next, Some(&stage.server));
    eventually("the replica has the lease", || {
        redis::cmd("GET").arg("held").query::<Option<String>>(&mut next.connection()).unwrap()
    });
    replicate(next, None);
    replicate(&stage.server, Some(next));
    proxy.redirect_to(next.port());
}

fn a_release_follows_a_manual_failover(stage: &Stage) {
    let (proxy, next) = (Proxy::start(stage.server.port()), TestServer::start());
    let party = stage.party_at(0, &proxy.url());
    let held = party.acquire("held").ttl(60_000).lease();
    fail_over(stage, &proxy, &next);
    let taken = stage.party_at(1, &next.url()).acquire("x").ttl(60_000).lease();
    held.release().unwrap();
    let waiting = party.acquire("x").start();
    eventually("a waiter is in the queue", || {
        let waiters = redis::cmd("ZCARD").arg("{x}:fl:q").query::<u64>(&mut next.connection());
        (waiters.unwrap() == 1).then_some(())
    });
    let begun = boot_nanos();
    taken.release().unwrap();
    waiting.lease().release().unwrap();
    let took = elapsed_between(begun, boot_nanos());
    // A waiter that was passed over would take longer.
    assert_within(took, SLACK);
}

/// After one extra reply, a naive client would pair each request with the previous one's reply.
fn an_extra_reply_does_not_shift_responses(stage: &Stage) {
    let proxy = Proxy::start(stage.server.port());
    let party = stage.party_at(0, &proxy.url());
    stage.redis::<()>(&["SET", "theirs", "somebody", "PX", "60000"]);
    let exists = |lock: &str| stage.redis::<bool>(&["EXISTS", lock]);
    for number in 0..4 {
        let corrupted = format!("spoilt-{number}");
        let rule = match number % 2 {
            0 => proxy.repeat_reply(&corrupted),
            _ => proxy.insert_stray_reply(&corrupted),
        };
        let mut leases =
            vec![party.acquire(&corrupted).attempt().expect("the lock should be free")];
        rule.await_done();
        for name in ["a", "b", "c"] {
            leases.push(party.acquire(name).attempt().expect("the lock should be free"));
            assert!(
                party.acquire("theirs").attempt().is_none(),
                "another client should hold the lock"
            );
        }
        assert!([&*corrupted, "a", "b", "c"].into_iter().all(exists));
        for lease in leases {
            lease.release().unwrap();
        }
        assert!(![&*corrupted, "a", "b", "c"].into_iter().any(exists));
    }
}

fn a_client_follows_a_manual_failover(stage: &Stage) {
    let (proxy, next) = (Proxy::start(stage.server.port()), TestServer::start());
    let party = stage.party_at(0, &proxy.url());
    let held = party.acquire("held").ttl(60_000).lease();
    fail_over(stage, &proxy, &next);
    // Even the first request that reaches the old server is retried on the new one.
    let lease = party.acquire("x").attempt().expect("the lock should be free");
    let held_there =
        |lock: &str| redis::cmd("EXISTS").arg(lock).query::<bool>(&mut next.connection()).unwrap();
    assert!(held_there("x"));
    lease.release().unwrap();
    held.renew().unwrap();
    held.release().unwrap();
    assert!(!held_there("x") && !held_there("held"));
}

/// The failover is noticed although only renewals are sent, several leases to a request.
fn renewals_follow_a_manual_failover(stage: &Stage) {
    const TTL: u64 = 3_000;
    let (proxy, next) = (Proxy::start(stage.server.port()), TestServer::start());
    let party = stage.party_at(0, &proxy.url());
    let held = ["held-1", "held-2"].map(|name| party.acquire(name).ttl(TTL).lease());
    replicate(&next, Some(&stage.server));
    eventually("the replica has the leases", || {
        let count =
            redis::cmd("EXISTS").arg("held-1").arg("held-2").query::<u32>(&mut next.connection());
        (count == Ok(2)).then_some(())
    });
    replicate(&next, None);
    replicate(&stage.server, Some(&next));
    proxy.redirect_to(next.port());
    let begun = boot_nanos();
    eventually("the leases' TTL has passed", || {
        (elapsed_between(begun, boot_nanos()) > millis(2 * TTL)).then_some(())
    });
    for lease in held {
        assert!(lease.is_held(), "the lease was lost");
        lease.release().unwrap();
    }
}

/// All open connections silently stop passing traffic.
fn silently_dropped_connections_are_replaced_together(stage: &Stage) {
    const RESPONSE_TIMEOUT: u64 = 1_500;
    const CALLERS: usize = 8;
    let proxy = Proxy::start(stage.server.port());
    let options =
        Fields::default().with("url", proxy.url()).with("response_timeout", RESPONSE_TIMEOUT);
    let party = stage.connect(stage.driver(0), &options).unwrap();
    // Concurrent acquires make blocking clients open a connection for each caller.
    let rule = proxy.hold("n0");
    let name = |number: usize| format!("n{number}");
    let all: Vec<_> = (0..CALLERS).map(|number| party.acquire(&name(number)).start()).collect();
    rule.await_caught();
    rule.forward();
    for waiting in &all {
        waiting.lease().release().unwrap();
    }
    proxy.black_hole_open_connections();
    let begun = boot_nanos();
    for number in 0..CALLERS {
        party.acquire(&name(number)).lease().release().unwrap();
    }
    let took = elapsed_between(begun, boot_nanos());
    // The calls must not wait for a timeout each.
    assert_within(took, millis(2 * RESPONSE_TIMEOUT) + SLACK);
}

fn assert_acquires_promptly(party: &Party) {
    let begun = boot_nanos();
    let lease = party.acquire("free").ttl(300).timeout(20_000).lease();
    let end = lease.claimed_until();
    // The first renewal has less than 100 ms to spare, which a busy machine can use up.
    if let Err(error) = lease.release() {
        assert!(error.loss() == Some("expired") && boot_nanos() >= end, "{}", error.message());
    }
    let took = elapsed_between(begun, boot_nanos());
    assert_within(took, SLACK);
}

/// Short TTLs work on a link with a round-trip time of 100 ms.
fn short_leases_survive_a_slow_link(stage: &Stage) {
    let proxy = Proxy::start(stage.server.port());
    proxy.set_latency(50);
    let party = stage.party_at(0, &proxy.url());
    assert_acquires_promptly(&party);
    let lease = party.acquire("x").ttl(1_000).lease();
    for _ in 0..3 {
        proxy.cut_all();
        let cut = boot_nanos();
        eventually("the lease's TTL has passed", || {
            (elapsed_between(cut, boot_nanos()) > millis(1_500)).then_some(())
        });
        assert!(lease.is_held(), "a connection reset ended the lease");
    }
    lease.release().unwrap();
    proxy.cut_all();
    assert_acquires_promptly(&party);
}

/// A timeout that is shorter than a round trip does not show that the server is down. Reconnecting
/// after each one would cut off the renewals.
fn short_timeouts_do_not_disturb_renewals(stage: &Stage) {
    const TTL: u64 = 2_000;
    let proxy = Proxy::start(stage.server.port());
    proxy.set_latency(100);
    let party = stage.party_at(0, &proxy.url());
    let lease = party.acquire("x").ttl(TTL).lease();
    let begun = boot_nanos();
    while elapsed_between(begun, boot_nanos()) < millis(2 * TTL) {
        let names = ["a", "b", "c", "d", "e"];
        let waiting = names.map(|name| party.acquire(name).timeout(40).start());
        for waiting in waiting {
            if let Ok(lease) = waiting.outcome() {
                lease.release().unwrap();
            }
        }
        assert!(lease.is_held(), "the short timeouts of other acquires ended the lease");
    }
    lease.release().unwrap();
}

/// Others can acquire the lock after the restart, so the holder must learn of the loss at once, and
/// not at its next renewal.
fn an_empty_restart_is_reported_promptly(stage: &Stage) {
    const TTL: u64 = 60_000;
    let party = stage.party(0);
    let (renewed, unrenewed) =
        (party.acquire("x").ttl(TTL).lease(), party.acquire("y").ttl(TTL).unrenewed().lease());
    stage.history.allow_overlap("x");
    stage.history.allow_overlap("y");
    stage.server.restart();
    let back = boot_nanos();
    for lease in [renewed, unrenewed] {
        assert_eq!(lease.lost().reason, "refused");
        let took = elapsed_between(back, boot_nanos());
        assert_within(took, millis(TTL / 6));
    }
}
