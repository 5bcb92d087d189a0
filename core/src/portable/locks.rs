//! What is said of a lock before it is taken.

use std::sync::Arc;
use std::time::Duration;

use super::Client;
use crate::base::error::Result;
use crate::base::expiry::ExpirySupport;
use crate::base::options::{LockOptions, LockSettings, check_name};
pub use crate::decisions::machine::Lock;
use crate::decisions::marks::{DEFAULT_KEEP, check_tick, mark_of, name_of};
use crate::decisions::order::{Place, check_count, order};

impl Client {
    /// Describes a lock.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` for a name that can't be served or options out of range, `Unsupported` for a fixed expiry
    /// that only an exclusive lock can have.
    pub fn lock(&self, name: &str, settings: &LockSettings) -> Result<Lock> {
        let options =
            LockOptions { min_replicas: self.about.url.min_replicas, ..LockOptions::default() };
        self.describe(name, options, settings)
    }

    /// The same lock with further settings.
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
        check_name(&self.about.prefix, name)?;
        let checked = options.check().and_then(|()| options.check_support(ExpirySupport::Stored));
        checked.map_err(|error| error.at(name))?;
        Ok(Lock::alone(name.into(), options))
    }

    /// The lock of a job that runs once for each tick, and is remembered for `keep`, 7 days by default.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` for a lock, a tick or a time that can't be used for it.
    pub fn once(&self, lock: &Lock, tick: &str, keep: Option<Duration>) -> Result<Lock> {
        check_tick(tick)?;
        let options =
            LockOptions { once: Some(keep.unwrap_or(DEFAULT_KEEP)), ..(*lock.options).clone() };
        let name = name_of(&lock.name, tick);
        check_name(&self.about.prefix, &name)?;
        let checked =
            options.check().and_then(|()| check_name(&self.about.prefix, &mark_of(&name)));
        checked.map_err(|error| error.at(&name))?;
        Ok(Lock::alone(name.into(), options))
    }

    /// This lock and others: taken together, or none of them. [`Client::next`] gives the leases of the others.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` if one is named twice, or they are too many.
    pub fn several(&self, first: &Arc<Lock>, others: Vec<Arc<Lock>>) -> Result<Lock> {
        check_count(1 + others.len())?;
        first.check_together(others.iter().map(|other| &**other))?;
        let all = std::iter::once(first).chain(&others);
        let order = order(all.map(|lock| (self.place(lock), &*lock.name)))?;
        Ok(first.and(others, order))
    }

    /// Where a lock comes in the order in which all callers take theirs.
    pub fn place(&self, lock: &Lock) -> Place {
        (format!("{}{}", self.about.prefix, lock.name), self.server())
    }
}
