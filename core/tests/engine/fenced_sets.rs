//! Fenced commands under several locks. The scenarios have the holder that is frozen.
#![cfg(feature = "redis")]
#![expect(clippy::panic, clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use fencelock::blocking::{Client, Leases, Lock};
use fencelock::fenced::{Fenced, RunError};
use fencelock::{Error, ErrorKind};
use fencelock_testserver::TestCluster;
use redis::{Cmd, Value};

use crate::common::{LONG_TTL, Stage, connect_patiently, eventually};

fn hold(client: &Client, locks: impl IntoIterator<Item = Lock>) -> Leases {
    client.lock_all(locks.into_iter().map(|lock| lock.ttl(LONG_TTL))).acquire().unwrap()
}

fn increment(stage: &Stage, leases: &Leases) -> Result<Vec<Value>, Error> {
    let commands = [Cmd::incr("n", 1), Cmd::get("none")];
    leases.fenced().run(&mut stage.server.connection(), &commands).map_err(|error| match error {
        RunError::Lock(error) => error,
        other => panic!("{other}"),
    })
}

#[track_caller]
fn assert_unsupported(fenced: &Fenced<'_>, lock: Option<&str>, advice: &str) {
    let error = fenced.script_call(&[]).unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::Unsupported, lock), "{error}");
    assert!(error.to_string().contains(advice), "{error}");
}

#[test]
fn a_refusal_names_the_lost_lock_and_ends_only_its_lease() {
    let stage = Stage::new();
    let client = connect_patiently(&format!("{}?prefix=p:", stage.url())).unwrap();
    for lost in [0, 1, 499] {
        let leases = hold(&client, (0..500).map(|number| client.lock(format!("n{number}"))));
        assert_eq!(increment(&stage, &leases).unwrap(), [Value::Int(1), Value::Nil]);
        // The client doesn't notice this before its next renewal.
        stage.query::<()>(&format!("DEL p:n{lost}"));
        let error = increment(&stage, &leases).unwrap_err();
        assert_eq!((error.kind(), error.lock()), (ErrorKind::Lost, Some(leases[lost].name())));
        assert_eq!(stage.query::<u64>("GETDEL n"), 1);
        eventually("the server confirms the loss", || !leases.is_held());
        assert_eq!(leases.iter().filter(|lease| lease.is_held()).count(), 499);
        assert_eq!(leases.release().unwrap_err().lock(), Some(leases[lost].name()));
    }
}

#[test]
fn a_set_of_two_clients_checks_each_kind_of_lock_until_it_is_released() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let other = connect_patiently(&format!("{}?prefix=p:", stage.url())).unwrap();
    for (key, name) in [("b", "b"), ("p:c", "c")] {
        let locks = [client.lock("a"), client.lock("b").shared(true), other.lock("c").slots(2)];
        let leases = hold(&client, locks);
        leases[0].release().unwrap();
        increment(&stage, &leases).unwrap();
        stage.query::<()>(&format!("DEL {key}"));
        assert_eq!(increment(&stage, &leases).unwrap_err().lock(), Some(name));
        leases.release().unwrap_err();
    }
    let leases = hold(&client, [client.lock("x"), other.lock("y")]);
    leases[0].release().unwrap();
    increment(&stage, &leases).unwrap();
    leases.release().unwrap();
    assert_eq!(increment(&stage, &leases).unwrap_err().kind(), ErrorKind::NotHeld);
    assert_eq!(increment(&stage, &Vec::new().into()).unwrap_err().kind(), ErrorKind::NotHeld);
    assert_eq!(stage.query::<u64>("GET n"), 3);
}

#[test]
fn what_one_script_cannot_check_is_refused_with_advice() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let large = hold(&client, (0..501).map(|number| client.lock(format!("n{number}"))));
    assert_unsupported(&large.fenced(), None, "500 locks");
    large[0].release().unwrap();
    increment(&stage, &large).unwrap();
    assert_unsupported(&large.fenced().mark("mark"), None, "a mark for each lock");

    let second_server = Stage::new();
    let connect = |url: &str| connect_patiently(url).unwrap();
    let second_database = format!("redis://127.0.0.1:{}/1", stage.server.port());
    for (lock, advice) in [
        (client.lock("b").linger(Duration::from_secs(1)), "turn linger off"),
        (connect("memory:").lock("b"), "not on Redis"),
        (connect(&second_server.url()).lock("b"), "by one client"),
        (connect(&second_database).lock("b"), "by one client"),
    ] {
        assert_unsupported(&hold(&client, [client.lock("a"), lock]).fenced(), Some("b"), advice);
    }
}

#[test]
fn in_a_cluster_the_locks_need_one_slot() {
    let cluster = TestCluster::start(3, 0);
    let client = connect_patiently(&cluster.url()).unwrap();
    let apart = hold(&client, ["a", "b"].map(|name| client.lock(name)));
    assert_unsupported(&apart.fenced(), Some("b"), "one hash tag");
    let together = hold(&client, ["{shop}:a", "{shop}:b", "shop"].map(|name| client.lock(name)));
    let mut connection = cluster.owner_of(cluster.slot_of("shop")).connection();
    let replies = together.fenced().run(&mut connection, &[Cmd::incr("{shop}:n", 1)]).unwrap();
    assert_eq!(replies, [Value::Int(1)]);
}
