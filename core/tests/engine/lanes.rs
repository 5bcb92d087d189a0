//! Callers' own connections: when they are opened, and what happens if that fails.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Instant;

use fencelock::blocking::{Client, Lock};
use fencelock::{ClientOptions, ErrorKind, LossReason};

use crate::common::{LONG_TTL, Stage, await_replica, eventually, patient};

#[test]
fn a_lazy_client_with_room_for_one_connection_renews_its_lease() {
    let stage = Stage::new();
    let mut admin = stage.server.connection();
    eventually("only the test is connected", || {
        let clients: String = redis::cmd("CLIENT").arg("LIST").query(&mut admin).unwrap();
        clients.lines().count() == 1
    });
    redis::cmd("CONFIG").arg(&["SET", "maxclients", "2"]).exec(&mut admin).unwrap();

    let client = Client::lazy(&stage.url(), ClientOptions::new()).unwrap();
    let lease = client.lock("a").acquire().unwrap();
    lease.renew().unwrap();
    redis::cmd("DEL").arg("a").exec(&mut admin).unwrap();
    let error = lease.renew().unwrap_err();
    assert_eq!((error.kind(), error.loss()), (ErrorKind::Lost, Some(LossReason::Refused)));
}

fn statistic(admin: &mut redis::Connection, name: &str) -> u64 {
    let info: redis::InfoDict = redis::cmd("INFO").query(admin).unwrap();
    info.get(name).unwrap()
}

/// Has 100 threads take locks in bursts, until `is_done`.
fn burst_until(lock: impl Fn(String) -> Lock + Sync, mut is_done: impl FnMut() -> bool) {
    eventually("the bursts have had their effect", || {
        std::thread::scope(|scope| {
            for number in 0..100 {
                let lock = lock(format!("a{number}")).ttl(LONG_TTL);
                scope.spawn(move || lock.try_acquire().unwrap().unwrap().release().unwrap());
            }
        });
        is_done()
    });
}

#[test]
fn any_number_of_threads_shares_a_few_connections() {
    let stage = Stage::new();
    let mut admin = stage.server.connection();
    let client = Client::connect_with(&stage.url(), patient()).unwrap();
    let before = statistic(&mut admin, "total_connections_received");
    let mut bursts = 0;
    burst_until(
        |name| client.lock(name),
        || {
            // The pause makes the calls of the next burst overlap.
            redis::cmd("CLIENT").arg(&["PAUSE", "50", "WRITE"]).exec(&mut admin).unwrap();
            bursts += 1;
            bursts == 10
        },
    );
    let opened = statistic(&mut admin, "total_connections_received") - before;
    assert!((1..8).contains(&opened), "{opened} connections were opened");
}

#[test]
fn a_full_server_fails_no_call_and_is_not_flooded() {
    let stage = Stage::new();
    let mut admin = stage.server.connection();
    let client = Client::connect_with(&stage.url(), patient()).unwrap();
    let mut set_limit = |limit| {
        redis::cmd("CONFIG").arg(&["SET", "maxclients", limit]).exec(&mut admin).unwrap();
    };
    let mut observer = stage.server.connection();
    set_limit("1");
    let (begun, mut rejected) = (Instant::now(), 0);
    burst_until(
        |name| client.lock(name),
        || {
            rejected = statistic(&mut observer, "rejected_connections");
            rejected >= 2
        },
    );
    assert!(rejected <= 1 + begun.elapsed().as_secs(), "{rejected} in {:?}", begun.elapsed());
    set_limit("100");
    stage.await_caller_connection(&client);
}

#[test]
fn callers_that_wait_for_replicas_share_one_connection() {
    let (stage, replica) = (Stage::new(), Stage::new());
    let () = replica.query(&format!("REPLICAOF 127.0.0.1 {}", stage.server.port()));
    await_replica(&stage.server);
    let client = Client::connect_with(&stage.url(), patient()).unwrap();
    replica.server.pause();
    std::thread::scope(|scope| {
        for number in 0..100 {
            let lock = client.lock(format!("a{number}")).ttl(LONG_TTL).min_replicas(1);
            scope.spawn(move || assert_eq!(lock.acquire().unwrap().replicas(), 1));
        }
        eventually("all wait", || stage.query::<Vec<String>>("KEYS a*").len() == 100);
        let connections = stage.connections();
        replica.server.resume();
        // The replica has a connection, too.
        assert!(connections.len() <= 8 + 1, "{connections:#?}");
    });
}

mod ci {
    use super::*;

    #[test]
    fn idle_connections_of_threads_close() {
        let stage = Stage::new();
        let client = Client::connect(&stage.url()).unwrap();
        stage.await_caller_connection(&client);
        eventually("only the shared connection is left", || stage.connections().len() == 1);
        stage.await_caller_connection(&client);
    }
}
