//! Connections that break, and scripts that the server forgets.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::party::SectionLoop;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};

use crate::scaled;
use crate::time::{RENEWED_TTL, assert_needs_no_heartbeat, millis};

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
    assert_needs_no_heartbeat(|_| {
        let lease = holder.acquire("x").lease();
        let waiting = waiter.acquire("x").start();
        stage.await_queue("x", 1);
        kill_connections(stage);
        lease.release().unwrap();
        let next = waiting.lease();
        next.release().unwrap();
    });
    stage.await_free("x");
}

fn a_holder_survives_killed_connections(stage: &Stage) {
    let party = stage.party(0);
    let lease = party.acquire("x").ttl(RENEWED_TTL).lease();
    kill_connections(stage);
    lease.await_renewal();
    kill_connections(stage);
    lease.release().unwrap();
    stage.assert_nothing_left("x");
    assert!(party.acquire("x").attempt().is_some());
}

fn sections_survive_repeatedly_killed_connections(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    // A release is sent four times at most. On a slow machine, more kills in one round could hit all.
    let kill_all_at_once = || stage.redis::<()>(&["CLIENT", "KILL", "USER", "default"]);
    for _ in 0..5 {
        let running = [&a, &b].map(|party| party.acquire("x").sections(scaled(10, 40)));
        kill_all_at_once();
        std::thread::sleep(millis(10));
        kill_all_at_once();
        for sections in running {
            sections.finish();
        }
    }
    stage.await_free("x");
}

fn every_operation_survives_a_script_flush(stage: &Stage) {
    let flush = || stage.redis::<()>(&["SCRIPT", "FLUSH"]);
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(RENEWED_TTL).lease();
    flush();
    let waiting = waiter.acquire("x").start();
    stage.await_queue("x", 1);
    flush();
    lease.renew().unwrap();
    flush();
    // The background renewal must load its script again.
    lease.await_renewal();
    flush();
    lease.release().unwrap();
    flush();
    waiting.lease().release().unwrap();
    stage.assert_nothing_left("x");
}

fn sections_survive_repeated_script_flushes(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let running =
        [a.acquire("x").sections(scaled(30, 100)), b.acquire("x").sections(scaled(30, 100))];
    eventually("the sections have ended", || {
        stage.redis::<()>(&["SCRIPT", "FLUSH"]);
        running.iter().all(SectionLoop::is_finished).then_some(())
    });
    for sections in running {
        sections.finish();
    }
    stage.assert_nothing_left("x");
}

fn a_waiter_survives_a_server_restart(stage: &Stage) {
    let [a, b] = [0, 1].map(|role| stage.party_at(role, &stage.server.url_without_pause()));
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
