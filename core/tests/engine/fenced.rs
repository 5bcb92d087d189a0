//! Fenced commands: their keys, fixed expiries, servers that refuse writes, and the crate `redis`.
//! The scenarios have the refusals of leases.
#![cfg(feature = "redis")]
#![expect(clippy::panic, reason = "a test fails by panicking")]

use std::net::TcpListener;
use std::time::Duration;

use fencelock::TokenAction::{Add, Release, Replace, Set};
use fencelock::blocking::Client;
use fencelock::fenced::{Fenced, RunError};
use fencelock::{ErrorKind, Expiry, LockSettings};
use fencelock_testserver::TestCluster;
use redis::{Cmd, Value};

use crate::common::Stage;
use crate::either::Kind;

const HOUR: Duration = Duration::from_secs(3600);

/// Runs commands that are written as in `GET a;DEL a`.
fn run(stage: &Stage, fenced: &Fenced<'_>, commands: &str) -> Result<Vec<Value>, RunError> {
    let command = |text: &str| Cmd::new().arg(text.split(' ').collect::<Vec<_>>()).clone();
    let commands: Vec<_> = commands.split(';').map(command).collect();
    fenced.run(&mut stage.server.connection(), &commands)
}

/// Whether the server accepts a write under this fence of the lock `a`.
fn may_write(stage: &Stage, fence: u64) -> bool {
    match run(stage, &Fenced::with_fence("a", fence), "INCR n") {
        Ok(_) => true,
        Err(RunError::Lock(error)) if error.kind() == ErrorKind::Lost => false,
        Err(error) => panic!("{error}"),
    }
}

fn fixed(expiry: Expiry, token: Option<&str>) -> LockSettings {
    let token = token.map(|token| token.as_bytes().into());
    LockSettings { expiry: Some(expiry), token, ..LockSettings::default() }
}

#[track_caller]
fn assert_server_error(ran: &Result<Vec<Value>, RunError>, code: &str) {
    assert!(matches!(&ran, Err(RunError::Redis(error)) if error.code() == Some(code)), "{ran:?}");
}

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

#[test]
fn the_holder_of_a_fixed_expiry_writes_until_its_release_also_after_changes() {
    let stage = Stage::new();
    let client = Kind::Native.connect(&stage.url()).unwrap();
    let mut former = 1;
    for settings in [
        fixed(Expiry::After(HOUR), None),
        fixed(Expiry::Never, None),
        fixed(Expiry::After(HOUR), Some("job ~@1")),
        fixed(Expiry::Never, Some("job ~@1")),
        // A lease gets a fixed expiry by its first change.
        LockSettings { ttl: Some(HOUR), ..LockSettings::default() },
    ] {
        let lease = client.acquire("a", &settings).unwrap();
        let (fence, token) = (lease.fence(), lease.abandon());
        assert!(may_write(&stage, fence) && !may_write(&stage, former), "{settings:?}");
        let for_an_hour = Set(Expiry::After(HOUR));
        for change in
            [Add(5000), for_an_hour, Add(-5000), Replace(HOUR * 2), Set(Expiry::Never), for_an_hour]
        {
            client.act("a", &token, change).unwrap().unwrap();
            assert!(may_write(&stage, fence), "{settings:?} after {change:?}");
        }
        client.act("a", &token, Release).unwrap().unwrap();
        assert!(!may_write(&stage, fence));
        former = fence;
    }
}

