//! Backends that emulate a fixed expiry with a lease: what works, and which options they refuse.

use fencelock::TokenAction::{Add, Check, Release, Set};
use fencelock::{ErrorDetail, ErrorKind, Expiry, LockSettings, Result};
use fencelock_testserver::{TestEnsemble, TestPostgres, create_dir};

use super::{
    HOUR, MINUTE, assert_replaces_only_the_named_holder, endless, finish, fixed, minutes,
    minutes_left, queue, set, take, with_token,
};
use crate::common::{FAILING_WAIT, Stage, patient};
use crate::either::{Client, Kind, on_both_clients};

fn assert_refused<T>(result: Result<T>, feature: &str) {
    let error = result.err().unwrap();
    assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
    assert!(error.to_string().contains(feature), "{error}");
}

fn assert_refuses_redis_only_options(client: &Client, slots: Option<u32>) {
    let acquire = |settings| client.try_acquire("refused", &LockSettings { slots, ..settings });
    assert_refused(acquire(endless()), "without an expiry");
    assert_refused(acquire(fixed(25 * HOUR)), "above 24 h");
    assert_refused(acquire(with_token("job", fixed(HOUR))), "chosen token");
}

fn assert_fixed_expiry_is_a_lease(client: &Client, slots: Option<u32>) {
    assert_refuses_redis_only_options(client, slots);
    let settings = LockSettings { slots, ..fixed(10 * MINUTE) };
    let first = take(client, "a", &settings);
    assert_eq!(minutes_left(client, "a"), 10);
    let waiter = queue(client, "a", &settings, 1);
    assert!(client.act("a", &first, Release).unwrap().is_some());
    let offer = waiter.grant().unwrap().unwrap();
    assert!(client.inspect("a").holders[0].remaining.unwrap().as_secs() <= 10 && !offer.accept());
    let lease = finish(offer.resume());
    assert_eq!(minutes(lease.remaining()), 10);
    let token = lease.abandon();
    // Another caller's attempt must not cut the lease back to the length of its offer.
    assert!(client.try_acquire("a", &settings).unwrap().is_none());
    assert_eq!(minutes_left(client, "a"), 10, "[broken promise] the lease was cut short");
    for (action, expected) in [(Check, 10), (set(20 * MINUTE), 20), (Add(600_000), 30)] {
        let valid = client.act("a", &token, action).unwrap().unwrap();
        assert_eq!((minutes(valid), minutes_left(client, "a")), (expected, expected), "{action:?}");
        assert_eq!(client.act("a", &first, action).unwrap(), None);
    }
    assert_refused(client.act("a", &token, set(MINUTE)), "shorter");
    assert_refused(client.act("a", &token, Add(-1)), "shorter");
    assert_refused(client.act("a", &token, Set(Expiry::Never)), "without an expiry");
    assert_refused(client.act("a", &token, Add(86_400_000)), "above 24 h");
    assert_eq!(client.act("a", "unknown", Release).unwrap(), None);
    assert_eq!(minutes_left(client, "a"), 30);
    assert!(client.act("a", &token, Release).unwrap().is_some());
}

fn assert_fixed_expiry_works(url: &str) {
    let connect = || Kind::Native.connect_with(url, patient()).unwrap();
    let client = connect();
    assert_fixed_expiry_is_a_lease(&client, None);
    assert_fixed_expiry_is_a_lease(&client, Some(1));
    assert_replaces_only_the_named_holder(&client);
    take(&client, "outlasts", &fixed(HOUR));
    client.close();
    assert_eq!(minutes_left(&connect(), "outlasts"), 60);
}

#[test]
fn on_postgres() {
    let server = TestPostgres::start_with(&[]);
    assert_fixed_expiry_works(&server.url());
    let (client, mut session) =
        (Kind::Native.connect(&server.url()).unwrap(), server.session("postgres"));
    let lease = client.acquire("checked", &fixed(HOUR)).unwrap();
    session.run(&format!("BEGIN; SELECT fencelock.check('checked', {})", lease.fence()));
    lease.release().unwrap();
    let error = client.acquire_within("checked", &fixed(HOUR), Some(FAILING_WAIT)).err().unwrap();
    assert_eq!(error.detail(), Some(ErrorDetail::OpenTransaction), "{error}");
}

#[test]
fn on_postgres_a_step_back_of_the_clock_promises_no_more_than_the_ttl() {
    let server = TestPostgres::start_with(&[]);
    let client = Kind::Native.connect(&server.url()).unwrap();
    let token = take(&client, "a", &fixed(MINUTE));
    server.session("postgres").run("UPDATE fencelock.lock SET until = until + 3600e6");
    assert_eq!(minutes(client.act("a", &token, Check).unwrap().unwrap()), 1);
}

#[test]
fn in_a_file() {
    let folder = create_dir();
    assert_fixed_expiry_works(&format!("file:{}/locks.db", folder.display()));
    std::fs::remove_dir_all(folder).unwrap();
}

on_both_clients!(with_slots_on_redis);
fn with_slots_on_redis(kind: Kind) {
    let stage = Stage::new();
    assert_fixed_expiry_is_a_lease(&kind.connect(&stage.url()).unwrap(), Some(1));
}

#[test]
fn on_zookeeper_a_fixed_expiry_is_a_lease_without_renewal() {
    let ensemble = TestEnsemble::start(1, 2000);
    let client = Kind::Native.connect(&ensemble.url()).unwrap();
    assert_refuses_redis_only_options(&client, None);
    let first = client.acquire("a", &fixed(HOUR)).unwrap();
    let waiter = queue(&client, "a", &fixed(HOUR), 1);
    first.release().unwrap();
    let lease = waiter.grant().unwrap().unwrap();
    assert!(lease.accept());
    assert_refused(client.act("a", "token", Check), "ZooKeeper");
    let replaces = Some(client.inspect("a").holder.unwrap().id);
    assert_refused(client.try_acquire("a", &LockSettings { replaces, ..fixed(HOUR) }), "ZooKeeper");
    lease.release().unwrap();
}
