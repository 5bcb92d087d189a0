//! The public [`Lock`], and the futures that acquire it.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use super::acquire::{acquire_accepted, busy_error, params, try_params};
use super::description::LockDescription;
use super::group;
use super::lease::Lease;
use super::span::AcquireSpan;
use crate::base::Boxed;
use crate::base::error::{Error, Result};
use crate::base::options::{LockOptions, LockSettings};
use crate::client::{self, AcquireParams, ONCE, wait_limit};
use crate::decisions::attempt::WaitLimit;
use crate::decisions::lock_order;
use crate::native::Shared;

/// A named lock with its options, created by [`Client::lock`](crate::Client::lock).
///
/// A `Lock` only describes the lock, and holds nothing. It is cheap to clone, and can be acquired
/// any number of times, from any thread. Each acquire returns a separate [`Lease`].
///
/// - [`acquire`](Self::acquire) waits for the lock, first come, first served.
/// - [`try_acquire`](Self::try_acquire) returns `None` if the lock is taken.
/// - [`with`](Self::with) runs a closure under the lock, and stops it if the lease is lost.
///
/// Builder methods such as [`ttl`](Self::ttl) set the options. An invalid value is reported by
/// [`check`](Self::check) or by the acquire.
///
/// Locks are not reentrant: a second acquire waits until the first lease ends.
///
/// # Examples
///
/// ```
/// # use std::time::Duration;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> fencelock::Result<()> {
/// let client = fencelock::Client::connect("memory:").await?;
/// let lock = client.lock("orders").ttl(Duration::from_secs(30));
///
/// let lease = lock.acquire().timeout(Duration::from_secs(5)).await?;
/// assert!(lock.try_acquire().await?.is_none(), "the lock is taken");
///
/// lease.release().await?;
/// assert!(lock.try_acquire().await?.is_some(), "the lock is free again");
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Lock {
    pub(crate) description: Arc<LockDescription>,
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock").field("name", &self.name()).finish_non_exhaustive()
    }
}

impl Lock {
    pub(crate) fn new(shared: Arc<Shared>, name: String) -> Self {
        let lock = client::Lock::single(name.into(), shared.settings.lock_options());
        Self { description: Arc::new(LockDescription::new(shared, lock)) }
    }

    fn set(mut self, change: impl FnOnce(&mut LockOptions)) -> Self {
        Arc::make_mut(&mut self.description).set(change);
        self
    }

    pub(crate) fn settings(self, settings: &LockSettings) -> Self {
        self.set(|options| options.set(settings))
    }

    pub(crate) fn with_name(&self, name: &str) -> Self {
        Self { description: Arc::new(self.description.with_name(name)) }
    }

    /// The lock of a job that runs once for each tick.
    pub(crate) fn once(self, tick: &str, keep: Duration) -> Self {
        let shared = self.description.shared.clone();
        let (job, checked) = shared.settings.once(&self.description.lock, tick, keep);
        let description = LockDescription::new(shared, job);
        Self { description: Arc::new(description.with_validation(self.check().and(checked))) }
    }

    /// The lock of a job that runs at most once within `time`, counted from the job's start.
    pub(crate) fn once_in(self, time: Duration) -> Self {
        self.set(|options| options.once = Some(time))
    }

    /// Combines this lock with others, to be acquired all or none. The acquire returns this lock's
    /// lease, and [`Lease::take_other`] returns the others.
    pub(crate) fn and(self, others: impl IntoIterator<Item = Self>) -> Self {
        let mut description = (*self.description).clone();
        // The iterator may be endless. One lock above the limit is enough for the check to fail.
        let others = others.into_iter().take(lock_order::MAX_LOCKS_WITH_PERMITS);
        description.others.extend(others.map(|lock| lock.description));
        let mut checked = group::check(&description);
        if checked.is_ok() && group::needs_one_client(&description) {
            checked = group::join(&description).map(|joined| description = joined);
        }
        Self { description: Arc::new(description.with_validation(checked)) }
    }

