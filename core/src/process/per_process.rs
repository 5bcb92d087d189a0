//! Values that exist once in each process.

use std::convert::Infallible;
use std::sync::Arc;

use arc_swap::ArcSwapOption;

use super::fork;

/// A lazily created value. A forked child creates its own, and never touches the parent's value,
/// which may stay locked forever. For the same reason, this type has no mutex.
#[derive(Debug)]
pub struct PerProcess<T>(ArcSwapOption<Entry<T>>);

#[derive(Debug)]
struct Entry<T> {
    generation: u64,
    value: Arc<T>,
}

impl<T> Default for PerProcess<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> PerProcess<T> {
    /// Creates an empty cell.
    pub const fn new() -> Self {
        Self(ArcSwapOption::const_empty())
    }

    /// Returns the value of this process, if it has been created.
    pub fn get(&self) -> Option<Arc<T>> {
        let entry = self.0.load();
        let entry = entry.as_ref().filter(|entry| entry.generation == fork::generation())?;
        Some(entry.value.clone())
    }

    /// Returns the value of this process, and creates it if needed. If two threads race to create
    /// it, the loser drops its own.
    ///
    /// # Errors
    ///
    /// The error of `make`.
    pub fn get_or_try<E>(&self, make: impl Fn() -> Result<T, E>) -> Result<Arc<T>, E> {
        let generation = fork::generation();
        loop {
            let current = self.0.load_full();
            if let Some(entry) = &current
                && entry.generation == generation
            {
                return Ok(entry.value.clone());
            }
            let value = Arc::new(make()?);
            let fresh = Arc::new(Entry { generation, value: value.clone() });
            let before = self.0.compare_and_swap(&current, Some(fresh));
            if before.as_ref().map(Arc::as_ptr) == current.as_ref().map(Arc::as_ptr) {
                std::mem::forget(current);
                return Ok(value);
            }
        }
    }

    /// As [`get_or_try`](Self::get_or_try), for a value that can always be made.
    pub(crate) fn get_or_init(&self, make: impl Fn() -> T) -> Arc<T> {
        fork::watch();
        let Ok(value) = self.get_or_try(|| Ok::<_, Infallible>(make()));
        value
    }

    /// Removes the value; `None` if this process has none.
    pub fn take(&self) -> Option<Arc<T>> {
        let entry = self.0.swap(None)?;
        if entry.generation == fork::generation() {
            return Some(entry.value.clone());
        }
        std::mem::forget(entry);
        None
    }
}

impl<T> Drop for PerProcess<T> {
    fn drop(&mut self) {
        drop(self.take());
    }
}
