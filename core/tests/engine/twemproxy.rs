//! The real twemproxy, which hangs up at every command that it does not know.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use fencelock::ErrorKind;
use fencelock::blocking::{Client, Lease};
use fencelock_testserver::TestTwemproxy as Proxy;

use crate::common::{HANG_LIMIT, RENEWED_TTL, assert_holds_for, eventually};

fn connect(proxy: &Proxy) -> Client {
    Client::connect(&proxy.url()).unwrap()
}

#[test]
fn leases_are_renewed_and_handed_on() {
    let proxy = Proxy::start();
    let (holder, other) = (connect(&proxy), connect(&proxy));
    let take = |number| holder.lock(format!("job-{number}")).ttl(RENEWED_TTL).acquire().unwrap();
    let leases: Vec<_> = (0..16).map(take).collect();
    let lock = other.lock("job-0");
    let waiter = std::thread::spawn(move || lock.acquire().unwrap().fence());
    assert_holds_for(RENEWED_TTL, || leases.iter().all(Lease::is_held));
    assert!(other.lock("job-1").try_acquire().unwrap().is_none());
    eventually("a waiter is queued", || other.inspect("job-0").unwrap().waiters == 1);
    for lease in &leases {
        lease.release().unwrap();
    }
    assert!(waiter.join().unwrap() > leases[0].fence());
}

#[test]
fn errors_name_features_that_the_proxy_lacks() {
    let proxy = Proxy::start();
    let error = Client::connect(&format!("{}?db=1", proxy.url())).unwrap_err();
    assert!(error.to_string().contains("use database 0"), "{error}");
    let error = Client::connect(&format!("{}?recovery_pause=10s", proxy.url())).unwrap_err();
    assert!(error.to_string().contains("recovery_pause needs"), "{error}");

    let client = connect(&proxy);
    let error = client.lock("a").min_replicas(1).acquire_timeout(HANG_LIMIT).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
    assert!(error.to_string().contains("min_replicas"), "{error}");
    eventually("the lock is free", || client.inspect("a").unwrap().holder.is_none());
}

#[test]
fn a_hang_up_at_a_user_name_names_the_proxy() {
    let proxy = Proxy::start();
    for (query, advice) in [("", "no user name"), ("&db=1", "database 0 and no user name")] {
        let url = format!("{}?username=default&password=secret{query}", proxy.url());
        let error = Client::connect(&url).unwrap_err();
        assert!(error.to_string().contains(&format!("twemproxy, use {advice}")), "{error}");
        assert!(error.is_retryable(), "a server that restarts hangs up, too: {error}");
    }
}

#[test]
fn a_hang_up_at_a_listing_names_the_proxy() {
    let proxy = Proxy::start();
    let client = connect(&proxy);
    for error in [client.list("*", 1).unwrap_err(), client.server_info().unwrap_err()] {
        let text = error.to_string();
        assert!(text.contains("twemproxy") && !text.contains("TLS"), "{error}");
    }
}