    /// How long a lease lasts without renewal, and so how long a crashed holder blocks the others.
    /// 50 ms to 1 h, without [`renew`](Self::renew) to 24 h. Default 10 s, on Kubernetes 30 s.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        self.set(|options| options.ttl = ttl)
    }

    /// Whether the lease is renewed in the background at each third of its TTL. Without renewal,
    /// the lease ends after its TTL. Default true.
    #[must_use]
    pub fn renew(self, renew: bool) -> Self {
        self.set(|options| options.renew = renew)
    }

    /// The longest time that a lease is held. Then the lease is lost with the reason `MaxHold`, and
    /// the lock is released. At least 50 ms. Default none.
    #[must_use]
    pub fn max_hold(self, time: Duration) -> Self {
        self.set(|options| options.max_hold = Some(time))
    }

    /// A text that [`Client::inspect`](crate::Client::inspect) reports for the holder, of 128 bytes
    /// at most. The default, and an empty text, name the host and the process: `web-1 pid=4711`.
    #[must_use]
    pub fn label(self, label: impl Into<String>) -> Self {
        self.set(|options| options.label = label.into().into())
    }

    /// The kind of lock under which [measurements](crate::measurements) and spans count it, such as
    /// `orders` for all locks `order-…`: 1 to 64 bytes. Default `default`.
    ///
    /// Each group has series of its own, so leave ids out. After 100 groups in a process, further
    /// ones count as `other`. The server never sees the group.
    #[must_use]
    pub fn group(self, group: impl AsRef<str>) -> Self {
        self.set(|options| options.set_group(group.as_ref()))
    }

    /// How long the client may keep the lock for its own callers while another client waits: 1 ms
    /// to 1 s, such as 20 ms. Default: off, so each release goes to the server.
    ///
    /// Use it for a lock that many threads or tasks of this client want. After a release, the
    /// client hands the lock to the next of them without a request. That takes microseconds instead
    /// of two round trips.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> fencelock::Result<()> {
    /// let client = fencelock::Client::connect("memory:").await?;
    /// let lock = client.lock("inventory").linger(Duration::from_millis(20));
    /// let first = lock.acquire().await?.fence();
    /// assert!(lock.acquire().await?.fence() > first, "the first was dropped, and each has its own fence");
    /// # Ok(()) }
    /// ```
    ///
    /// All callers of this client with the same [`ttl`](Self::ttl) share the lock, even if they
    /// don't set `linger`. If the client is killed, others wait for the `ttl`, even if none of its
    /// callers had the lock. Clients of other libraries don't queue, and hardly ever get the lock
    /// while this client is busy. On `ZooKeeper`, `linger` has no effect. On PostgreSQL, an acquire
    /// with it fails with `Unsupported`.
    #[must_use]
    pub fn linger(self, time: Duration) -> Self {
        self.set(|options| options.linger = Some(time))
    }

    /// Whether [`with`](Self::with) and [`Lease::leave`] wait for the server's response to
    /// their release. Default true.
    ///
    /// Without that wait, a critical section takes one round trip instead of two. The release is
    /// sent when the scope ends, and retried in the background until the server has it. A lease
    /// that the client knows to be lost is still an error. A loss that only the response shows is
    /// logged as a warning. Other clients may find the lock taken for a moment longer.
    ///
    /// [`Lease::release`] always waits for the response. Dropping a lease never does.
    #[must_use]
    pub fn confirm_release(self, confirm: bool) -> Self {
        self.set(|options| options.confirm_release = confirm)
    }

    /// Whether an acquire without a timeout keeps waiting through an outage of any length. Default
    /// false: it fails with `Unavailable` after 30 s without the server.
    #[must_use]
    pub fn outlast_outage(self, outlast: bool) -> Self {
        self.set(|options| options.outlast_outage = outlast)
    }

    /// How many Redis replicas must have the lock before an acquire returns, 0 to 100. So the
    /// lease outlives the loss of the primary, if one of these replicas takes over. Default 0, or
    /// the URL's `min_replicas`.
    ///
    /// If fewer replicas respond in time, the lock is released, and the error `Unavailable` gives
    /// their number. A renewal also counts only if that many replicas have it.
    /// [`Lease::replicas`] is the number at the acquire.
    #[must_use]
    pub fn min_replicas(self, count: u32) -> Self {
        self.set(|options| options.min_replicas = count)
    }

    /// Whether others may hold the lock at the same time, if they also set `shared`: a read-write
    /// lock. Without `shared`, a lock has one holder, the writer. Default false.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> fencelock::Result<()> {
    /// let client = fencelock::Client::connect("memory:").await?;
    /// let (one, other) = (client.lock("catalogue").shared(true), client.lock("catalogue").shared(true));
    /// let (reads, reads_too) = (one.acquire().await?, other.acquire().await?);
    /// assert!(client.lock("catalogue").try_acquire().await?.is_none(), "nobody writes meanwhile");
    /// # drop((reads, reads_too));
    /// # Ok(()) }
    /// ```
    ///
    /// Readers and writers wait in one queue. If a writer waits, new readers queue behind the
    /// writer, so writers don't starve.
    #[must_use]
    pub fn shared(self, shared: bool) -> Self {
        self.set(|options| options.shared = shared)
    }

    /// How many may hold the lock at a time: a semaphore with 1 to 1,024 slots. [`Lease::slot`] is
    /// the slot of a lease, from 0 to `count` − 1, which no other holder has at that time. Default:
    /// one holder.
    ///
    /// A deploy may change the number. Each client follows its own number, and acquires the lock
    /// when fewer hold it.
    #[must_use]
    pub fn slots(self, count: u32) -> Self {
        self.set(|options| options.slots = Some(count))
    }

    /// The lock's name, as given.
    pub fn name(&self) -> &str {
        &self.description.lock.name
    }

    /// Validates the name and the options, without a request to the server.
    ///
    /// # Errors
    ///
    /// `InvalidArgument`, as the first acquire would.
    pub fn check(&self) -> Result<()> {
        self.description.check()
    }

    /// Acquires the lock. The wait in the queue has no limit, unless [`timeout`](Acquire::timeout)
    /// sets one. On a Tokio runtime, the first attempt uses the runtime's own connection; otherwise
    /// it uses the engine's.
    ///
    /// # Errors
    ///
    /// - `AcquireTimeout` if the lock is still taken after the [`timeout`](Acquire::timeout).
    /// - `Unavailable` if the server can't be reached until the timeout, or for 30 s without one.
    /// - `InvalidArgument` for an invalid name or option, and `Unsupported` if the backend lacks an
    ///   option.
    /// - `Closed` if the client is closed.
    /// - `Denied` if a permission is missing, and `Backend` for any other error of the server.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, nothing is left behind. The client leaves the queue, and a lock
    /// that was just granted goes to the next waiter.
    pub fn acquire(&self) -> Acquire {
        Acquire(AcquireState::new(self, WaitLimit::Forever))
    }

    /// Acquires the lock, runs an async closure with the lease, and releases the lock.
    /// [`Acquire::with`] limits the wait.
    ///
    /// ```
    /// # use std::{error::Error, io};
    /// async fn bill(client: &fencelock::Client) -> Result<u32, Box<dyn Error>> {
    ///     client.lock("billing").with(async |lease| Ok(write_invoices(lease.fence()).await?)).await
    /// }
    ///
    /// async fn write_invoices(fence: u64) -> io::Result<u32> {
    ///     # _ = fence;
    ///     Ok(17) // with the fence in each write
    /// }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn Error>> {
    /// # assert_eq!(bill(&fencelock::Client::connect("memory:").await?).await?, 17);
    /// # Ok(()) }
    /// ```
    ///
    /// The closure can fail with any type that is `From<fencelock::Error>`: `anyhow::Error`,
    /// `Box<dyn Error>`, or an enum of yours.
    ///
    /// # Errors
    ///
    /// As [`acquire`](Self::acquire), and the closure's own. `Lost` as soon as the lease is lost;
    /// the closure's future is then dropped at its next await.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the closure's future, and releases the lock.
    pub fn with<T, E, W>(
        &self,
        work: W,
    ) -> impl Future<Output = std::result::Result<T, E>> + use<T, E, W>
    where
        E: From<Error>,
        W: AsyncFnOnce(&Lease) -> std::result::Result<T, E>,
    {
        self.acquire().with(work)
    }

    /// Acquires the lock if it is free at this moment. Returns `None` if another client holds the
    /// lock or waits for it. The server may take the client's response timeout to respond, or
    /// [less](TryAcquire::within).
    ///
    /// # Errors
    ///
    /// As [`acquire`](Self::acquire), except `AcquireTimeout`. `Unavailable` comes at once if the
    /// server can't be reached.
    ///
    /// # Cancel safety
    ///
    /// As [`acquire`](Self::acquire).
    pub fn try_acquire(&self) -> TryAcquire {
        TryAcquire(AcquireState::new(self, ONCE))
    }
}

