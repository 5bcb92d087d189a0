//! Servers that answer, but refuse writes. Calls fail in time, and the recovery pause begins later.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use fencelock::blocking::Client;
use fencelock::{ErrorKind, LockSettings};
use fencelock_testserver::TestServer;

use crate::common::{
    FAILING_WAIT, LONG_TTL, Stage, await_return, closed_address, has_own_engine, patient,
};
use crate::either::{Kind, on_both_clients};
use crate::recovery_pause::{await_restored, take};

/// A server that refuses writes after each restart, until the test allows them. `None` for Redis 6.2,
/// whose scripts ignore that setting.
fn without_its_replica() -> Option<Stage> {
    let stage = Stage { server: TestServer::start_with(&["--min-replicas-to-write", "1"]) };
    allow_writes(&stage);
    (!stage.server.is_redis_6()).then_some(stage)
}

fn allow_writes(stage: &Stage) {
    stage.query::<()>("CONFIG SET min-replicas-to-write 0");
}

on_both_clients!(each_call_fails_with_the_reason_of_a_restarted_server);
fn each_call_fails_with_the_reason_of_a_restarted_server(kind: Kind) {
    let Some(stage) = without_its_replica() else { return };
    stage.server.restart();
    let url = stage.url();
    await_return(move || {
        let client = kind.connect(&url).unwrap();
        let periodic = LockSettings { every: Some(LONG_TTL), ..LockSettings::default() };
        let plain = LockSettings::default();
        for (settings, wait) in [(&plain, None), (&plain, Some(FAILING_WAIT)), (&periodic, None)] {
            let error = client.acquire_within("a", settings, wait).err().unwrap();
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
            assert!(error.to_string().contains("NOREPLICAS"), "{error}");
        }
        assert!(client.inspect("a").holder.is_none());
    });
}

#[test]
fn a_lease_is_restored_once_the_server_accepts_writes() {
    if !has_own_engine() {
        return;
    }
    let Some(stage) = without_its_replica() else { return };
    let client = Client::connect_with(&stage.url(), patient()).unwrap();
    let lease = take(client.lock("a"));
    stage.server.restart();
    // This wait outlasts a pause that would have begun with the first connection.
    let rival = Client::connect_with(&stage.url(), patient()).unwrap();
    let error = rival.lock("b").acquire_timeout(FAILING_WAIT).unwrap_err();
    assert!(error.to_string().contains("NOREPLICAS"), "{error}");
    allow_writes(&stage);
    await_restored(&rival, &lease);
}

#[test]
fn connect_accepts_a_full_or_read_only_server() {
    if !has_own_engine() {
        return;
    }
    let replica = format!("REPLICAOF 127.0.0.1 {}", closed_address().port());
    let causes = [
        ("CONFIG SET maxmemory 1", "OOM"),
        ("CONFIG SET min-replicas-to-write 1", "NOREPLICAS"),
        (&replica, "READONLY"),
    ];
    for (command, code) in causes {
        // A full server has its pause first. That limits the TTL, and so the wait for each response.
        let paused = format!("?recovery_pause={}s", FAILING_WAIT.as_secs());
        for (query, wait) in [("", FAILING_WAIT), (&paused, FAILING_WAIT * 2)] {
            let stage = Stage::new();
            // The scripts of Redis 6.2 write without the required replicas.
            if code == "NOREPLICAS" && stage.server.is_redis_6() {
                continue;
            }
            stage.query::<()>(command);
            let client = Client::connect_with(&(stage.url() + query), patient()).unwrap();
            assert!(client.inspect("a").unwrap().holder.is_none());
            let error = client.lock("a").ttl(FAILING_WAIT).acquire_timeout(wait).unwrap_err();
            assert!(error.to_string().contains(code), "{query}: {error}");
        }
    }
}
