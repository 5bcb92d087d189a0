//! The blocking [`Lock`].

use std::fmt;
use std::time::Duration;

use super::Lease;
use crate::api::acquire::{acquire_blocking, busy_error, params, try_params};
use crate::api::lock::single_attempt;
use crate::api::span::AcquireSpan;
use crate::base::error::Result;
use crate::base::options::LockSettings;
use crate::client::{AcquireParams, wait_limit};
use crate::process::interrupt::Interrupt;

/// A named lock with its options: the blocking form of [`crate::Lock`].
///
/// Each acquire returns a separate [`Lease`]. Locks are not reentrant.
///
/// ```
/// # use std::time::Duration;
/// # fn main() -> fencelock::Result<()> {
/// # let client = fencelock::blocking::Client::connect("memory:")?;
/// let lock = client.lock("orders").ttl(Duration::from_secs(30));
/// let lease = lock.acquire_timeout(Duration::from_secs(5))?;
/// assert!(lock.try_acquire()?.is_none(), "the lock is taken");
/// lease.release()?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Lock(pub(crate) crate::Lock);

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Lock {
    /// As [`crate::Lock::ttl`].
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self(self.0.ttl(ttl))
    }

    /// As [`crate::Lock::renew`].
    #[must_use]
    pub fn renew(self, renew: bool) -> Self {
        Self(self.0.renew(renew))
    }

    /// Whether [`Lease::leave`] waits for the server's response: [`crate::Lock::confirm_release`].
    #[must_use]
    pub fn confirm_release(self, confirm: bool) -> Self {
        Self(self.0.confirm_release(confirm))
    }

    /// As [`crate::Lock::outlast_outage`].
    #[must_use]
    pub fn outlast_outage(self, outlast: bool) -> Self {
        Self(self.0.outlast_outage(outlast))
    }

    /// As [`crate::Lock::min_replicas`].
    #[must_use]
    pub fn min_replicas(self, count: u32) -> Self {
        Self(self.0.min_replicas(count))
    }

    /// As [`crate::Lock::max_hold`].
    #[must_use]
    pub fn max_hold(self, time: Duration) -> Self {
        Self(self.0.max_hold(time))
    }

    /// As [`crate::Lock::label`].
    #[must_use]
    pub fn label(self, label: impl Into<String>) -> Self {
        Self(self.0.label(label))
    }

    /// As [`crate::Lock::group`].
    #[must_use]
    pub fn group(self, group: impl AsRef<str>) -> Self {
        Self(self.0.group(group))
    }

    /// As [`crate::Lock::shared`].
    #[must_use]
    pub fn shared(self, shared: bool) -> Self {
        Self(self.0.shared(shared))
    }

    /// As [`crate::Lock::slots`].
    #[must_use]
    pub fn slots(self, count: u32) -> Self {
        Self(self.0.slots(count))
    }

    /// As [`crate::Lock::linger`].
    #[must_use]
    pub fn linger(self, time: Duration) -> Self {
        Self(self.0.linger(time))
    }

    /// As [`crate::Lock::name`].
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// As [`crate::Lock::check`].
    ///
    /// # Errors
    ///
    /// As [`crate::Lock::check`].
    pub fn check(&self) -> Result<()> {
        self.0.check()
    }

    /// Acquires the lock. The wait in the queue has no limit.
    ///
    /// # Errors
    ///
    /// As [`crate::Lock::acquire`], except `AcquireTimeout`.
    pub fn acquire(&self) -> Result<Lease> {
        self.acquire_with(None, None)
    }

    /// Acquires the lock, and waits in the queue for this time at most; zero makes one attempt.
    /// A recovery pause of Redis can add up to 1.2 s, once.
    ///
    /// # Errors
    ///
    /// As [`crate::Lock::acquire`].
    pub fn acquire_timeout(&self, time: Duration) -> Result<Lease> {
        self.acquire_with(Some(time), None)
    }

    /// As [`acquire`](Self::acquire), for callers that can be interrupted. `interrupt` is called
    /// about every 50 ms, and returns true to stop waiting. A `timeout` of `None` is no limit.
    ///
    /// # Errors
    ///
    /// As [`crate::Lock::acquire`], and `Cancelled` if `interrupt` returned true; nothing is left
    /// behind then.
    #[doc(hidden)]
    pub fn acquire_with(
        &self,
        timeout: Option<Duration>,
        interrupt: Option<Interrupt<'_>>,
    ) -> Result<Lease> {
        self.acquire_in_span(params(wait_limit(timeout)), interrupt)?
            .ok_or_else(|| busy_error().at(self.name()))
    }

    #[inline]
    fn acquire_in_span(
        &self,
        params: AcquireParams,
        interrupt: Option<Interrupt<'_>>,
    ) -> Result<Option<Lease>> {
        let mut span = AcquireSpan::begin(&self.0.description);
        let outcome = acquire_blocking(&self.0.description, params, interrupt);
        span.end(&outcome, params.wait_limit);
        Ok(outcome?.map(Lease))
    }

    /// As [`crate::Lock::try_acquire`].
    ///
    /// # Errors
    ///
    /// As [`crate::Lock::try_acquire`].
    pub fn try_acquire(&self) -> Result<Option<Lease>> {
        self.try_acquire_with(None, None)
    }

    /// As [`try_acquire`](Self::try_acquire), for callers that can be interrupted. `within`
    /// shortens the response timeout, as [`TryAcquire::within`](crate::TryAcquire::within).
    ///
    /// # Errors
    ///
    /// As [`acquire_with`](Self::acquire_with), except `AcquireTimeout`.
    #[doc(hidden)]
    pub fn try_acquire_with(
        &self,
        within: Option<Duration>,
        interrupt: Option<Interrupt<'_>>,
    ) -> Result<Option<Lease>> {
        self.acquire_in_span(try_params(single_attempt(within)), interrupt)
    }

    /// Combines this lock with others, for bindings that treat [`Locks`] as one lock.
    /// [`Lease::take_other`] gives the other leases.
    #[doc(hidden)]
    #[must_use]
    pub fn and(self, others: impl IntoIterator<Item = Self>) -> Self {
        Self(self.0.and(others.into_iter().map(|lock| lock.0)))
    }

    /// The lock's name; `None` if it is combined with others by [`and`](Self::and).
    #[doc(hidden)]
    pub fn sole_name(&self) -> Option<&str> {
        self.0.description.sole_name()
    }

    /// A lock with this one's client and options, and another name. With it, a binding converts
    /// the options once for many locks. `self` must be a single lock.
    #[doc(hidden)]
    #[must_use]
    pub fn with_name(&self, name: &str) -> Self {
        Self(self.0.with_name(name))
    }

    /// Sets several options at once, for languages that have all of them in one object.
    #[doc(hidden)]
    #[must_use]
    pub fn settings(self, settings: &LockSettings) -> Self {
        Self(self.0.settings(settings))
    }

    /// The lock of a job that runs once for each tick, for languages that run the job themselves.
    /// If the lease [`is_done`](Lease::is_done), only release it. Otherwise call
    /// [`Lease::mark_done`] after the job. The mark lasts for `keep`, 7 days by default.
    #[doc(hidden)]
    #[must_use]
    pub fn once(self, tick: &str, keep: Option<Duration>) -> Self {
        Self(self.0.once(tick, keep.unwrap_or(crate::decisions::done_markers::DEFAULT_KEEP)))
    }

    /// As [`once`](Self::once), for a job that runs at most once within `time`, counted from its
    /// start.
    #[doc(hidden)]
    #[must_use]
    pub fn once_in(self, time: Duration) -> Self {
        Self(self.0.once_in(time))
    }

    /// As [`crate::Lock::adopt`].
    ///
    /// # Errors
    ///
    /// As [`crate::Lock::adopt`].
    pub fn adopt(&self, text: &str) -> Result<Lease> {
        Self(self.0.adopting(text)).acquire()
    }
}