/// The state behind [`Acquire`] and [`TryAcquire`]. The acquire starts at the first poll.
struct AcquireState {
    description: Arc<LockDescription>,
    wait_limit: WaitLimit,
    future: Option<Boxed<'static, Result<Option<Lease>>>>,
    span: AcquireSpan,
}

impl AcquireState {
    fn new(lock: &Lock, wait_limit: WaitLimit) -> Self {
        Self {
            description: lock.description.clone(),
            wait_limit,
            future: None,
            span: AcquireSpan::NONE,
        }
    }

    fn poll(
        &mut self,
        params: fn(WaitLimit) -> AcquireParams,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Lease>>> {
        let future = self.future.get_or_insert_with(|| {
            self.span = AcquireSpan::begin(&self.description);
            Box::pin(acquire_accepted(self.description.clone(), params(self.wait_limit)))
        });
        let polled = future.as_mut().poll(context);
        if let Poll::Ready(outcome) = &polled {
            self.span.end(outcome, self.wait_limit);
        }
        polled
    }
}

impl fmt::Debug for AcquireState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, {:?}", self.description.lock.name, self.wait_limit)
    }
}

/// The future that [`Lock::try_acquire`] returns.
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct TryAcquire(AcquireState);

impl TryAcquire {
    /// How long the server may take to respond. After that, the error is `Unavailable`. Default and
    /// maximum: the client's response timeout (5 s by default).
    pub fn within(mut self, time: Duration) -> Self {
        self.0.wait_limit = WaitLimit::Once(time);
        self
    }
}

