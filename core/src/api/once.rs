//! Jobs that run once for each tick, on one host of many.

use std::sync::Arc;
use std::time::Duration;

use crate::api::client::Client;
use crate::api::lease::Lease;
use crate::api::lock::{Acquire, Lock};
use crate::base::error::Error;
use crate::decisions::done_markers::DEFAULT_KEEP;

impl Client {
    /// Describes a job that one host of many does, once for each `tick`. The tick is a text that is
    /// the same on all hosts, such as the time for which the job was planned.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> fencelock::Result<()> {
    /// let client = fencelock::Client::connect("memory:").await?;
    /// let report = client.once("report", "2026-12-17T02:00");
    /// let first = report.run(async |lease| Ok::<_, fencelock::Error>(lease.fence())).await?;
    /// assert!(first.is_some());
    /// let second = report.run(async |lease| Ok::<_, fencelock::Error>(lease.fence())).await?;
    /// assert_eq!(second, None, "it was done");
    /// # Ok(()) }
    /// ```
    ///
    /// All hosts may call it, at any time: one runs the job, the others wait until it is done. If
    /// that host dies, or its job fails, the next host runs the job.
    ///
    /// The job holds the lock `report@2026-12-17T02:00`. The lock `report@2026-12-17T02:00:done`
    /// marks the job as done for 7 days, or for [`keep`](Once::keep). To run the job again,
    /// [`force_release`](Self::force_release) this second lock.
    pub fn once(&self, job: &str, tick: &str) -> Once {
        Once { lock: self.lock(job), tick: tick.into(), keep: DEFAULT_KEEP, timeout: None }
    }
}

/// A job that runs once, made by [`Client::once`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is run"]
pub struct Once {
    lock: Lock,
    tick: Arc<str>,
    keep: Duration,
    timeout: Option<Duration>,
}

impl Once {
    /// How long a host that dies blocks the job for the others. As [`Lock::ttl`], with its default.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { lock: self.lock.ttl(ttl), ..self }
    }

    /// A text that identifies the host that runs or has run the job; as [`Lock::label`].
    pub fn label(self, label: impl Into<String>) -> Self {
        Self { lock: self.lock.label(label), ..self }
    }

    /// The kind of job in measurements and spans; as [`Lock::group`].
    pub fn group(self, group: impl AsRef<str>) -> Self {
        Self { lock: self.lock.group(group), ..self }
    }

    /// How many replicas must know that the job runs, and that it is done; as
    /// [`Lock::min_replicas`].
    pub fn min_replicas(self, count: u32) -> Self {
        Self { lock: self.lock.min_replicas(count), ..self }
    }

    /// How long a finished job is remembered for this tick, counted from its start: 50 ms to 366
    /// days. Default 7 days.
    pub fn keep(self, keep: Duration) -> Self {
        Self { keep, ..self }
    }

    /// The longest wait for a host that does the job. Default: until the job is done.
    pub fn timeout(self, time: Duration) -> Self {
        Self { timeout: Some(time), ..self }
    }

    /// The lock under which the job runs.
    pub(crate) fn lock(&self) -> Lock {
        self.lock.clone().once(&self.tick, self.keep)
    }

    pub(crate) fn time_to_wait(&self) -> Option<Duration> {
        self.timeout
    }

    fn acquire(&self) -> Acquire {
        let acquire = self.lock().acquire();
        match self.timeout {
            Some(time) => acquire.timeout(time),
            None => acquire,
        }
    }

    /// Runs the job if it was not done for this tick, and returns its result. Returns `None` if any
    /// host has done it. While another host does the job, the call waits until the end.
    ///
    /// # Errors
    ///
    /// The job's own: the job is then not done, and another host does it. Also those of
    /// [`Lock::with`], and `AcquireTimeout` after the [`timeout`](Self::timeout). `Unavailable`
    /// that [is ambiguous](Error::is_ambiguous): the job has run, but the server did not confirm
    /// the mark.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped early, so is the job's future, and another host does the job.
    pub async fn run<T, E, W>(&self, job: W) -> Result<Option<T>, E>
    where
        E: From<Error>,
        W: AsyncFnOnce(&Lease) -> Result<T, E>,
    {
        let lease = self.acquire().await?;
        if lease.is_done() {
            return Ok(None);
        }
        run_job(lease, job).await.map(Some)
    }
}

/// Runs a job under its lease, marks it as done, and releases the lease.
pub(super) async fn run_job<T, E: From<Error>>(
    lease: Lease,
    job: impl AsyncFnOnce(&Lease) -> Result<T, E>,
) -> Result<T, E> {
    let value = lease.guard(job(&lease)).await??;
    lease.mark_done().await?;
    // The job is recorded as done, so a failed release does not matter.
    drop(lease.release().await);
    Ok(value)
}
