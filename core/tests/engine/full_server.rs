//! A Redis at its `maxmemory`.

use fencelock::blocking::Client;
use fencelock::{Expiry, LockSettings};

use crate::common::{LONG_TTL, Stage, eventually, patient};

#[test]
fn every_kind_of_lease_is_released() {
    let stage = Stage::new();
    let client = Client::connect_with(&stage.url(), patient()).unwrap();
    let fixed = LockSettings { expiry: Some(Expiry::After(LONG_TTL)), ..LockSettings::default() };
    let mut locks = vec![client.lock("alone"), client.lock("fixed").settings(&fixed)];
    for _ in 0..3 {
        locks.extend([client.lock("readers").shared(true), client.lock("slots").slots(3)]);
    }
    let leases: Vec<_> =
        locks.into_iter().map(|lock| lock.ttl(LONG_TTL).acquire().unwrap()).collect();
    stage.query::<()>("CONFIG SET maxmemory 1");
    for lease in &leases {
        lease.release().unwrap();
    }
    assert!(leases.iter().all(|lease| stage.is_clean(lease.name())));
}

/// Redis 8 refuses subscriptions while it is full.
#[test]
fn a_new_client_can_release_and_subscribes_once_there_is_memory() {
    let stage = Stage::new();
    stage.query::<()>("SET stuck x");
    stage.query::<()>("CONFIG SET maxmemory 1");
    let client = Client::connect_with(&stage.url(), patient()).unwrap();
    client.force_release("stuck").unwrap();
    assert!(!stage.query::<bool>("EXISTS stuck"));
    stage.query::<()>("CONFIG SET maxmemory 0");
    stage.query::<()>("SET taken x");
    let taken = client.lock("taken").ttl(LONG_TTL);
    let waiter = std::thread::spawn(move || taken.acquire().map(drop));
    eventually("the waiter is queued", || stage.waiters("taken") == 1);
    eventually("the waiter asks for a message", || {
        client.lock("next").ttl(LONG_TTL).acquire().unwrap().release().unwrap();
        stage.query::<Vec<String>>("HVALS {taken}:fl:w").iter().any(|entry| entry.contains(" P "))
    });
    stage.query::<()>("DEL taken");
    waiter.join().unwrap().unwrap();
}
