//! A static value that is initialized again in a forked child.

use std::sync::Arc;

use arc_swap::ArcSwapOption;

use super::fork;

/// Holds one value for each [generation](fork::generation) of the process.
pub(crate) struct PerProcess<T>(ArcSwapOption<(u64, Arc<T>)>);

impl<T> PerProcess<T> {
    pub(crate) const fn new() -> Self {
        Self(ArcSwapOption::const_empty())
    }

    /// The value of this process, if it has one.
    pub(crate) fn get(&self) -> Option<Arc<T>> {
        let slot = self.0.load_full()?;
        (slot.0 == fork::generation()).then(|| slot.1.clone())
    }

    /// The value of this process. If threads race to make it, all get the first one's.
    pub(crate) fn get_or_init(&self, make: impl Fn() -> T) -> Arc<T> {
        fork::watch();
        loop {
            let (generation, old) = (fork::generation(), self.0.load_full());
            if let Some(value) = self.get() {
                return value;
            }
            let before = self.0.compare_and_swap(&old, Some(Arc::new((generation, make().into()))));
            if before.as_ref().map(Arc::as_ptr) == old.as_ref().map(Arc::as_ptr) {
                // The old value belongs to the parent, whose threads may have left its mutexes
                // locked: never drop it.
                std::mem::forget(old);
            }
        }
    }
}
