//! Faults that are common in production: a manual failover, a firewall that drops its connection
//! table, a slow link, and a server that restarts without its data.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::lease::Lease;
use fencelock_conformance::proxy::Proxy;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;
use fencelock_testserver::TestServer;

use crate::time::{RENEWED_TTL, assert_throughout, elapsed_between, millis};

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
    let held = party.acquire("held").lease();
    fail_over(stage, &proxy, &next);
    let taken = stage.party_at(1, &next.url()).acquire("x").lease();
    held.release().unwrap();
    let waiting = party.acquire("x").start();
    eventually("a waiter is in the queue", || {
        let waiters = redis::cmd("ZCARD").arg("{x}:fl:q").query::<u64>(&mut next.connection());
        (waiters.unwrap() == 1).then_some(())
    });
    taken.release().unwrap();
    let is_handed_over = redis::cmd("EXISTS").arg("x").query::<bool>(&mut next.connection());
    assert!(is_handed_over.unwrap(), "the waiter was passed over");
    waiting.lease().release().unwrap();
}

/// After one extra reply, a naive client would pair each request with the previous one's reply.
fn an_extra_reply_does_not_shift_responses(stage: &Stage) {
    let proxy = Proxy::start(stage.server.port());
    let party = stage.party_at(0, &proxy.url());
    stage.redis::<()>(&["SET", "theirs", "somebody"]);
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
    let held = party.acquire("held").lease();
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
    let (proxy, next) = (Proxy::start(stage.server.port()), TestServer::start());
    let party = stage.party_at(0, &proxy.url());
    let held = ["held-1", "held-2"].map(|name| party.acquire(name).ttl(RENEWED_TTL).lease());
    replicate(&next, Some(&stage.server));
    eventually("the replica has the leases", || {
        let count =
            redis::cmd("EXISTS").arg("held-1").arg("held-2").query::<u32>(&mut next.connection());
        (count == Ok(2)).then_some(())
    });
    replicate(&next, None);
    replicate(&stage.server, Some(&next));
    proxy.redirect_to(next.port());
    assert_throughout(RENEWED_TTL, || held.iter().all(Lease::is_held));
    for lease in held {
        lease.release().unwrap();
    }
}

/// All open connections silently stop passing traffic.
fn silently_dropped_connections_are_replaced_together(stage: &Stage) {
    const CALLERS: usize = 8;
    let proxy = Proxy::start(stage.server.port());
    let party = stage.party_with_response_timeout(&proxy.url());
    // Concurrent acquires make blocking clients open a connection for each caller.
    let rule = proxy.hold("caller:0");
    let name = |number: usize| format!("caller:{number}");
    let all: Vec<_> = (0..CALLERS).map(|number| party.acquire(&name(number)).start()).collect();
    rule.await_caught();
    rule.forward();
    for waiting in &all {
        waiting.lease().release().unwrap();
    }
    proxy.black_hole_open_connections();
    for number in 0..CALLERS {
        party.acquire(&name(number)).lease().release().unwrap();
    }
    let delayed = (0..CALLERS).filter(|&number| proxy.has_black_holed(&name(number))).count();
    assert!(delayed <= 2, "{delayed} calls each tried a dead connection");
}

/// A timeout that is shorter than a round trip does not show that the server is down. Reconnecting
/// after each one would cut off the renewals.
fn short_timeouts_do_not_disturb_renewals(stage: &Stage) {
    let proxy = Proxy::start(stage.server.port());
    proxy.set_latency(100);
    let party = stage.party_at(0, &proxy.url());
    let lease = party.acquire("x").ttl(RENEWED_TTL).lease();
    let begun = boot_nanos();
    while elapsed_between(begun, boot_nanos()) < millis(RENEWED_TTL) {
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

/// Without a recovery pause, others can acquire the lock after the restart. So the holder must learn
/// of the loss at once, and not at its next renewal.
fn an_empty_restart_is_reported_promptly(stage: &Stage) {
    let party = stage.party_at(0, &stage.server.url_without_pause());
    let (renewed, unrenewed) = (party.acquire("x").lease(), party.acquire("y").unrenewed().lease());
    stage.history.allow_overlap("x");
    stage.history.allow_overlap("y");
    stage.server.restart();
    for lease in [renewed, unrenewed] {
        assert_eq!(lease.lost().reason, "refused");
    }
}
