//! Connections that break, and scripts that the server forgets.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;
use fencelock_conformance::support::boot_nanos;
use fencelock_testserver::report::assert_within;

use crate::{SLACK, elapsed_between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("connections_killed_while_waiting", connections_killed_while_waiting)
        .on(Backend::Redis),
    Scenario::solo("a_holder_survives_killed_connections", a_holder_survives_killed_connections)
        .on(Backend::Redis),
    Scenario::pair(
        "sections_survive_repeatedly_killed_connections",
        sections_survive_repeatedly_killed_connections,
    )
    .on(Backend::Redis),
    Scenario::pair(
        "every_operation_survives_a_script_flush",
        every_operation_survives_a_script_flush,
    )
    .on(Backend::Redis),
    Scenario::pair(
        "sections_survive_repeated_script_flushes",
        sections_survive_repeated_script_flushes,
    )
    .on(Backend::Redis),
    Scenario::pair("a_waiter_survives_a_server_restart", a_waiter_survives_a_server_restart)
        .on(Backend::Redis),
];

fn kill_connections(stage: &Stage) {
    for kind in ["normal", "pubsub"] {
        stage.redis::<()>(&["CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes"]);
    }
}

fn connections_killed_while_waiting(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").lease();
    // With this TTL, the waiter's next heartbeat is 9 s away.
    let waiting = waiter.acquire("x").ttl(30_000).start();
    stage.await_queue("x", 1);
    kill_connections(stage);
    lease.release().unwrap();
    let next = waiting.lease();
    let took = elapsed_between(lease.claimed_until(), next.at);
    assert_within(took, SLACK);
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_holder_survives_killed_connections(stage: &Stage) {
    const TTL: u64 = 3_000;
    let party = stage.party(0);
    let lease = party.acquire("x").ttl(TTL).lease();
    kill_connections(stage);
    while elapsed_between(lease.at, boot_nanos()) < millis(TTL * 3 / 2) {
        assert!(lease.is_held());
    }
    kill_connections(stage);
    lease.release().unwrap();
    stage.assert_nothing_left("x");
    assert!(party.acquire("x").attempt().is_some());
}

fn sections_survive_repeatedly_killed_connections(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let sections = |party: &fencelock_conformance::party::Party| {
        party.acquire("x").timeout(15_000).sections(200)
    };
    let running = [sections(&a), sections(&b)];
    while running.iter().any(|sections| !sections.is_finished()) {
        kill_connections(stage);
        // Leave time for a release's retry to succeed, as a second failure would be reported.
        std::thread::sleep(millis(200));
    }
    for sections in running {
        sections.finish();
    }
    stage.await_free("x");
}

fn every_operation_survives_a_script_flush(stage: &Stage) {
    let flush = || stage.redis::<()>(&["SCRIPT", "FLUSH"]);
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(3_000).lease();
    flush();
    let waiting = waiter.acquire("x").start();
    stage.await_queue("x", 1);
    flush();
    lease.renew().unwrap();
    flush();
    // The background renewal must load its script again.
    while elapsed_between(lease.at, boot_nanos()) < millis(4_000) {
        assert!(lease.is_held());
    }
    flush();
    lease.release().unwrap();
    flush();
    waiting.lease().release().unwrap();
    stage.assert_nothing_left("x");
}

fn sections_survive_repeated_script_flushes(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let running = [
        a.acquire("x").timeout(15_000).sections(100),
        b.acquire("x").timeout(15_000).sections(100),
    ];
    while running.iter().any(|sections| !sections.is_finished()) {
        stage.redis::<()>(&["SCRIPT", "FLUSH"]);
    }
    for sections in running {
        sections.finish();
    }
    stage.assert_nothing_left("x");
}

fn a_waiter_survives_a_server_restart(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let lease = a.acquire("x").lease();
    let waiting = b.acquire("x").start();
    stage.await_queue("x", 1);
    // After this round trip, the waiter has read the reply that queued it. An acquire that never
    // got a reply may fail during the outage.
    b.inspect("x");
    // The restarted server has forgotten the holder, which voids mutual exclusion.
    stage.history.allow_overlap("x");
    stage.server.kill();
    assert!(!waiting.is_finished());
    stage.server.restart();
    let next = waiting.lease();
    assert!(next.fence > lease.fence);
    next.release().unwrap();
}
