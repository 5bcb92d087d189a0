//! Builds the description of a lock before it is acquired.

use std::sync::Arc;
use std::time::Duration;

use super::Client;
use crate::base::error::Result;
use crate::base::options::LockSettings;
pub use crate::client::Lock;
use crate::client::group_order;
use crate::decisions::done_markers::DEFAULT_KEEP;

impl Client {
    /// Describes a lock.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` for an invalid name or options out of range, `Unsupported` for options
    /// that the backend lacks.
    pub fn lock(&self, name: &str, settings: &LockSettings) -> Result<Lock> {
        let mut options = self.inner.settings().lock_options();
        options.set(settings);
        let lock = Lock::single(name.into(), options);
        self.inner.settings().check_lock(&lock).map(|()| lock)
    }

    /// The lock of a job that runs once for each tick, and is remembered for `keep`, 7 days by
    /// default.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` if the lock's options, the tick or `keep` don't suit such a job.
    pub fn once(&self, lock: &Lock, tick: &str, keep: Option<Duration>) -> Result<Lock> {
        let (job, checked) = self.inner.settings().once(lock, tick, keep.unwrap_or(DEFAULT_KEEP));
        checked.map(|()| job)
    }

    /// Combines locks that are acquired together, all or none. [`Client::next`] returns the other
    /// leases.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` if a lock is named twice, or there are too many.
    pub fn several(&self, first: &Arc<Lock>, others: Vec<Arc<Lock>>) -> Result<Lock> {
        let all = std::iter::once(first).chain(&others);
        let order = group_order(all.map(|lock| (&**self.inner.settings(), &**lock)))?;
        Ok(first.and(others, order))
    }
}