#[test]
fn a_former_holder_is_refused_if_another_library_takes_its_chosen_token() {
    let stage = Stage::new();
    let client = Kind::Native.connect(&stage.url()).unwrap();
    let take = |expiry| {
        stage.query::<()>("DEL a");
        let lease = client.acquire("a", &fixed(expiry, Some("job"))).unwrap();
        (lease.fence(), lease.abandon()).0
    };
    let act = |action| client.act("a", "job", action).unwrap().unwrap();
    let assert_refused_after = |fence, theirs: &str| {
        stage.query::<()>(theirs);
        assert!(!may_write(&stage, fence), "{theirs}");
        for change in [Add(5000), Set(Expiry::After(HOUR)), Set(Expiry::Never)] {
            act(change);
            assert!(!may_write(&stage, fence), "{theirs}, then {change:?}");
        }
    };
    let fence = take(Expiry::After(HOUR));
    stage.query::<()>("SET a other KEEPTTL");
    assert!(!may_write(&stage, fence));
    for theirs in ["SET a job PX 3600000", "SET a job"] {
        assert_refused_after(take(Expiry::After(HOUR)), theirs);
        let fence = take(Expiry::After(HOUR));
        act(Replace(HOUR));
        assert_refused_after(fence, theirs);
        let fence = take(Expiry::Never);
        act(Release);
        assert_refused_after(fence, theirs);
    }
}

#[test]
fn a_full_server_runs_no_command_if_one_needs_memory() {
    let stage = Stage::new();
    let lease = Client::connect(&stage.url()).unwrap().lock("a").ttl(HOUR).acquire().unwrap();
    let marked = lease.fenced().mark("mark");
    run(&stage, &marked, "SADD open 17 18").unwrap();
    stage.query::<()>("CONFIG SET maxmemory 1");
    for fenced in [lease.fenced(), marked] {
        for commands in ["SADD paid 17", "SADD paid 17;SREM open 17", "SREM open 17;SADD paid 17"] {
            assert_server_error(&run(&stage, &fenced, commands), "OOM");
        }
    }
    let newer = Fenced::with_fence("a", lease.fence() + 1).mark("mark");
    assert_server_error(&run(&stage, &newer, "DEL open"), "OOM");
    assert!(!may_write(&stage, lease.fence() - 1));
    let freeing = run(&stage, &lease.fenced(), "SCARD open;EXISTS paid;DEL open").unwrap();
    assert_eq!(freeing, [2, 0, 1].map(Value::Int));
}

#[test]
fn a_replica_answers_writes_with_its_own_error_even_without_the_lock() {
    let (stage, silent_primary) = (Stage::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let client = Kind::Native.connect(&stage.url()).unwrap();
    let fence = client
        .acquire("a", &fixed(Expiry::Never, None))
        .map(|lease| (lease.fence(), lease.abandon()));
    let fence = fence.unwrap().0;
    stage.query::<()>(&format!(
        "REPLICAOF 127.0.0.1 {}",
        silent_primary.local_addr().unwrap().port()
    ));
    let (holder, unknown) = (Fenced::with_fence("a", fence), Fenced::with_fence("b", fence));
    for fenced in [&holder, &unknown, &holder.clone().mark("mark")] {
        for commands in ["INCR n", "GET n;DEL n"] {
            assert_server_error(&run(&stage, fenced, commands), "READONLY");
        }
    }
    assert_eq!(run(&stage, &holder, "GET n;EXISTS n").unwrap(), [Value::Nil, Value::Int(0)]);
    assert!(matches!(run(&stage, &unknown, "GET n"), Err(RunError::Lock(_))));
}

#[test]
fn a_user_with_few_permissions_writes_and_gets_the_refusal_of_a_full_server() {
    let stage = Stage::new();
    let lease = Client::connect(&stage.url()).unwrap().lock("a").ttl(HOUR).acquire().unwrap();
    stage.query::<()>("ACL SETUSER app on >secret ~* -@all +eval +evalsha +get +sadd +srem");
    let mut connection = stage.server.connection();
    redis::cmd("AUTH").arg("app").arg("secret").exec(&mut connection).unwrap();
    let mut pay =
        || lease.fenced().run(&mut connection, &[Cmd::sadd("paid", 17), Cmd::srem("open", 17)]);
    assert_eq!(pay().unwrap(), [1, 0].map(Value::Int));
    stage.query::<()>("SADD open 17");
    stage.query::<()>("CONFIG SET maxmemory 1");
    assert_server_error(&pay(), "OOM");
    assert_eq!(stage.query::<u64>("SCARD open"), 1);
}