impl Future for TryAcquire {
    type Output = Result<Option<Lease>>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll(try_params, context)
    }
}

/// The future that [`Lock::acquire`] returns.
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct Acquire(AcquireState);

impl Acquire {
    /// The longest wait for the lock; zero makes one attempt. Default: no limit.
    /// A recovery pause of Redis can add up to 1.2 s, once.
    pub fn timeout(mut self, time: Duration) -> Self {
        self.0.wait_limit = wait_limit(Some(time));
        self
    }

    /// As [`Lock::with`].
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn example(client: fencelock::Client) -> fencelock::Result<()> {
    /// let acquire = client.lock("orders").acquire().timeout(Duration::from_secs(5));
    /// let fence = acquire.with(async |lease| Ok::<_, fencelock::Error>(lease.fence())).await?;
    /// # println!("{fence}"); Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Lock::with`], and `AcquireTimeout`.
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::with`].
    pub async fn with<T, E, W>(self, work: W) -> std::result::Result<T, E>
    where
        E: From<Error>,
        W: AsyncFnOnce(&Lease) -> std::result::Result<T, E>,
    {
        let lease = self.await?;
        let done = lease.guard(work(&lease)).await?;
        let released = lease.leave().await;
        let value = done?;
        match released {
            // The lease was lost at the last moment, so the work may have run without the lock.
            Err(error) if error.loss().is_some() => Err(error.into()),
            // A release that failed for another reason is retried in the background.
            _ => Ok(value),
        }
    }
}

impl Future for Acquire {
    type Output = Result<Lease>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let lease = self.0.poll(params, context);
        lease.map(|lease| lease?.ok_or_else(|| busy_error().at(&self.0.description.lock.name)))
    }
}

/// The wait limit of a single attempt. `within` shortens the response timeout.
pub(crate) fn single_attempt(within: Option<Duration>) -> WaitLimit {
    within.map_or(ONCE, WaitLimit::Once)
}
