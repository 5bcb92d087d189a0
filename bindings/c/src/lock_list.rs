//! The further locks of an acquire. Each setter copies its options, so copies of this list share
//! their entries: otherwise, adding locks one by one would take quadratic time.

use std::sync::Arc;
use std::{fmt, iter};

use fencelock::blocking::Lock;

/// The last lock, and the list before it.
#[derive(Clone, Default)]
pub(crate) struct LockList(Option<Arc<(Lock, Self)>>);

impl LockList {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn push(&mut self, lock: Lock) {
        self.0 = Some(Arc::new((lock, Self(self.0.take()))));
    }

    /// Returns the locks in the order in which they were added.
    pub(crate) fn to_vec(&self) -> Vec<Lock> {
        let entries = iter::successors(self.0.as_deref(), |(_, before)| before.0.as_deref());
        let mut locks: Vec<_> = entries.map(|(lock, _)| lock.clone()).collect();
        locks.reverse();
        locks
    }
}

impl fmt::Debug for LockList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_vec().fmt(f)
    }
}

/// Frees the entries in a loop, as recursion would overflow the stack.
impl Drop for LockList {
    fn drop(&mut self) {
        while let Some((_, mut before)) = self.0.take().and_then(Arc::into_inner) {
            self.0 = before.0.take();
        }
    }
}
