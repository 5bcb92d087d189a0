//! Fenced commands: their keys, and the crate `redis`. The scenarios have the refusals.
#![cfg(feature = "redis")]

use fencelock::blocking::Client;
use fencelock::fenced::{Fenced, RunError};
use fencelock_testserver::TestCluster;
use redis::{Cmd, Value};

use crate::common::Stage;

#[test]
fn the_declared_keys_are_those_that_the_server_finds() {
    let stage = Stage::new();
    for command in [
        "set a 1",
        "HSET a f 1",
        "DEL a b c",
        "MSET a 1 b 2",
        "RENAME a b",
        "LMOVE a b LEFT RIGHT",
        "SMOVE a b member",
        "BITOP AND a b c",
        "ZUNION 2 a b WITHSCORES",
        "ZUNIONSTORE a 2 b c WEIGHTS 1 2",
        "OBJECT ENCODING a",
        "XGROUP CREATE a group $",
        "XREAD COUNT 1 STREAMS a b 0 0",
        "XREADGROUP GROUP streams worker STREAMS a >",
        "SORT a LIMIT 0 1 STORE b",
        "GEORADIUS a 1 2 3 km STOREDIST b",
    ] {
        let words = vec![command.split(' ').map(str::as_bytes).collect()];
        let mut call = Fenced::with_fence("x", 1).mark("mark").script_call(&words).unwrap();
        let mut found: Vec<Vec<u8>> = stage.query(&format!("COMMAND GETKEYS {command}"));
        // The order depends on the server's version.
        found.sort();
        call.keys[1..].sort();
        assert_eq!(call.keys[1..], found, "{command}");
    }
}

#[test]
fn a_key_in_another_slot_is_refused_before_any_write() {
    let cluster = TestCluster::start(3, 0);
    let lease = Client::connect(&cluster.url()).unwrap().lock("a").acquire().unwrap();
    let mut connection = cluster.owner_of(cluster.slot_of("a")).connection();
    let commands = [Cmd::set("{a}:n", 1), Cmd::del(&["{a}:other", "b"])];
    let error = lease.fenced().run(&mut connection, &commands).unwrap_err();
    assert!(matches!(&error, RunError::Redis(error) if error.code() == Some("CROSSSLOT")));
    assert_eq!(lease.fenced().run(&mut connection, &[Cmd::get("{a}:n")]).unwrap(), [Value::Nil]);
}

#[tokio::test]
async fn a_failed_command_returns_all_replies_and_bytes_stay_bytes() {
    let stage = Stage::new();
    let client = fencelock::Client::connect(&stage.url()).await.unwrap();
    let (lease, bytes) = (client.lock("a").acquire().await.unwrap(), b"\xff\0\r\n");
    let mut connection = stage.server.connection();
    let commands = [Cmd::set("k", bytes), Cmd::incr("k", 1), Cmd::get("k"), Cmd::get("none")];
    let ran = lease.fenced().run_async(&commands, async |call| call.query(&mut connection)).await;
    let Err(RunError::Command { error, replies }) = ran else { panic!("{ran:?}") };
    assert!(error.to_string().contains("command 2 has failed"), "{error}");
    assert_eq!(replies[0], Value::Okay);
    assert_eq!(replies[2..], [Value::BulkString(bytes.to_vec()), Value::Nil]);
}
