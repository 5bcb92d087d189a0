//! Synchronization primitives. `conformance/interleavings` replaces those that a waiting caller
//! shares with the engine by loom's, to test every interleaving.

use std::sync::PoisonError;
pub(crate) use std::sync::{Condvar, MutexGuard};
pub(crate) use std::thread::yield_now;

/// How many times a thread polls for an imminent outcome before it sleeps: about 50 µs in total.
pub(crate) const SPIN_COUNT: u32 = 100;

/// A mutex that ignores poisoning. The data stays consistent after a panic, as callbacks run with
/// no mutex held.
#[derive(Debug, Default)]
pub(crate) struct Mutex<T>(std::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self(std::sync::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
