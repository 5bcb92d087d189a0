//! A server that stalls, runs out of memory, or keeps closing the connections that deliver grants.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::party::{MINUTES, Party, SectionLoop};
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;

use crate::scaled;
use crate::time::{RENEWED_TTL, assert_throughout, elapsed_between, millis};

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
    let waiting = party.acquire("x").timeout(MINUTES).start();
    assert_throughout(500, || !waiting.is_finished());
    end_outage();
    waiting.lease().release().unwrap();
}

fn an_acquire_outlives_a_restart(stage: &Stage) {
    let party = stage.party(0);
    party.acquire("x").lease().release().unwrap();
    // With its data, the restarted server pauses only briefly.
    stage.redis::<()>(&["SAVE"]);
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
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(RENEWED_TTL).lease();
    let waiting = waiter.acquire("x").start();
    stage.await_queue("x", 1);
    // After this round trip, the waiter has read the reply that queued it.
    waiter.inspect("x");
    let paused = boot_nanos();
    stage.server.pause();
    assert_eq!(lease.lost().reason, "expired");
    eventually("two TTLs have passed", || {
        (elapsed_between(paused, boot_nanos()) > 2 * millis(RENEWED_TTL)).then_some(())
    });
    assert!(!lease.is_held());
    assert!(!waiting.is_finished(), "the lock should not be granted during the outage");
    stage.server.resume();
    let next = waiting.lease();
    assert!(next.fence > lease.fence);
    assert!(!lease.is_held(), "a lost lease should stay lost");
    next.release().unwrap();
    stage.await_free("x");
}

/// Holders and waiters carry on, new acquires fail, and nothing is granted wrongly.
fn holders_and_waiters_survive_out_of_memory(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    waiter.acquire("warm").lease().release().unwrap();
    let lease = holder.acquire("x").ttl(RENEWED_TTL).lease();
    let waiting = waiter.acquire("x").ttl(RENEWED_TTL).start();
    stage.await_queue("x", 1);
    stage.redis::<()>(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    stage.redis::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    // The holder's renewals and the waiter's heartbeats fall due meanwhile.
    assert_throughout(RENEWED_TTL, || lease.is_held());
    assert_eq!(waiter.acquire("y").attempt_error().kind, "unavailable");
    assert_eq!(stage.holder_token("y"), None);
    assert!(lease.is_held() && !waiting.is_finished());
    lease.release().unwrap();
    assert!(stage.holder_token("x").is_some(), "the waiter was passed over");
    let next = waiting.lease();
    next.renew().unwrap();
    next.release().unwrap();
    stage.redis::<()>(&["CONFIG", "SET", "maxmemory", "0"]);
    waiter.acquire("y").lease().release().unwrap();
    stage.assert_nothing_left("x");
    stage.assert_nothing_left("y");
}

fn sections_survive_killed_push_connections(stage: &Stage) {
    let parties = [stage.party(0), stage.party(1)];
    for _ in 0..scaled(2, 20) {
        let lease = parties[0].acquire("x").lease();
        let running = parties.each_ref().map(|party| party.acquire("x").sections(50));
        stage.await_queue("x", 2);
        lease.release().unwrap();
        eventually("a push connection is killed", || {
            (stage.redis::<u64>(&["CLIENT", "KILL", "TYPE", "pubsub"]) > 0).then_some(())
        });
        running.into_iter().for_each(SectionLoop::finish);
    }
    stage.await_free("x");
}
