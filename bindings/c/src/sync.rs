//! The synchronisation primitives of the handle registry. The crate `conformance/interleavings`
//! replaces them with loom's.

use std::cell;
pub(crate) use std::sync::atomic::{AtomicPtr, AtomicU32, AtomicU64};

/// `std::cell::UnsafeCell` with the interface of loom's.
pub(crate) struct UnsafeCell<T>(cell::UnsafeCell<T>);

impl<T> UnsafeCell<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self(cell::UnsafeCell::new(value))
    }

    /// Runs `look` with a pointer for reading the value.
    pub(crate) fn with<R>(&self, look: impl FnOnce(*const T) -> R) -> R {
        look(self.0.get())
    }

    /// Runs `change` with a pointer for writing the value.
    pub(crate) fn with_mut<R>(&self, change: impl FnOnce(*mut T) -> R) -> R {
        change(self.0.get())
    }
}
