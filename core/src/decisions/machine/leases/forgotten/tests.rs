//! Which forgotten leases are left to expire, and when.

use std::sync::Arc;
use std::time::Duration;

use crate::base::expiry::ExpirySupport;
use crate::base::ids::{CallId, LeaseId};
use crate::base::options::LockOptions;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::test_fixture::sets::set_of;
use crate::decisions::machine::test_fixture::{
    CALL, HOUR, SECOND, Stage, healthy, lease_of, lock, with_ttl,
};
use crate::decisions::machine::{Event, Lock, ONCE};
use crate::protocol::Request;

fn exclusive() -> LockOptions {
    with_ttl(HOUR)
}

fn shared() -> LockOptions {
    LockOptions { shared: true, ..exclusive() }
}

fn slots(count: u32) -> LockOptions {
    LockOptions { slots: Some(count), ..exclusive() }
}

fn stage() -> Stage {
    Stage::lingering(SECOND, ExpirySupport::Lease)
}

impl Stage {
    fn forget(&mut self, lease: LeaseId) {
        self.machine.forget(lease, self.now);
    }

    fn begin_wait(&mut self, lock: &Arc<Lock>) {
        self.acquire(CallId(9), lock, WaitLimit::For(HOUR), false);
    }

    /// Takes all requests, and returns the names of the locks that they leave to expire.
    fn left_to_expire(&mut self) -> Vec<String> {
        self.advance(Duration::ZERO);
        let names = self.in_flight.drain(..).filter_map(|sent| match sent.request {
            Request::LetLapse { claim } => Some(claim.name.to_string()),
            _ => None,
        });
        names.collect()
    }
}

#[test]
fn a_wait_that_could_never_end_stops_the_renewal_in_either_order() {
    let lingering = || LockOptions { linger: Some(SECOND), ..exclusive() };
    for (held, count, wanted, expires) in [
        (exclusive(), 1, exclusive(), true),
        (exclusive(), 1, shared(), true),
        (exclusive(), 1, slots(2), true),
        (lingering(), 1, lingering(), true),
        (shared(), 2, exclusive(), true),
        (shared(), 1, shared(), false),
        (slots(2), 1, exclusive(), true),
        (slots(2), 1, slots(2), false),
        (slots(2), 2, slots(2), true),
    ] {
        for waits_first in [false, true] {
            let mut stage = stage();
            let leases: Vec<_> =
                (0..count).map(|_| stage.lease(&lock("a", held.clone()))).collect();
            if waits_first {
                stage.begin_wait(&lock("a", wanted.clone()));
                assert!(stage.left_to_expire().is_empty(), "the program has the leases");
            }
            for lease in leases {
                stage.forget(lease);
            }
            if !waits_first {
                assert!(stage.left_to_expire().is_empty(), "no caller waits");
                stage.begin_wait(&lock("a", wanted.clone()));
            }
            let expected = if expires { count } else { 0 };
            assert_eq!(stage.left_to_expire().len(), expected, "{held:?} and {wanted:?}");
            let losses = stage.count_events(|event| matches!(event, Event::Lost { .. }));
            assert_eq!(losses as usize, expected);
            assert_eq!(stage.machine.leases.forgotten.len(), count - expected);
        }
    }
}

#[test]
fn a_single_attempt_or_a_wait_for_another_lock_is_no_sign() {
    let mut stage = stage();
    let lease = stage.lease(&lock("a", exclusive()));
    stage.acquire(CallId(2), &lock("a", exclusive()), ONCE, true);
    stage.begin_wait(&lock("b", exclusive()));
    stage.forget(lease);
    stage.acquire(CallId(3), &lock("a", exclusive()), ONCE, false);
    assert!(stage.left_to_expire().is_empty());
    assert!(stage.machine.awaits_sign(lease));
    stage.machine.end_work(lease, stage.now);
    assert_eq!(stage.left_to_expire(), ["a"]);
    assert!(!stage.machine.awaits_sign(lease));
}

#[test]
fn the_lease_of_a_single_attempt_a_leader_or_a_drop_in_stays() {
    for (options, limit, is_try) in [
        (exclusive(), ONCE, true),
        (exclusive(), ONCE, false),
        (LockOptions { campaign: true, ..exclusive() }, WaitLimit::Forever, false),
        (LockOptions { drop_in: true, ..exclusive() }, WaitLimit::Forever, false),
    ] {
        let mut stage = stage();
        stage.acquire(CALL, &lock("a", options), limit, is_try);
        let lease = lease_of(stage.run(healthy));
        stage.forget(lease);
        stage.begin_wait(&lock("a", exclusive()));
        stage.machine.end_work(lease, stage.now);
        assert!(stage.left_to_expire().is_empty());
    }
}

#[test]
fn a_sign_for_one_lease_goes_for_its_set_once_each_is_forgotten() {
    let mut stage = stage();
    let first = stage.lease(&set_of(&[exclusive(), exclusive(), exclusive()]));
    let [second, third] = [(); 2].map(|()| stage.machine.take_other(first).unwrap());
    let alone = stage.lease(&lock("a", exclusive()));
    for lease in [first, second, alone] {
        stage.forget(lease);
    }
    stage.begin_wait(&lock("0001", exclusive()));
    assert_eq!(stage.left_to_expire(), ["0000", "0001"]);
    stage.forget(third);
    assert_eq!(stage.left_to_expire(), ["0002"]);
}

#[test]
fn a_wait_for_a_set_is_a_sign_for_each_of_its_locks() {
    for waits_first in [false, true] {
        let mut stage = stage();
        let set = set_of(&[exclusive(), exclusive()]);
        let lease = stage.lease(&lock("0001", exclusive()));
        if waits_first {
            stage.begin_wait(&set);
            stage.forget(lease);
        } else {
            stage.forget(lease);
            stage.begin_wait(&set);
        }
        assert_eq!(stage.left_to_expire(), ["0001"]);
    }
}
