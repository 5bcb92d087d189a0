//! Builds and validates the description of a lock before it is acquired.

use std::sync::Arc;
use std::time::Duration;

use super::Client;
use crate::base::error::Result;
use crate::base::options::{LockOptions, LockSettings, check_name};
use crate::decisions::done_markers::{DEFAULT_KEEP, check_tick, job_lock_name, mark_of};
pub use crate::decisions::machine::Lock;
use crate::decisions::order::{SortKey, check_count, order};
use crate::protocol::Protocol;

impl Client {
    /// Describes a lock.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` for an invalid name or options out of range, `Unsupported` for options
    /// that the backend lacks.
    pub fn lock(&self, name: &str, settings: &LockSettings) -> Result<Lock> {
        let options =
            LockOptions { min_replicas: self.settings.min_replicas, ..LockOptions::default() };
        self.describe(name, options, settings)
    }

    /// Returns a copy of a lock with further settings applied.
    ///
    /// # Errors
    ///
    /// As [`lock`](Self::lock).
    pub fn with_settings(&self, lock: &Lock, settings: &LockSettings) -> Result<Lock> {
        self.describe(&lock.name, (*lock.options).clone(), settings)
    }

    fn describe(
        &self,
        name: &str,
        mut options: LockOptions,
        settings: &LockSettings,
    ) -> Result<Lock> {
        options.set(settings);
        check_name(&self.settings.prefix, name)?;
        let checked = options.check_adoption(&self.settings.prefix, name);
        checked.and_then(|()| self.check_options(&options)).map_err(|error| error.at(name))?;
        Ok(Lock::single(name.into(), options))
    }

    fn check_options(&self, options: &LockOptions) -> Result<()> {
        let backend = self.protocol.capabilities();
        options.check()?;
        options.check_support(backend.expiries)?;
        (backend.check_options)(options)
    }

    /// The lock of a job that runs once for each tick, and is remembered for `keep`, 7 days by
    /// default.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` if the lock's options, the tick or `keep` don't suit such a job.
    pub fn once(&self, lock: &Lock, tick: &str, keep: Option<Duration>) -> Result<Lock> {
        check_tick(tick)?;
        let options =
            LockOptions { once: Some(keep.unwrap_or(DEFAULT_KEEP)), ..(*lock.options).clone() };
        let name = job_lock_name(&lock.name, tick);
        check_name(&self.settings.prefix, &name)?;
        let checked = self
            .check_options(&options)
            .and_then(|()| check_name(&self.settings.prefix, &mark_of(&name)));
        checked.map_err(|error| error.at(&name))?;
        Ok(Lock::single(name.into(), options))
    }

    /// Combines locks that are acquired together, all or none. [`Client::next`] returns the other
    /// leases.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` if a lock is named twice, or there are too many.
    pub fn several(&self, first: &Arc<Lock>, others: Vec<Arc<Lock>>) -> Result<Lock> {
        let all = std::iter::once(first).chain(&others).map(|lock| &**lock);
        check_count(all.clone())?;
        first.check_group_options(all.clone().skip(1))?;
        let order = order(all.map(|lock| (self.sort_key(lock), lock)))?;
        Ok(first.and(others, order))
    }

    /// A lock's position in the global acquisition order.
    fn sort_key(&self, lock: &Lock) -> SortKey {
        (format!("{}{}", self.settings.prefix, lock.name), self.server())
    }
}
