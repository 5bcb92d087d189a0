//! Several slots of one semaphore in one acquire.

use std::time::Duration;

use fencelock::{ErrorKind, LockSettings};

use super::{HOUR, WAIT, finish, fixed};
use crate::common::{LONG_TTL, Stage, eventually};
use crate::either::{Kind, Pending, on_both_clients};

on_both_clients!(a_drop_in_takes_all_of_its_permits_or_none);
fn a_drop_in_takes_all_of_its_permits_or_none(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    let slots = LockSettings { slots: Some(150), ..LockSettings::default() };
    let error = client.begin(&["a", "a"], &slots, None).and_then(Pending::finish).err();
    assert_eq!(error.unwrap().kind(), ErrorKind::InvalidArgument, "only a drop-in may do that");

    let outage = Some(Duration::ZERO);
    let renewed = LockSettings { ttl: Some(LONG_TTL), ..LockSettings::default() };
    for (name, settings) in [("b", fixed(HOUR)), ("c", renewed.clone())] {
        let permit = LockSettings { slots: Some(5), outage, ..settings };
        let holder = client.acquire(name, &permit).unwrap();
        let all = [name; 5];
        assert!(client.begin(&all, &permit, None).unwrap().finish().unwrap().is_none());
        eventually("the other slots are free", || client.inspect(name).holders.len() == 1);
        let waiter = client.begin(&all, &permit, WAIT).unwrap();
        eventually("the last permit is awaited", || client.inspect(name).waiters == 1);
        holder.release().unwrap();
        let first = finish(waiter);
        let others: Vec<_> = std::iter::from_fn(|| first.take_other()).collect();
        assert_eq!(others.iter().filter(|lease| lease.is_held()).count(), all.len() - 1);
        assert!(
            client.try_acquire(name, &permit).unwrap().is_none(),
            "[broken promise] too many holders"
        );
    }

    // Many permits are taken without a wait, which would have to get all within one offer of 10 s.
    let permit = LockSettings { slots: Some(150), outage, ..renewed };
    let first = finish(client.begin(&["d"; 150], &permit, None).unwrap());
    assert!(client.try_acquire("d", &permit).unwrap().is_none());
    assert_eq!(std::iter::from_fn(|| first.take_other()).count(), 149);
}
