//! Networks and servers as production has them: a fail-over by hand, a firewall that forgets its flows,
//! a slow link that breaks, a server that comes back without its memory.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::kit::boot_nanos;
use fencelock_conformance::line::Fields;
use fencelock_conformance::party::Party;
use fencelock_conformance::proxy::Proxy;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_testserver::TestServer;
use fencelock_testserver::report::assert_within;

use crate::{SLACK, between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("the_name_leads_to_another_server", the_name_leads_to_another_server)
        .on(Backend::Redis),
    Scenario::solo("renewals_follow_the_name", renewals_follow_the_name).on(Backend::Redis),
    Scenario::pair("the_old_server_is_met_by_a_release", the_old_server_is_met_by_a_release)
        .on(Backend::Redis),
    Scenario::solo("a_proxy_says_too_much", a_proxy_says_too_much).on(Backend::Redis),
    Scenario::solo("a_firewall_forgets_its_flows", a_firewall_forgets_its_flows).on(Backend::Redis),
    Scenario::solo("short_leases_on_a_slow_link", short_leases_on_a_slow_link).on(Backend::Redis),
    Scenario::solo("short_waits_on_a_slow_link", short_waits_on_a_slow_link).on(Backend::Redis),
    Scenario::solo("a_server_that_forgot_its_leases", a_server_that_forgot_its_leases)
        .on(Backend::Redis),
];

fn replicate(replica: &TestServer, of: Option<&TestServer>) {
    let port = of.map_or_else(|| "ONE".to_owned(), |of| of.port().to_string());
    let host = if of.is_some() { "127.0.0.1" } else { "NO" };
    let mut command = redis::cmd("REPLICAOF");
    command.arg(host).arg(port).exec(&mut replica.connection()).unwrap();
}

/// Another server takes over, with a lease that is held, and the name leads there. The old one goes on answering,
/// and refuses to write.
fn take_over(stage: &Stage, proxy: &Proxy, next: &TestServer) {
    replicate(next, Some(&stage.server));
    eventually("the replica has the lease", || {
        redis::cmd("GET").arg("held").query::<Option<String>>(&mut next.connection()).unwrap()
    });
    replicate(next, None);
    replicate(&stage.server, Some(next));
    proxy.lead_to(next.port());
}

fn the_old_server_is_met_by_a_release(stage: &Stage) {
    let (proxy, next) = (Proxy::start(stage.server.port()), TestServer::start());
    let party = stage.party_at(0, &proxy.url());
    let held = party.acquire("held").ttl(60_000).lease();
    take_over(stage, &proxy, &next);
    let taken = stage.party_at(1, &next.url()).acquire("x").ttl(60_000).lease();
    held.release().unwrap();
    let waiting = party.acquire("x").start();
    eventually("it waits", || {
        let waiters = redis::cmd("ZCARD").arg("{x}:fl:q").query::<u64>(&mut next.connection());
        (waiters.unwrap() == 1).then_some(())
    });
    let begun = boot_nanos();
    taken.release().unwrap();
    waiting.lease().release().unwrap();
    let took = between(begun, boot_nanos());
    // A waiter that was passed over would take longer.
    assert_within(took, SLACK);
}

/// One answer too many, and each later request would get the answer of the one before.
fn a_proxy_says_too_much(stage: &Stage) {
    let proxy = Proxy::start(stage.server.port());
    let party = stage.party_at(0, &proxy.url());
    stage.redis::<()>(&["SET", "theirs", "somebody", "PX", "60000"]);
    let exists = |lock: &str| stage.redis::<bool>(&["EXISTS", lock]);
    for number in 0..4 {
        let spoilt = format!("spoilt-{number}");
        let rule = match number % 2 {
            0 => proxy.repeat_reply(&spoilt),
            _ => proxy.say_more_than_the_reply(&spoilt),
        };
        let mut leases = vec![party.acquire(&spoilt).attempt().expect("it is free")];
        rule.done();
        for name in ["a", "b", "c"] {
            leases.push(party.acquire(name).attempt().expect("it is free"));
            assert!(party.acquire("theirs").attempt().is_none(), "somebody else has it");
        }
        assert!([&*spoilt, "a", "b", "c"].into_iter().all(exists));
        for lease in leases {
            lease.release().unwrap();
        }
        assert!(![&*spoilt, "a", "b", "c"].into_iter().any(exists));
    }
}

