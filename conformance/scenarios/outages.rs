//! A server that stalls, runs out of memory, or keeps closing the connections that deliver grants.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::party::Party;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;
use fencelock_testserver::report::assert_within;

use crate::{SLACK, elapsed_between, millis, scaled};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair(
        "a_waiter_survives_a_server_pause_of_two_ttls",
        a_waiter_survives_a_server_pause_of_two_ttls,
    )
    .on(Backend::Redis),
    Scenario::pair(
        "holders_and_waiters_survive_out_of_memory",
        holders_and_waiters_survive_out_of_memory,
    )
    .on(Backend::Redis),
    Scenario::pair(
        "sections_survive_killed_push_connections",
        sections_survive_killed_push_connections,
    )
    .on(Backend::Redis),
    Scenario::solo("an_acquire_outlives_a_restart", an_acquire_outlives_a_restart)
        .on(Backend::Redis),
    Scenario::solo("an_acquire_outlives_a_busy_server", an_acquire_outlives_a_busy_server)
        .on(Backend::Redis),
    Scenario::solo("an_acquire_outlives_a_full_server", an_acquire_outlives_a_full_server)
        .on(Backend::Redis),
];

/// Asserts that an acquire keeps waiting during an outage, and succeeds after `end_outage`.
fn assert_acquire_survives(party: &Party, end_outage: impl FnOnce()) {
    let (begun, waiting) = (boot_nanos(), party.acquire("x").timeout(60_000).start());
    while elapsed_between(begun, boot_nanos()) < millis(500) {
        assert!(!waiting.is_finished(), "{:?}", waiting.outcome());
        std::thread::sleep(millis(5));
    }
    end_outage();
    waiting.lease().release().unwrap();
}

fn an_acquire_outlives_a_restart(stage: &Stage) {
    let party = stage.party(0);
    party.acquire("x").lease().release().unwrap();
    stage.server.kill();
    assert_acquire_survives(&party, || stage.server.restart());
}

fn an_acquire_outlives_a_busy_server(stage: &Stage) {
    let party = stage.party(0);
    party.acquire("x").lease().release().unwrap();
    stage.redis::<()>(&["CONFIG", "SET", "lua-time-limit", "1"]);
    let (mut observer, mut other) = (stage.server.connection(), stage.server.connection());
    let endless = std::thread::spawn(move || {
        redis::cmd("EVAL").arg("while true do end").arg(0).query::<()>(&mut other)
    });
    eventually("the server is busy", || {
        redis::cmd("PING").query::<String>(&mut observer).is_err().then_some(())
    });
    assert_acquire_survives(&party, || stage.redis::<()>(&["SCRIPT", "KILL"]));
    assert!(endless.join().unwrap().is_err(), "the endless script should have been killed");
}

fn an_acquire_outlives_a_full_server(stage: &Stage) {
    let party = stage.party(0);
    stage.redis::<()>(&["CONFIG", "SET", "maxclients", "1"]);
    for kind in ["pubsub", "normal"] {
        stage.redis::<u64>(&["CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes"]);
    }
    assert_acquire_survives(&party, || stage.redis::<()>(&["CONFIG", "SET", "maxclients", "1000"]));
}

fn a_waiter_survives_a_server_pause_of_two_ttls(stage: &Stage) {
    const TTL: u64 = 1_500;
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(TTL).lease();
    let waiting = waiter.acquire("x").ttl(10_000).start();
    stage.await_queue("x", 1);
    // After this round trip, the waiter has read the reply that queued it.
    waiter.inspect("x");
    let paused = boot_nanos();
    stage.server.pause();
    assert_eq!(lease.lost().reason, "expired");
    eventually("two TTLs have passed", || {
        (elapsed_between(paused, boot_nanos()) > 2 * millis(TTL)).then_some(())
    });
    assert!(!lease.is_held());
    assert!(!waiting.is_finished(), "the lock should not be granted during the outage");
    let resumed = boot_nanos();
    stage.server.resume();
    let next = waiting.lease();
    // The waiter gets the lock at its next heartbeat at the latest.
    let took = elapsed_between(resumed, next.at);
    assert_within(took, millis(10_000 / 3) + SLACK);
    assert!(next.fence > lease.fence);
    assert!(!lease.is_held(), "a lost lease should stay lost");
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

/// Holders and waiters carry on, new acquires fail, and nothing is granted wrongly.
fn holders_and_waiters_survive_out_of_memory(stage: &Stage) {
    const TTL: u64 = 3_000;
    let (holder, waiter) = (stage.party(0), stage.party(1));
    waiter.acquire("warm").lease().release().unwrap();
    let lease = holder.acquire("x").ttl(TTL).lease();
    let waiting = waiter.acquire("x").ttl(TTL).start();
    stage.await_queue("x", 1);
    stage.redis::<()>(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    stage.redis::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    // The holder's renewals and the waiter's heartbeats fall due during this loop.
    while elapsed_between(lease.at, boot_nanos()) < millis(TTL * 3 / 2) {
        assert!(lease.is_held());
    }
    assert_eq!(waiter.acquire("y").attempt_error().kind, "unavailable");
    assert_eq!(stage.holder_token("y"), None);
    assert!(lease.is_held() && !waiting.is_finished());
    lease.release().unwrap();
    let next = waiting.lease();
    let took = elapsed_between(lease.claimed_until(), next.at);
    assert_within(took, SLACK);
    next.renew().unwrap();
    next.release().unwrap();
    stage.redis::<()>(&["CONFIG", "SET", "maxmemory", "0"]);
    waiter.acquire("y").lease().release().unwrap();
    stage.assert_nothing_left("x");
    stage.assert_nothing_left("y");
}

fn sections_survive_killed_push_connections(stage: &Stage) {
    let parties = [stage.party(0), stage.party(1)];
    let (mut killed, mut last) = (0, boot_nanos());
    while killed < scaled(4, 40) {
        let running =
            parties.each_ref().map(|party| party.acquire("x").timeout(15_000).sections(50));
        while running.iter().any(|sections| !sections.is_finished()) {
            if elapsed_between(last, boot_nanos()) > millis(1_000) {
                last = boot_nanos();
                killed +=
                    stage.redis::<u64>(&["CLIENT", "KILL", "TYPE", "pubsub", "SKIPME", "yes"]);
            }
            std::thread::sleep(millis(5));
        }
        for sections in running {
            sections.finish();
        }
    }
    stage.await_free("x");
}
