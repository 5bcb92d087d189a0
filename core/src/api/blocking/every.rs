//! Jobs that run once in each period, on a thread.

use std::time::Duration;

use super::once::run_job;
use super::{Lease, Lock};
use crate::base::error::Error;

/// As [`crate::Every`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is run"]
pub struct Every(pub(super) crate::Every);

impl Every {
    /// As [`crate::Every::ttl`].
    pub fn ttl(self, ttl: Duration) -> Self {
        Self(self.0.ttl(ttl))
    }

    /// As [`crate::Every::max_hold`].
    pub fn max_hold(self, time: Duration) -> Self {
        Self(self.0.max_hold(time))
    }

    /// As [`crate::Every::label`].
    pub fn label(self, label: impl Into<String>) -> Self {
        Self(self.0.label(label))
    }

    /// As [`crate::Every::group`].
    pub fn group(self, group: impl AsRef<str>) -> Self {
        Self(self.0.group(group))
    }

    /// As [`crate::Every::run`], but a lost lease does not stop the job.
    ///
    /// # Errors
    ///
    /// As [`crate::Every::run`].
    pub fn run<T, E: From<Error>>(
        &self,
        job: impl FnOnce(&Lease) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        Lock(self.0.0.clone()).try_acquire()?.map(|lease| run_job(&lease, job)).transpose()
    }
}
