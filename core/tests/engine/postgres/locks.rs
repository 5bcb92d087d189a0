//! Locks on a server that works.

use std::thread;

use super::{LIMIT, Stage, await_waiters};

#[test]
fn a_lock_is_handed_on_with_a_higher_fence() {
    let stage = Stage::new();
    let (first, second) = (stage.client(), stage.client());
    let held = first.lock("a").acquire().unwrap();
    assert!(second.lock("a").try_acquire().unwrap().is_none());
    let waiter = thread::spawn(move || second.lock("a").acquire_timeout(LIMIT).unwrap().fence());
    await_waiters(&first, "a", 1);
    let fence = held.fence();
    held.release().unwrap();
    assert!(waiter.join().unwrap() > fence);
    assert!(stage.session().truth("SELECT (fencelock.version()).version = 1"));
}
