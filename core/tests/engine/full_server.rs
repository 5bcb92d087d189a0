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
