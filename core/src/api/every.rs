//! Jobs that run once in each period, on one host of many.

use std::time::Duration;

use crate::api::client::Client;
use crate::api::lease::Lease;
use crate::api::lock::Lock;
use crate::base::error::Error;
use crate::base::options::LockSettings;

impl Client {
    /// Describes a job that runs on one host of many, once in each `period`: 1 s to 366 days, on
    /// Kubernetes 5 s at least. It starts no timer: call [`run`](Every::run) on each host at its
    /// start and then once in each period, or at a fixed hour.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> fencelock::Result<()> {
    /// let client = fencelock::Client::connect("memory:").await?;
    /// let cleanup = client.every("cleanup", std::time::Duration::from_secs(600));
    /// let first = cleanup.run(async |lease| Ok::<_, fencelock::Error>(lease.fence())).await?;
    /// assert!(first.is_some());
    /// let second = cleanup.run(async |lease| Ok::<_, fencelock::Error>(lease.fence())).await?;
    /// assert_eq!(second, None, "it is not due again yet");
    /// # Ok(()) }
    /// ```
    ///
    /// Runs never overlap. A caller may come up to half a period early, so timers that jitter by
    /// less than that skip no tick. Missed periods are not made up. After a failure or a crash, the
    /// next caller runs the job.
    ///
    /// The job holds the lock `cleanup`, and the lock `cleanup:every:done` records its last success.
    pub fn every(&self, job: &str, period: Duration) -> Every {
        let settings = LockSettings { every: Some(period), ..LockSettings::default() };
        Every(self.lock(job).settings(&settings))
    }
}

/// A periodic job, made by [`Client::every`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is run"]
pub struct Every(pub(crate) Lock);

impl Every {
    /// How long a host that dies blocks the job for the others. As [`Lock::ttl`], with its default.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self(self.0.ttl(ttl))
    }

    /// The time after which a run loses its lease, so that a run that hangs does not stop the job
    /// for good; as [`Lock::max_hold`].
    pub fn max_hold(self, time: Duration) -> Self {
        Self(self.0.max_hold(time))
    }

    /// A text that identifies the host that runs or has run the job; as [`Lock::label`].
    pub fn label(self, label: impl Into<String>) -> Self {
        Self(self.0.label(label))
    }

    /// The kind of job in measurements and spans; as [`Lock::group`].
    pub fn group(self, group: impl AsRef<str>) -> Self {
        Self(self.0.group(group))
    }

    /// Runs the job if it is due and no other host runs it, and returns its result. Otherwise
    /// returns `None` at once.
    ///
    /// # Errors
    ///
    /// The job's own: the next caller then runs it. Also those of [`Lock::try_acquire`], so an outage
    /// never looks like a skip, and `Lost` if the lease was lost. `Unavailable` that
    /// [is ambiguous](Error::is_ambiguous): the job has run, but the server did not confirm that.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped early, so is the job's future, and the next caller runs the job.
    pub async fn run<T, E, W>(&self, job: W) -> Result<Option<T>, E>
    where
        E: From<Error>,
        W: AsyncFnOnce(&Lease) -> Result<T, E>,
    {
        match self.0.try_acquire().await? {
            Some(lease) => super::once::run_job(lease, job).await.map(Some),
            None => Ok(None),
        }
    }
}
