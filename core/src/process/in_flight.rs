//! Counts a backend's background operations, so that closing its client can wait for them.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::Notify;

/// The number of operations in flight.
#[derive(Debug, Default)]
pub(crate) struct Count {
    operations: AtomicUsize,
    /// Whether anyone has waited for the count to reach zero. Until then, notifications are skipped,
    /// which saves each lock operation a mutex.
    awaited: AtomicBool,
    reached_zero: Notify,
}

impl Count {
    /// Waits until no operation is in flight.
    pub(crate) async fn wait_until_zero(&self) {
        self.awaited.store(true, Ordering::SeqCst);
        loop {
            let reached_zero = self.reached_zero.notified();
            tokio::pin!(reached_zero);
            // Register before checking, so that no notification in between is missed.
            reached_zero.as_mut().enable();
            if self.operations.load(Ordering::SeqCst) == 0 {
                return;
            }
            reached_zero.await;
        }
    }
}

/// A type that counts its operations in flight.
pub(crate) trait HasInFlightCount {
    fn count(&self) -> &Count;
}

/// Counts as one operation in flight until dropped. Dereferences to the owner of the count.
#[derive(Debug)]
pub(crate) struct InFlightGuard<T: HasInFlightCount>(Arc<T>);

impl<T: HasInFlightCount> InFlightGuard<T> {
    pub(crate) fn new(of: Arc<T>) -> Self {
        of.count().operations.fetch_add(1, Ordering::SeqCst);
        Self(of)
    }
}

impl<T: HasInFlightCount> Deref for InFlightGuard<T> {
    type Target = Arc<T>;

    fn deref(&self) -> &Arc<T> {
        &self.0
    }
}

impl<T: HasInFlightCount> Drop for InFlightGuard<T> {
    fn drop(&mut self) {
        let count = self.0.count();
        if count.operations.fetch_sub(1, Ordering::SeqCst) == 1
            && count.awaited.load(Ordering::SeqCst)
        {
            count.reached_zero.notify_waiters();
        }
    }
}
