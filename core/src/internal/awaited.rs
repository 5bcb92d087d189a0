//! Tells a binding which of several locks an acquire waits for.

use std::sync::Arc;

use crate::api::description::LockDescription;
use crate::api::group;
use crate::blocking::Lock;

#[doc(hidden)]
impl Lock {
    /// Returns an equal lock, whose acquire [`awaited`](Self::awaited) can tell from all others.
    #[must_use]
    pub fn for_one_acquire(&self) -> Self {
        Self(crate::Lock { description: distinct_copy(&self.0.description) })
    }

    /// The position of the lock that the acquire of this [copy](Self::for_one_acquire) waits for:
    /// 0 for this one, and from 1 on for those given to [`and`](Self::and). `None` if it waits for
    /// no lock now. Nothing is sent.
    pub fn awaited(&self) -> Option<usize> {
        // The locks of one client are joined in the first description, so one of the terms is 0.
        group::all(&self.0.description).enumerate().find_map(|(position, one)| {
            Some(position + one.shared.session().ok()?.awaited(&one.lock)?)
        })
    }
}

/// Copies a description with its locks, as the machine finds an acquire by its lock's address.
fn distinct_copy(description: &Arc<LockDescription>) -> Arc<LockDescription> {
    let mut copy = LockDescription::clone(description);
    copy.lock = Arc::new((*description.lock).clone());
    copy.others = description.others.iter().map(distinct_copy).collect();
    Arc::new(copy)
}
