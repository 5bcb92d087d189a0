//! A waiting caller and the engine. Whenever the caller leaves, its lease is delivered or released.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use loom::sync::Notify;
use loom::thread;

use crate::slot::Slot;
use crate::stand_ins::lease::Lease;
use crate::{every_interleaving, join};

/// A caller's slot, and the number of leases released.
#[derive(Clone, Default)]
struct Wait {
    slot: Arc<Slot<Lease>>,
    released: Arc<AtomicUsize>,
}

impl Wait {
    /// Spawns the engine's thread, which completes the wait with a lease.
    fn grant(&self) -> thread::JoinHandle<()> {
        let wait = self.clone();
        thread::spawn(move || wait.slot.fill(Lease(wait.released)))
    }

    fn release_count(&self) -> usize {
        self.released.load(Ordering::Relaxed)
    }

    /// Asserts that the lease is released exactly once: by its holder if it was delivered, and
    /// otherwise by the last side to leave the slot.
    fn assert_released_once(&self, outcome: Option<Lease>, granting: thread::JoinHandle<()>) {
        let got = outcome.is_some();
        assert!(!got || self.release_count() == 0, "released while held");
        // As a wait handle does when it is dropped.
        self.slot.give_up();
        join(granting);
        assert_eq!(self.release_count(), usize::from(!got));
        drop(outcome);
        assert_eq!(self.release_count(), 1);
    }
}

/// A thread that blocks on its slot gets the lease.
pub fn a_blocked_caller_gets_its_lease() {
    every_interleaving(|| {
        let wait = Wait::default();
        let granting = wait.grant();
        let outcome = wait.slot.wait(None);
        assert!(outcome.is_some());
        wait.assert_released_once(outcome, granting);
    });
}

/// A blocked thread is told to spin for its lease, which may arrive during or after the spin.
pub fn a_spinning_caller_gets_its_lease() {
    every_interleaving(|| {
        let wait = Wait::default();
        let soon = wait.clone();
        let granting = thread::spawn(move || {
            soon.slot.wake_to_spin();
            soon.slot.fill(Lease(soon.released));
        });
        let outcome = wait.slot.wait(None);
        assert!(outcome.is_some());
        wait.assert_released_once(outcome, granting);
    });
}

/// A blocked thread is interrupted after its second wait has timed out.
pub fn an_interrupted_caller_leaves_no_lease() {
    every_interleaving(|| {
        let wait = Wait::default();
        let granting = wait.grant();
        let outcome = (0..2).find_map(|_| wait.slot.wait(Some(Duration::from_millis(50))));
        wait.assert_released_once(outcome, granting);
    });
}

/// A thread that blocks only for a response is woken by it, with or without its lease.
pub fn an_unblocked_caller_leaves_no_lease() {
    every_interleaving(|| {
        let wait = Wait::default();
        let (granting, responding) = (wait.grant(), wait.clone());
        let responding = thread::spawn(move || responding.slot.unblock());
        wait.assert_released_once(wait.slot.wait(None), granting);
        join(responding);
    });
}

/// An event loop's caller registers a callback, and then gives up at once.
pub fn a_callback_gets_the_lease_or_it_is_released() {
    every_interleaving(|| {
        let wait = Wait::default();
        let granting = wait.grant();
        let delivered = Arc::new(Mutex::new(None));
        let call = delivered.clone();
        wait.slot.on_end(Box::new(move |outcome| {
            *call.lock().unwrap_or_else(PoisonError::into_inner) = Some(outcome);
        }));
        wait.slot.give_up();
        join(granting);
        let got = delivered.lock().unwrap_or_else(PoisonError::into_inner).take();
        assert_eq!(wait.release_count(), usize::from(got.is_none()));
        drop(got);
        assert_eq!(wait.release_count(), 1);
    });
}

struct Task(Notify);

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.0.notify();
    }
}

/// A future is polled whenever it is woken, and once spuriously.
pub fn a_future_is_woken_for_its_lease() {
    every_interleaving(|| {
        let wait = Wait::default();
        let task = Arc::new(Task(Notify::new()));
        let waker = Waker::from(task.clone());
        let granting = wait.grant();
        let mut polled = wait.slot.poll(&mut Context::from_waker(Waker::noop()));
        let outcome = loop {
            if let Poll::Ready(outcome) = polled {
                break Some(outcome);
            }
            polled = wait.slot.poll(&mut Context::from_waker(&waker));
            if polled.is_pending() {
                task.0.wait();
                polled = wait.slot.poll(&mut Context::from_waker(&waker));
            }
        };
        wait.assert_released_once(outcome, granting);
    });
}

/// A thread reads its own connection, and clears its waker while it handles an unrelated message.
/// It must still see a lease that arrives meanwhile.
pub fn a_caller_that_reads_its_own_connection_misses_no_lease() {
    every_interleaving(|| {
        let wait = Wait::default();
        let task = Arc::new(Task(Notify::new()));
        let waker = Waker::from(task.clone());
        let granting = wait.grant();
        let mut has_read = false;
        let outcome = loop {
            if let Poll::Ready(outcome) = wait.slot.poll(&mut Context::from_waker(&waker)) {
                break Some(outcome);
            }
            if has_read {
                task.0.wait();
            }
            wait.slot.clear_waker();
            has_read = true;
        };
        wait.assert_released_once(outcome, granting);
    });
}

/// A future is dropped while its lease is being delivered.
pub fn a_dropped_future_leaves_no_lease() {
    every_interleaving(|| {
        let wait = Wait::default();
        let granting = wait.grant();
        let polled = wait.slot.poll(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(outcome) = polled else {
            wait.slot.give_up();
            join(granting);
            assert_eq!(wait.release_count(), 1);
            return;
        };
        wait.assert_released_once(Some(outcome), granting);
    });
}
