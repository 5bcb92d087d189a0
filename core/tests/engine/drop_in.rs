//! Leases that any client renews and releases by their owner token.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use fencelock::blocking::{Client, Lease};
use fencelock::{ClientOptions, ErrorKind, Expiry, LockSettings, LossReason};
use fencelock_testserver::{TestEnsemble, TestPostgres, TestServer, create_dir};

use crate::common::{Stage, await_replica, await_too_few_replicas, connect_patiently, eventually};

const MINUTE: Duration = Duration::from_secs(60);

fn expiring(client: &Client, name: &str) -> Lease {
    client.lock(name).ttl(MINUTE).renew(false).acquire().unwrap()
}

/// How many whole minutes the server still keeps a lock, rounded up.
fn minutes_left(client: &Client, name: &str) -> u64 {
    client.inspect(name).unwrap().holders[0].remaining.unwrap().as_secs().div_ceil(60)
}

fn assert_token_renews_and_releases(client: &Client, other: &Client) {
    let lease = expiring(client, "passed");
    let token = lease.owner_token();
    lease.abandon();
    assert!(other.renew_by_token("passed", &token, 5 * MINUTE, None).unwrap());
    assert!(other.renew_by_token("passed", &token, MINUTE, None).unwrap());
    // An acquire shortens a key that outlasts its recorded TTL, so the renewal must be recorded.
    assert!(client.lock("passed").try_acquire().unwrap().is_none());
    assert_eq!(minutes_left(other, "passed"), 5);
    let next = thread::scope(|threads| {
        let waiter = threads.spawn(|| client.lock("passed").acquire().unwrap());
        eventually("a waiter", || other.inspect("passed").unwrap().waiters == 1);
        assert!(other.release_by_token("passed", &token, None).unwrap());
        waiter.join().unwrap()
    });
    assert!(!other.release_by_token("passed", &token, None).unwrap());
    assert!(!other.renew_by_token("passed", &token, MINUTE, None).unwrap());
    next.release().unwrap();
}

fn assert_token_operations_work(url: &str) {
    let (client, other) = (connect_patiently(url).unwrap(), connect_patiently(url).unwrap());
    assert_token_renews_and_releases(&client, &other);
    let slot = client.lock("slots").slots(2).renew(false).acquire().unwrap();
    slot.abandon();
    assert!(other.renew_by_token("slots", &slot.owner_token(), 3 * MINUTE, None).unwrap());
    assert_eq!(minutes_left(&other, "slots"), 3);
    assert!(other.release_by_token("slots", &slot.owner_token(), None).unwrap());
    assert!(other.inspect("slots").unwrap().holders.is_empty());
}

#[test]
fn on_redis() {
    let stage = Stage::new();
    assert_token_operations_work(&stage.url());
}

#[test]
fn on_postgres() {
    let server = TestPostgres::start_with(&[]);
    assert_token_operations_work(&server.url());
}

#[test]
fn in_a_file() {
    let folder = create_dir();
    assert_token_operations_work(&format!("file:{}/locks.db", folder.display()));
    std::fs::remove_dir_all(folder).unwrap();
}

#[test]
fn zookeeper_refuses_a_release_by_token() {
    let ensemble = TestEnsemble::start(1, 2000);
    let client = Client::connect(&ensemble.url()).unwrap();
    let lease = client.lock("a").renew(false).acquire().unwrap();
    let refused = client.release_by_token("a", &lease.owner_token(), None).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Unsupported);
    lease.release().unwrap();
}

#[test]
fn bad_input_changes_nothing_and_reveals_no_token() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let lease = expiring(&client, "a");
    let token = lease.owner_token();
    assert_eq!(stage.query::<String>("GET a"), token);
    for ttl in [Duration::ZERO, 25 * 60 * MINUTE] {
        let refused = client.renew_by_token("a", &token, ttl, None).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::InvalidArgument);
    }
    let refused = client.release_by_token("a", &format!("{token}x"), None).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::InvalidArgument);
    assert!(!format!("{refused} {refused:?}").contains(&token));
    assert_eq!(minutes_left(&client, "a"), 1);
}

#[test]
fn a_holder_in_the_same_client_is_notified_of_a_release_by_its_token() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let lease = expiring(&client, "a");
    assert!(client.release_by_token("a", &lease.owner_token(), None).unwrap());
    assert_eq!(lease.loss(), Some(LossReason::Refused));
}

#[test]
fn a_renewal_by_token_succeeds_only_when_replicated() {
    let (primary, replica) = (Stage::new(), Stage::new());
    replica.query::<()>(&format!("REPLICAOF 127.0.0.1 {}", primary.server.port()));
    await_replica(&primary.server);
    let client = Client::connect(&format!("{}?min_replicas=1", primary.url())).unwrap();
    let lease = expiring(&client, "a");
    lease.abandon();
    assert!(client.renew_by_token("a", &lease.owner_token(), 5 * MINUTE, None).unwrap());
    assert!(replica.query::<u64>("TTL a") > 240);
    replica.server.pause();
    await_too_few_replicas("0 of 1", || {
        client.renew_by_token("a", &lease.owner_token(), 9 * MINUTE, None)
    });
    replica.server.resume();
}

#[test]
fn a_request_by_token_outlasts_a_restart() {
    let stage = Stage { server: TestServer::start_durable() };
    let client = Client::connect(&stage.url()).unwrap();
    let options = ClientOptions::new().response_timeout(MINUTE);
    let other = Client::connect_with(&stage.url(), options).unwrap();
    let tokens = ["a", "b"].map(|name| {
        let lease = expiring(&client, name);
        lease.abandon();
        lease.owner_token()
    });
    stage.server.kill();
    // The interrupt callback runs only during a call, so the server restarts while the call retries.
    let asked = AtomicU32::new(0);
    let restart_later = || {
        if asked.fetch_add(1, Ordering::Relaxed) == 3 {
            stage.server.restart();
        }
        false
    };
    assert!(other.release_by_token("a", &tokens[0], Some(&mut &restart_later)).unwrap());
    assert!(stage.is_clean("a"));
    stage.server.kill();
    asked.store(0, Ordering::Relaxed);
    assert!(other.renew_by_token("b", &tokens[1], 5 * MINUTE, Some(&mut &restart_later)).unwrap());
    assert_eq!(minutes_left(&other, "b"), 5);
}

#[test]
fn a_lone_waiter_leaves_the_holder_time_to_commit() {
    const INTERVAL: Duration = Duration::from_millis(200);
    let stage = Stage::new();
    for url in [stage.url(), format!("file:{}", create_dir().join("locks.db").display())] {
        let (holder, other) = (connect_patiently(&url).unwrap(), connect_patiently(&url).unwrap());
        for expiry in [None, Some(Expiry::After(MINUTE))] {
            let held = expiring(&holder, "a");
            let settings =
                LockSettings { expiry, poll_interval: Some(INTERVAL), ..LockSettings::default() };
            let lock = other.lock("a").settings(&settings);
            let began = Instant::now();
            let waiter = thread::spawn(move || (lock.acquire().unwrap(), Instant::now()));
            eventually("a waiter", || holder.inspect("a").unwrap().waiters == 1);
            assert!(began.elapsed() >= INTERVAL, "the waiter sleeps before it joins the queue");
            let released = Instant::now();
            held.release().unwrap();
            let (lease, granted) = waiter.join().unwrap();
            assert!(granted >= released + INTERVAL / 4, "the hand-over waits for a retry");
            lease.release().unwrap();
        }
    }
}
