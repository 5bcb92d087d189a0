//! The CAs of a language's runtime that has a store of its own, as Node does.

use std::collections::BTreeSet;
use std::sync::{PoisonError, RwLock};

/// Texts in PEM. Only a writer could leave this locked for a forked child, and Node does not fork.
static RUNTIME_CAS: RwLock<BTreeSet<String>> = RwLock::new(BTreeSet::new());

/// Makes this process's later clients trust these CAs wherever they trust the system's. Each text
/// has certificates in PEM. Those that can't be parsed are ignored.
pub fn add_runtime_cas(texts: Vec<String>) {
    RUNTIME_CAS.write().unwrap_or_else(PoisonError::into_inner).extend(texts);
}

/// Returns the texts that [`add_runtime_cas`] was given.
#[cfg(feature = "tls")]
pub(super) fn runtime_cas() -> std::sync::RwLockReadGuard<'static, BTreeSet<String>> {
    RUNTIME_CAS.read().unwrap_or_else(PoisonError::into_inner)
}
