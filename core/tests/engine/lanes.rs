//! Callers' own connections: when they are opened, and what happens if that fails.
use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{ClientOptions, ErrorKind, LossReason};

use crate::common::{LONG_TTL, Stage, connection_id, eventually};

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

#[test]
fn a_thread_gets_a_connection_again_while_it_keeps_dropping_leases() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    stage.await_caller_connection(&client);
    let take = |number| client.lock(format!("a{number}")).ttl(LONG_TTL).acquire().unwrap();
    let mut leases: Vec<_> = (0..300).map(take).collect();
    let mut admin = stage.server.connection();
    let mut set_limit = |limit| {
        redis::cmd("CONFIG").arg(&["SET", "maxclients", limit]).exec(&mut admin).unwrap();
    };
    // The thread's connection ends, and the next one is refused.
    let mut own = stage.connections_that_ran("evalsha");
    own.retain(|line| line.contains(" sub=0 "));
    let () = stage.query(&format!("CLIENT KILL {}", connection_id(&own[0]).replace('=', " ")));
    set_limit("1");
    client.lock("b").acquire().unwrap().release().unwrap();
    set_limit("100");

    let mut count = || {
        let clients: String = redis::cmd("CLIENT").arg("LIST").query(&mut admin).unwrap();
        clients.lines().count()
    };
    let before = count();
    while count() == before {
        drop(leases.pop().expect("each release has prolonged the pause after the refusal"));
        std::thread::sleep(Duration::from_millis(50));
    }
}
