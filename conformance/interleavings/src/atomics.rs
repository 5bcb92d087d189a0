//! Wrappers that give loom's atomics a `const` constructor like the standard library's. Each
//! creates its atomic on first use.

use std::ops::Deref;
use std::sync::OnceLock;

use loom::cell;
use loom::sync::atomic;

macro_rules! lazy_atomic {
    ($name:ident $(<$value:ident>)?, $inner:ty, $initial:ty) => {
        pub(crate) struct $name $(<$value>)? {
            inner: OnceLock<$inner>,
            initial: $initial,
        }

        impl $(<$value>)? $name $(<$value>)? {
            pub(crate) const fn new(initial: $initial) -> Self {
                Self { inner: OnceLock::new(), initial }
            }
        }

        impl $(<$value>)? Deref for $name $(<$value>)? {
            type Target = $inner;

            fn deref(&self) -> &$inner {
                // Creating an atomic is not a point at which loom switches threads.
                self.inner.get_or_init(|| <$inner>::new(self.initial))
            }
        }
    };
}

lazy_atomic!(AtomicU32, atomic::AtomicU32, u32);
lazy_atomic!(AtomicU64, atomic::AtomicU64, u64);
lazy_atomic!(AtomicPtr<T>, atomic::AtomicPtr<T>, *mut T);

// SAFETY: this type only stores the pointer, and never dereferences it.
unsafe impl<T> Sync for AtomicPtr<T> {}

pub(crate) use cell::UnsafeCell;
