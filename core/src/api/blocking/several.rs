//! Several locks at once, for a thread.

use std::fmt;
use std::time::Duration;

use super::{Lease, Leases, Lock};
use crate::base::error::Result;

/// As [`crate::Locks`].
#[derive(Clone)]
pub struct Locks(pub(super) Option<Lock>);

impl fmt::Debug for Locks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        crate::Locks(self.0.as_ref().map(|first| first.0.clone())).fmt(f)
    }
}

impl Locks {
    /// Acquires all of the locks. The wait has no limit. The leases are in the order in which the
    /// locks were given.
    ///
    /// # Errors
    ///
    /// As [`crate::Locks::acquire`], except `AcquireTimeout`.
    pub fn acquire(&self) -> Result<Leases> {
        match &self.0 {
            Some(first) => first.acquire().map(Lease::into_all_leases),
            None => Ok(Vec::new().into()),
        }
    }

    /// Acquires all of the locks, and waits for this time at most; zero makes one attempt.
    ///
    /// # Errors
    ///
    /// As [`crate::Locks::acquire`].
    pub fn acquire_timeout(&self, time: Duration) -> Result<Leases> {
        match &self.0 {
            Some(first) => first.acquire_timeout(time).map(Lease::into_all_leases),
            None => Ok(Vec::new().into()),
        }
    }

    /// As [`crate::Locks::try_acquire`].
    ///
    /// # Errors
    ///
    /// As [`crate::Locks::try_acquire`].
    pub fn try_acquire(&self) -> Result<Option<Leases>> {
        match &self.0 {
            Some(first) => Ok(first.try_acquire()?.map(Lease::into_all_leases)),
            None => Ok(Some(Vec::new().into())),
        }
    }
}
