//! Behaviour specific to `ZooKeeper` that needs neither another library nor a fault.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::thread;
use std::time::Duration;

use fencelock::blocking::{Client, Lease};
use fencelock::{Error, ErrorKind};
use fencelock_testserver::TestEnsemble;

use crate::common::{HANG_LIMIT, LONG_TTL, connect_patiently, eventually};

fn hold(client: &Client, name: &str, ttl: Duration) -> Lease {
    client.lock(name).ttl(ttl).acquire_timeout(HANG_LIMIT).unwrap()
}

/// The timeout that a session of its own has for this TTL.
fn timeout_for(ttl: Duration) -> Duration {
    let ms = u64::try_from(ttl.as_millis()).unwrap();
    Duration::from_millis(ms - ms / 12)
}

#[test]
fn computed_ttls_share_a_few_sessions_that_end_within_the_ttl() {
    let server = TestEnsemble::start(1, 2000);
    let client = connect_patiently(&server.url()).unwrap();
    let ttl = |number: u32| Duration::from_millis(20_100) + Duration::from_secs(3) * number;
    for number in 0..40 {
        hold(&client, "import", ttl(number)).release().unwrap();
    }
    // The TTLs fall, so that no session of an earlier lease is short enough for a later one.
    let leases: Vec<_> = (0..40)
        .rev()
        .map(|number| {
            let ttl = ttl(number) + Duration::from_millis(1);
            let lease = hold(&client, &format!("batch-{number}"), ttl);
            // A lease lasts for half of its session's timeout.
            assert!(lease.remaining() <= ttl / 2, "{ttl:?}: {:?}", lease.remaining());
            lease
        })
        .collect();
    let timeouts = server.session_timeouts();
    assert!((2..=10).contains(&timeouts.len()), "{timeouts:?}");
    assert!(leases.iter().all(Lease::is_held));
    client.close();
}

#[test]
fn a_few_ttls_and_all_round_ones_are_exact() {
    let server = TestEnsemble::start(1, 2000);
    let client = connect_patiently(&server.url()).unwrap();
    let ttls = [20, 30, 25, 35, 45, 55, 40, 60].map(Duration::from_secs);
    let _leases = ttls.map(|ttl| hold(&client, &format!("{ttl:?}"), ttl));
    let timeouts = server.session_timeouts();
    assert!(ttls.iter().all(|&ttl| timeouts.contains(&timeout_for(ttl))), "{timeouts:?}");
    client.close();
}

/// Connects a client whose locks are under `/orders`, as those of a program with Curator.
fn connect_below_orders(server: &TestEnsemble) -> Client {
    // With kazoo's layout, a lock's node stays.
    let creator = connect_patiently(&format!("{}?layout=kazoo", server.url())).unwrap();
    hold(&creator, "orders", LONG_TTL).release().unwrap();
    connect_patiently(&format!("{}/orders", server.url())).unwrap()
}

#[track_caller]
fn assert_names_nested_path(error: &Error) {
    assert_eq!(error.kind(), ErrorKind::Backend, "{error}");
    assert!(error.to_string().contains("the node /orders/17 exists"), "{error}");
}

#[test]
fn a_name_with_a_slash_is_refused_only_if_its_nested_path_exists() {
    let server = TestEnsemble::start(1, 2000);
    let _nested = hold(&connect_below_orders(&server), "17", LONG_TTL);
    for (query, name) in [("", "orders/17"), ("?prefix=orders/", "17")] {
        let client = connect_patiently(&format!("{}{query}", server.url())).unwrap();
        assert_names_nested_path(&client.lock(name).try_acquire().unwrap_err());
        assert_names_nested_path(&client.lock(name).acquire_timeout(HANG_LIMIT).unwrap_err());
        assert_names_nested_path(&client.lock(name).shared(true).acquire().unwrap_err());
        eventually("no claim stays", || client.inspect(name).unwrap().holders.is_empty());
    }
    let client = connect_patiently(&server.url()).unwrap();
    // The last names are no valid paths.
    for name in ["orders/18", "orders%2F17", "a/b/c", "orders/", "a//b", "a/..", "a/\0", "a/🔒"] {
        hold(&client, name, LONG_TTL).release().unwrap();
    }
}

#[test]
fn a_waiter_is_refused_if_the_nested_path_appears_while_it_waits() {
    let server = TestEnsemble::start(1, 2000);
    let client = connect_patiently(&server.url()).unwrap();
    let first = hold(&client, "orders/17", LONG_TTL);
    let lock = client.lock("orders/17").ttl(LONG_TTL);
    let waiter = thread::spawn(move || lock.acquire_timeout(HANG_LIMIT));
    eventually("a waiter", || client.inspect("orders/17").unwrap().waiters == 1);
    let _nested = hold(&connect_below_orders(&server), "17", LONG_TTL);
    assert_names_nested_path(&client.lock("orders/17").try_acquire().unwrap_err());
    first.release().unwrap();
    assert_names_nested_path(&waiter.join().unwrap().unwrap_err());
    eventually("no claim stays", || client.inspect("orders/17").unwrap().holders.is_empty());
}
