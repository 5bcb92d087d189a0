//! Recipes for threads that block: several locks at once, an election, a job that runs once.

use std::fmt;
use std::time::Duration;

use super::{Client, Lease, Lock};
use crate::base::error::{Error, Result};
use crate::base::options::LockSettings;
use crate::process::engine;
use crate::process::interrupt::Interrupt;
use crate::protocol::Holder;

/// As [`crate::Locks`].
#[derive(Clone)]
pub struct Locks(Option<Lock>);

/// As [`crate::Election`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until `campaign` is called"]
pub struct Election(crate::Election);

/// As [`crate::LeaderWatch`].
#[derive(Debug)]
#[must_use = "nothing happens until `changed` is called"]
pub struct LeaderWatch(crate::LeaderWatch);

/// As [`crate::Once`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is run"]
pub struct Once(crate::Once);

impl fmt::Debug for Locks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        crate::Locks(self.0.as_ref().map(|first| first.0.clone())).fmt(f)
    }
}

impl Client {
    /// As [`crate::Client::lock_all`].
    pub fn lock_all(&self, locks: impl IntoIterator<Item = Lock>) -> Locks {
        let mut locks = locks.into_iter();
        Locks(locks.next().map(|first| first.and(locks)))
    }

    /// As [`crate::Client::election`].
    pub fn election(&self, name: impl Into<String>) -> Election {
        Election(self.0.election(name))
    }

    /// As [`crate::Client::once`].
    pub fn once(&self, job: &str, tick: &str) -> Once {
        Once(self.0.once(job, tick))
    }
}

impl Lock {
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
}

impl Lease {
    /// The lease of the next lock that was acquired together with this one, in the order in which
    /// the locks were given. Leases that the caller does not take end with this one.
    #[doc(hidden)]
    pub fn take_other(&self) -> Option<Self> {
        self.0.take_other().map(Self)
    }

    /// As [`crate::Lease::is_done`].
    #[doc(hidden)]
    pub fn is_done(&self) -> bool {
        self.0.is_done()
    }

    /// As [`crate::Lease::mark_done`], for callers that can be interrupted.
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::mark_done`], and `Cancelled` if `interrupt` returned true.
    #[doc(hidden)]
    pub fn mark_done_with(&self, interrupt: Option<Interrupt<'_>>) -> Result<()> {
        self.0.begin_marking_done()?.block(interrupt).map(drop)
    }

    fn into_all_leases(self) -> Vec<Self> {
        let others: Vec<_> = std::iter::from_fn(|| self.take_other()).collect();
        std::iter::once(self).chain(others).collect()
    }
}

impl Locks {
    /// Acquires all of the locks. The wait has no limit. The leases are in the order in which the
    /// locks were given.
    ///
    /// # Errors
    ///
    /// As [`crate::Locks::acquire`], except `AcquireTimeout`.
    pub fn acquire(&self) -> Result<Vec<Lease>> {
        self.0.as_ref().map_or(Ok(Vec::new()), |first| first.acquire().map(Lease::into_all_leases))
    }

    /// Acquires all of the locks, and waits for this time at most; zero makes one attempt.
    ///
    /// # Errors
    ///
    /// As [`crate::Locks::acquire`].
    pub fn acquire_timeout(&self, time: Duration) -> Result<Vec<Lease>> {
        let acquire = |first: &Lock| first.acquire_timeout(time).map(Lease::into_all_leases);
        self.0.as_ref().map_or(Ok(Vec::new()), acquire)
    }

    /// As [`crate::Locks::try_acquire`].
    ///
    /// # Errors
    ///
    /// As [`crate::Locks::try_acquire`].
    pub fn try_acquire(&self) -> Result<Option<Vec<Lease>>> {
        match &self.0 {
            Some(first) => Ok(first.try_acquire()?.map(Lease::into_all_leases)),
            None => Ok(Some(Vec::new())),
        }
    }
}

impl Election {
    /// As [`crate::Election::group`].
    pub fn group(self, group: impl AsRef<str>) -> Self {
        Self(self.0.group(group))
    }

    /// As [`crate::Election::label`].
    pub fn label(self, label: impl Into<String>) -> Self {
        Self(self.0.label(label))
    }

    /// As [`crate::Election::ttl`].
    pub fn ttl(self, ttl: Duration) -> Self {
        Self(self.0.ttl(ttl))
    }

    /// As [`crate::Election::outlast_outage`].
    pub fn outlast_outage(self, outlast: bool) -> Self {
        Self(self.0.outlast_outage(outlast))
    }

    /// As [`crate::Election::watch`].
    pub fn watch(&self) -> LeaderWatch {
        LeaderWatch(self.0.watch())
    }

    /// Blocks until this candidate leads, without limit; as [`crate::Election::campaign`].
    ///
    /// # Errors
    ///
    /// As [`Lock::acquire`].
    pub fn campaign(&self) -> Result<Lease> {
        Lock(self.0.lock.clone()).acquire()
    }

    /// As [`crate::Election::leader`].
    ///
    /// # Errors
    ///
    /// As [`crate::Election::leader`].
    pub fn leader(&self) -> Result<Option<Holder>> {
        let election = self.0.clone();
        engine::block_on(async move { election.leader().await })?
    }
}

impl LeaderWatch {
    /// As [`crate::LeaderWatch::changed`].
    ///
    /// # Errors
    ///
    /// As [`crate::LeaderWatch::changed`].
    pub fn changed(&mut self) -> Result<Option<Holder>> {
        let seen = engine::block_on_with(self.0.begin()?, None)?;
        Ok(self.0.record(seen))
    }
}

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
        job: impl FnOnce(&Lease) -> std::result::Result<T, E>,
    ) -> std::result::Result<Option<T>, E> {
        let lease = Lock(self.0.lock()).acquire_with(self.0.time_to_wait(), None)?;
        if lease.is_done() {
            return Ok(None);
        }
        let value = job(&lease)?;
        lease.mark_done_with(None)?;
        // The job is recorded as done, so a failed release does not matter.
        drop(lease.release());
        Ok(Some(value))
    }
}
