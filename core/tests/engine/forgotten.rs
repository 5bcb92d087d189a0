//! Leases that a garbage collector has found. A scenario checks that they stay renewed.

use std::time::Duration;

use fencelock::blocking::Client;

use crate::common::{LONG_TTL, await_return, eventually};

#[test]
fn a_close_with_a_grace_period_releases_a_forgotten_lease_at_once() {
    for linger in [false, true] {
        let [client, other] = [(); 2].map(|()| Client::connect("memory:forgotten").unwrap());
        let lock = client.lock("a").ttl(LONG_TTL);
        let lock = if linger { lock.linger(Duration::from_millis(10)) } else { lock };
        lock.acquire().unwrap().forget();
        assert!(other.lock("a").try_acquire().unwrap().is_none());
        await_return(move || client.close_within(Duration::MAX));
        assert!(other.lock("a").try_acquire().unwrap().is_some());
    }
}

#[test]
fn a_forgotten_lease_ends_at_its_max_hold_or_unrenewed_ttl() {
    let (client, time) =
        (Client::connect("memory:forgotten-ends").unwrap(), Duration::from_millis(200));
    client.lock("a").ttl(LONG_TTL).max_hold(time).acquire().unwrap().forget();
    client.lock("b").ttl(time).renew(false).acquire().unwrap().forget();
    for name in ["a", "b"] {
        eventually("the lock is free", || client.inspect(name).unwrap().holder.is_none());
    }
}
