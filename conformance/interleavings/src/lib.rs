//! Tests fencelock's shared state under [loom](https://docs.rs/loom), which runs a model with a few
//! threads in every interleaving, and with every value that the memory model allows an atomic to
//! return. The source files are included from the other crates. Here they get loom's locks and
//! atomics ([`sync`]), and stand-ins for the types that they only pass on.
#![cfg(not(test))] // The included files have unit tests, which run in their own crates.
#![expect(unsafe_code, reason = "the handles' registry has it")]

mod atomics;
pub mod events;
pub mod handles;
mod locks;
mod stand_ins;
pub mod waits;

use stand_ins::error;
use stand_ins::per_process::PerProcess;

// The parts of the core's module tree that the included files import.
mod base {
    pub(crate) mod sync {
        use std::sync::PoisonError;

        pub(crate) use crate::sync::{Condvar, MutexGuard, SPIN_COUNT, yield_now};

        pub(crate) struct Mutex<T>(crate::sync::Mutex<T>);

        impl<T> Mutex<T> {
            pub(crate) fn new(value: T) -> Self {
                Self(crate::sync::Mutex::new(value))
            }

            pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
                self.0.lock().unwrap_or_else(PoisonError::into_inner)
            }
        }
    }
}

/// Replaces the `sync` modules of the included crates.
mod sync {
    pub(crate) use crate::atomics::{AtomicPtr, AtomicU32, AtomicU64, UnsafeCell};
    pub(crate) use crate::locks::{Condvar, Mutex, MutexGuard};

    /// Does nothing. loom's own `yield_now` would force a switch, and so hide some interleavings.
    pub(crate) const fn yield_now() {}

    pub(crate) const SPIN_COUNT: u32 = 2;
}

#[path = "../../../bindings/c/src/handle.rs"]
mod handle;
#[path = "../../../bindings/bridge/src/inbox.rs"]
mod inbox;
#[path = "../../../bindings/bridge/src/queue.rs"]
#[expect(dead_code, unreachable_pub, reason = "public there, and not all is used here")]
mod queue;
#[path = "../../../core/src/native/slot.rs"]
mod slot;

fn join<T>(thread: loom::thread::JoinHandle<T>) -> T {
    match thread.join() {
        Ok(value) => value,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

/// Runs a model in every interleaving with at most two preemptions, or three in `make test-all`.
/// Higher bounds rarely find more bugs.
fn every_interleaving(model: impl Fn() + Send + Sync + 'static) {
    let mut builder = loom::model::Builder::new();
    let long = std::env::var("FENCELOCK_LONG").is_ok_and(|long| long == "1");
    builder.preemption_bound = Some(if long { 3 } else { 2 });
    builder.check(model);
}
