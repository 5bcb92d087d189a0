//! What a client needs to restore a lease in a recovery pause.

use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};

use super::Granted;

/// The grant of a lease, which all copies of its claim share.
///
/// A protocol may send a renewal again after the old server has confirmed the lease's release, of
/// which the new server knows nothing. The shared flag reaches that renewal wherever it waits.
#[derive(Debug)]
pub struct Restorable {
    pub(crate) grant: Granted,
    is_released: AtomicBool,
}

impl Restorable {
    pub(crate) fn new(grant: Granted) -> Self {
        Self { grant, is_released: AtomicBool::new(false) }
    }

    pub(super) fn note_released(&self) {
        self.is_released.store(true, Ordering::Relaxed);
    }

    /// Whether the lease's release has begun, so that it must not be restored.
    pub(crate) fn is_released(&self) -> bool {
        self.is_released.load(Ordering::Relaxed)
    }
}

impl PartialEq for Restorable {
    fn eq(&self, other: &Self) -> bool {
        self.grant == other.grant
    }
}

impl Eq for Restorable {}

impl Hash for Restorable {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.grant.hash(state);
    }
}