fn the_name_leads_to_another_server(stage: &Stage) {
    let (proxy, next) = (Proxy::start(stage.server.port()), TestServer::start());
    let party = stage.party_at(0, &proxy.url());
    let held = party.acquire("held").ttl(60_000).lease();
    take_over(stage, &proxy, &next);
    // The first to meet the old server is led on, too.
    let lease = party.acquire("x").attempt().expect("it is free");
    let held_there =
        |lock: &str| redis::cmd("EXISTS").arg(lock).query::<bool>(&mut next.connection()).unwrap();
    assert!(held_there("x"));
    lease.release().unwrap();
    held.renew().unwrap();
    held.release().unwrap();
    assert!(!held_there("x") && !held_there("held"));
}

/// Nothing but renewals is asked for, and one request renews several leases.
fn renewals_follow_the_name(stage: &Stage) {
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
    proxy.lead_to(next.port());
    let begun = boot_nanos();
    eventually("their TTL is over", || {
        (between(begun, boot_nanos()) > millis(2 * TTL)).then_some(())
    });
    for lease in held {
        assert!(lease.is_held(), "it was lost");
        lease.release().unwrap();
    }
}

/// Nothing that was open passes anything any more, and nobody says so.
fn a_firewall_forgets_its_flows(stage: &Stage) {
    const ANSWER: u64 = 1_500;
    const MANY: usize = 8;
    let proxy = Proxy::start(stage.server.port());
    let options = Fields::default().with("url", proxy.url()).with("response_timeout", ANSWER);
    let party = stage.connect(stage.driver(0), &options).unwrap();
    // Each on a connection of its own, where callers block.
    let rule = proxy.hold("n0");
    let name = |number: usize| format!("n{number}");
    let all: Vec<_> = (0..MANY).map(|number| party.acquire(&name(number)).start()).collect();
    rule.caught();
    rule.let_go();
    for waiting in &all {
        waiting.lease().release().unwrap();
    }
    proxy.forget_flows();
    let begun = boot_nanos();
    for number in 0..MANY {
        party.acquire(&name(number)).lease().release().unwrap();
    }
    let took = between(begun, boot_nanos());
    // The calls must not wait for a timeout each.
    assert_within(took, millis(2 * ANSWER) + SLACK);
}

fn gets_free_lock(party: &Party) {
    let begun = boot_nanos();
    party.acquire("free").ttl(300).timeout(20_000).lease().release().unwrap();
    let took = between(begun, boot_nanos());
    assert_within(took, SLACK);
}

/// 100 ms there and back.
fn short_leases_on_a_slow_link(stage: &Stage) {
    let proxy = Proxy::start(stage.server.port());
    proxy.slow_down(50);
    let party = stage.party_at(0, &proxy.url());
    gets_free_lock(&party);
    let lease = party.acquire("x").ttl(1_000).lease();
    for _ in 0..3 {
        proxy.cut_all();
        let cut = boot_nanos();
        eventually("its TTL is over", || {
            (between(cut, boot_nanos()) > millis(1_500)).then_some(())
        });
        assert!(lease.is_held(), "a reset has cost it");
    }
    lease.release().unwrap();
    proxy.cut_all();
    gets_free_lock(&party);
}

/// Who gives up before an answer can come has not found out that the server is gone. To open the connections
/// anew would cut off the renewals.
fn short_waits_on_a_slow_link(stage: &Stage) {
    const TTL: u64 = 2_000;
    let proxy = Proxy::start(stage.server.port());
    proxy.slow_down(100);
    let party = stage.party_at(0, &proxy.url());
    let lease = party.acquire("x").ttl(TTL).lease();
    let begun = boot_nanos();
    while between(begun, boot_nanos()) < millis(2 * TTL) {
        let names = ["a", "b", "c", "d", "e"];
        let waiting = names.map(|name| party.acquire(name).timeout(40).start());
        for waiting in waiting {
            if let Ok(lease) = waiting.outcome() {
                lease.release().unwrap();
            }
        }
        assert!(lease.is_held(), "their hurry has cost it");
    }
    lease.release().unwrap();
}

/// Others can have the lock from then on, so its holder is to hear at once, and not at the next renewal.
fn a_server_that_forgot_its_leases(stage: &Stage) {
    const TTL: u64 = 60_000;
    let party = stage.party(0);
    let (renewed, unrenewed) =
        (party.acquire("x").ttl(TTL).lease(), party.acquire("y").ttl(TTL).unrenewed().lease());
    stage.history.forgive("x");
    stage.history.forgive("y");
    stage.server.restart();
    let back = boot_nanos();
    for lease in [renewed, unrenewed] {
        assert_eq!(lease.lost().reason, "refused");
        let took = between(back, boot_nanos());
        assert_within(took, millis(TTL / 6));
    }
}
