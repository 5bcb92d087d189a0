//! A Redis at its `maxmemory`.

use fencelock::blocking::Client;
use fencelock::{Expiry, LockSettings};

use crate::common::{LONG_TTL, Stage, patient};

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
    let lock = client.lock("next").ttl(LONG_TTL);
    lock.acquire().unwrap().release().unwrap();
    assert!(!stage.query::<Vec<String>>("PUBSUB CHANNELS").is_empty());
}
