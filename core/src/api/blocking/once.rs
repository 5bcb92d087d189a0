//! Jobs that run once for each tick, on a thread.

use std::time::Duration;

use super::{Lease, Lock};
use crate::base::error::Error;

/// As [`crate::Once`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is run"]
pub struct Once(pub(super) crate::Once);

impl Once {
    /// As [`crate::Once::ttl`].
    pub fn ttl(self, ttl: Duration) -> Self {
        Self(self.0.ttl(ttl))
    }

    /// As [`crate::Once::group`].
    pub fn group(self, group: impl AsRef<str>) -> Self {
        Self(self.0.group(group))
    }

    /// As [`crate::Once::label`].
    pub fn label(self, label: impl Into<String>) -> Self {
        Self(self.0.label(label))
    }

    /// As [`crate::Once::min_replicas`].
    pub fn min_replicas(self, count: u32) -> Self {
        Self(self.0.min_replicas(count))
    }

    /// As [`crate::Once::keep`].
    pub fn keep(self, keep: Duration) -> Self {
        Self(self.0.keep(keep))
    }

    /// As [`crate::Once::timeout`].
    pub fn timeout(self, time: Duration) -> Self {
        Self(self.0.timeout(time))
    }

    /// As [`crate::Once::run`], but a lost lease does not stop the job.
    ///
    /// # Errors
    ///
    /// As [`crate::Once::run`].
    pub fn run<T, E: From<Error>>(
        &self,
        job: impl FnOnce(&Lease) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let lease = Lock(self.0.lock()).acquire_with(self.0.time_to_wait(), None)?;
        if lease.is_done() {
            return Ok(None);
        }
        run_job(&lease, job).map(Some)
    }
}

/// Runs a job under its lease, marks it as done, and releases the lease.
pub(super) fn run_job<T, E: From<Error>>(
    lease: &Lease,
    job: impl FnOnce(&Lease) -> Result<T, E>,
) -> Result<T, E> {
    let value = job(lease)?;
    lease.mark_done_with(None)?;
    // The job is recorded as done, so a failed release does not matter.
    drop(lease.release());
    Ok(value)
}
