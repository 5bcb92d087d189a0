//! The blocking API, for threads without an async runtime.
//!
//! If the lock is free, an acquire or a release is one round trip that the calling thread makes
//! itself, on its own connection. The engine waits, renews and cleans up. Don't call this API from
//! an async runtime: it blocks the thread.
//!
//! ```
//! # fn main() -> fencelock::Result<()> {
//! let client = fencelock::blocking::Client::connect("memory:")?; // or "redis://host:6379/0"
//! let lease = client.lock("orders").acquire()?;
//! lease.release()?;
//! # Ok(()) }
//! ```

mod recipes;

use std::fmt;
use std::time::Duration;

pub use self::recipes::{Election, LeaderWatch, Locks, Once};

use crate::api::acquire::{acquire_blocking, busy_error};
use crate::api::client::into_inspection;
use crate::api::lock::single_attempt;
use crate::api::span::AcquireSpan;
use crate::base::error::{LossReason, Result};
use crate::base::options::{ClientOptions, check_name};
use crate::base::url::resolve_url;
use crate::client::{Command, wait_limit};
use crate::decisions::attempt::WaitLimit;
use crate::native::{Caller, Outcome};
use crate::process::engine;
use crate::process::interrupt::Interrupt;
use crate::protocol::Inspection;

/// A connection to one lock server or store: the blocking form of [`crate::Client`].
///
/// Clones are cheap and share the connections, so create one client and give each thread a clone.
///
/// ```
/// # fn main() -> fencelock::Result<()> {
/// let client = fencelock::blocking::Client::connect("memory:")?;
/// let clone = client.clone();
/// let worker = std::thread::spawn(move || clone.lock("report").acquire()?.release());
/// client.lock("report").acquire()?.release()?;
/// worker.join().unwrap()?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Client(pub(crate) crate::Client);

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

/// One holding of a lock: the blocking form of [`crate::Lease`].
///
/// The lease is renewed in the background, and dropping it releases the lock. A loss does not stop
/// the thread, so [`check`](Self::check) the lease between steps, and pass its
/// [`fence`](Self::fence) with each write.
///
/// ```
/// # fn main() -> fencelock::Result<()> {
/// # let client = fencelock::blocking::Client::connect("memory:")?;
/// let lease = client.lock("import").acquire()?;
/// for row in 0..3 {
///     lease.check()?; // fails if the lease was lost
///     println!("writing row {row} with fence {}", lease.fence());
/// }
/// lease.release()?;
/// # Ok(()) }
/// ```
#[must_use = "dropping it releases the lock: keep it in a variable, as in `let _lease = …`"]
pub struct Lease(pub(crate) crate::Lease);

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<crate::Client> for Client {
    fn from(client: crate::Client) -> Self {
        Self(client)
    }
}

impl AsRef<crate::Client> for Client {
    fn as_ref(&self) -> &crate::Client {
        &self.0
    }
}

impl Client {
    /// As [`crate::Client::connect`].
    ///
    /// # Errors
    ///
    /// As [`crate::Client::connect`].
    pub fn connect(url: &str) -> Result<Self> {
        Self::connect_with(url, ClientOptions::new())
    }

    /// As [`crate::Client::connect_with`].
    ///
    /// # Errors
    ///
    /// As [`crate::Client::connect_with`].
    pub fn connect_with(url: &str, options: ClientOptions) -> Result<Self> {
        let url = url.to_owned();
        engine::block_on(async move { crate::Client::connect_with(&url, options).await })?.map(Self)
    }

    /// As [`crate::Client::connect_env`].
    ///
    /// # Errors
    ///
    /// As [`crate::Client::connect_env`].
    pub fn connect_env() -> Result<Self> {
        Self::connect(&resolve_url(None)?)
    }

    /// As [`connect_with`](Self::connect_with), for callers that can be interrupted. `interrupt` is
    /// called about every 50 ms, and returns true to give up.
    ///
    /// # Errors
    ///
    /// As [`crate::Client::connect_with`], and `Cancelled` if `interrupt` returned true.
    #[doc(hidden)]
    pub fn connect_interruptible(
        url: &str,
        options: ClientOptions,
        interrupt: Interrupt<'_>,
    ) -> Result<Self> {
        let url = url.to_owned();
        let connect = async move { crate::Client::connect_with(&url, options).await };
        engine::block_on_with(connect, Some(interrupt)).map(Self)
    }

    /// As [`crate::Client::lazy`].
    ///
    /// # Errors
    ///
    /// As [`crate::Client::lazy`].
    pub fn lazy(url: &str, options: ClientOptions) -> Result<Self> {
        crate::Client::lazy(url, options).map(Self)
    }

    /// As [`crate::Client::lock`].
    pub fn lock(&self, name: impl Into<String>) -> Lock {
        Lock(self.0.lock(name))
    }

    /// As [`crate::Client::inspect`].
    ///
    /// # Errors
    ///
    /// As [`crate::Client::inspect`].
    pub fn inspect(&self, name: &str) -> Result<Inspection> {
        self.inspect_with(name, None)
    }

    /// As [`inspect`](Self::inspect), for callers that can be interrupted.
    ///
    /// # Errors
    ///
    /// As [`crate::Client::inspect`], and `Cancelled` if `interrupt` returned true.
    #[doc(hidden)]
    pub fn inspect_with(&self, name: &str, interrupt: Option<Interrupt<'_>>) -> Result<Inspection> {
        let call = self.0.shared.start(Command::Inspect(name), Caller::Background)?;
        into_inspection(call.block(interrupt))
    }

    /// Waits until the [id](crate::Holder::id) of the lock's first holder differs from `known`, which
    /// is empty for a free lock. Without `known`, it returns the first state that it sees. Bindings
    /// build [`Election::watch`] on this.
    ///
    /// # Errors
    ///
    /// As [`crate::LeaderWatch::changed`], and `Cancelled` if `interrupt` returned true.
    #[doc(hidden)]
    pub fn await_change_with(
        &self,
        name: &str,
        known: Option<&str>,
        interrupt: Option<Interrupt<'_>>,
    ) -> Result<Inspection> {
        let call = self.0.shared.start(Command::Watch { name, known }, Caller::Background)?;
        into_inspection(call.block(interrupt))
    }

    /// As [`crate::Client::list`].
    ///
    /// # Errors
    ///
    /// As [`crate::Client::list`].
    pub fn list(&self, pattern: &str, limit: usize) -> Result<Vec<Inspection>> {
        let (client, pattern) = (self.0.clone(), pattern.to_owned());
        engine::block_on(async move { client.list(&pattern, limit).await })?
    }

    /// As [`crate::Client::waiters`].
    ///
    /// # Errors
    ///
    /// As [`crate::Client::waiters`].
    pub fn waiters(&self, name: &str) -> Result<Vec<crate::Waiter>> {
        check_name(self.prefix(), name)?;
        let (client, name) = (self.0.clone(), name.to_owned());
        engine::block_on(async move { client.waiters(&name).await })?
    }

    /// As [`crate::Client::server_info`].
    ///
    /// # Errors
    ///
    /// As [`crate::Client::server_info`].
    #[doc(hidden)]
    pub fn server_info(&self) -> Result<Vec<(String, String)>> {
        let client = self.0.clone();
        engine::block_on(async move { client.server_info().await })?
    }

    /// As [`crate::Client::force_release`].
    ///
    /// # Errors
    ///
    /// As [`crate::Client::force_release`].
    pub fn force_release(&self, name: &str) -> Result<bool> {
        self.force_release_with(name, None)
    }

    /// As [`force_release`](Self::force_release), for callers that can be interrupted.
    ///
    /// # Errors
    ///
    /// As [`crate::Client::force_release`], and `Cancelled` if `interrupt` returned true.
    #[doc(hidden)]
    pub fn force_release_with(&self, name: &str, interrupt: Option<Interrupt<'_>>) -> Result<bool> {
        let call = self.0.shared.start(Command::ForceRelease(name), Caller::Background)?;
        Ok(matches!(call.block(interrupt)?, Outcome::Held(Some(_))))
    }

    /// As [`crate::Client::close`].
    pub fn close(&self) {
        self.close_within(Duration::ZERO);
    }

    /// As [`crate::Client::close_within`].
    pub fn close_within(&self, grace: Duration) {
        // This fails only if the engine has stopped, which has closed everything.
        drop(self.close_with(grace, None));
    }

    /// As [`close_within`](Self::close_within), for callers that can be interrupted. After an
    /// interrupt, the closing continues in the background, with the same grace time.
    ///
    /// # Errors
    ///
    /// `Cancelled` if `interrupt` returned true.
    #[doc(hidden)]
    pub fn close_with(&self, grace: Duration, interrupt: Option<Interrupt<'_>>) -> Result<()> {
        let Some(closed) = self.0.begin_close(grace) else { return Ok(()) };
        let closed = async move {
            closed.await;
            Ok(())
        };
        engine::block_on_with(closed, interrupt)
    }

    /// As [`crate::Client::server`].
    pub fn server(&self) -> String {
        self.0.server()
    }

    /// As [`crate::Client::prefix`].
    pub fn prefix(&self) -> &str {
        self.0.prefix()
    }

    /// As [`crate::Client::default_ttl`].
    pub fn default_ttl(&self) -> Duration {
        self.0.default_ttl()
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
        self.acquire_in_span(wait_limit(timeout), interrupt)?
            .ok_or_else(|| busy_error().at(self.name()))
    }

    #[inline]
    fn acquire_in_span(
        &self,
        wait_limit: WaitLimit,
        interrupt: Option<Interrupt<'_>>,
    ) -> Result<Option<Lease>> {
        let mut span = AcquireSpan::begin(&self.0.description);
        let outcome = acquire_blocking(&self.0.description, wait_limit, interrupt);
        span.end(&outcome, wait_limit);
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
        self.acquire_in_span(single_attempt(within), interrupt)
    }
}

impl Lease {
    /// As [`crate::Lease::waited`].
    pub fn waited(&self) -> Duration {
        self.0.waited()
    }

    /// As [`crate::Lease::name`].
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// As [`crate::Lease::replicas`].
    pub fn replicas(&self) -> u32 {
        self.0.replicas()
    }

    /// As [`crate::Lease::fence`].
    pub fn fence(&self) -> u64 {
        self.0.fence()
    }

    /// As [`crate::Lease::slot`].
    pub fn slot(&self) -> u16 {
        self.0.slot()
    }

    /// As [`crate::Lease::is_held`].
    pub fn is_held(&self) -> bool {
        self.0.is_held()
    }

    /// As [`crate::Lease::remaining`].
    pub fn remaining(&self) -> Duration {
        self.0.remaining()
    }

    /// As [`crate::Lease::loss`].
    pub fn loss(&self) -> Option<LossReason> {
        self.0.loss()
    }

    /// As [`crate::Lease::check`].
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::check`].
    pub fn check(&self) -> Result<()> {
        self.0.check()
    }

    /// Calls back once if the lease is lost, on the engine's thread. The callback must not block.
    /// After a release, there is no callback.
    pub fn on_lost(&self, call: impl FnOnce(LossReason) + Send + 'static) {
        let ended = self.0.ended();
        engine::spawn(async move {
            if let Some(reason) = ended.await {
                call(reason);
            }
        });
    }

    /// As [`crate::Lease::renew`].
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::renew`].
    pub fn renew(&self) -> Result<()> {
        self.renew_with(None)
    }

    /// As [`renew`](Self::renew), for callers that can be interrupted. After an interrupt, the
    /// renewal continues in the background.
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::renew`], and `Cancelled` if `interrupt` returned true.
    #[doc(hidden)]
    pub fn renew_with(&self, interrupt: Option<Interrupt<'_>>) -> Result<()> {
        self.0.renewal()?.block(interrupt).map(drop)
    }

    /// As [`crate::Lease::release`], but takes a reference, so that a second release gets an error.
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::release`], and `NotHeld` if it was released before.
    pub fn release(&self) -> Result<()> {
        self.release_with(None)
    }

    /// As [`release`](Self::release), for callers that can be interrupted. After an interrupt, the
    /// release continues in the background.
    ///
    /// # Errors
    ///
    /// As [`release`](Self::release), and `Cancelled` if `interrupt` returned true.
    #[doc(hidden)]
    pub fn release_with(&self, interrupt: Option<Interrupt<'_>>) -> Result<()> {
        self.0.release_blocking(interrupt)
    }

    /// Ends the lease as the end of a scope does. This is a [`release`](Self::release), which waits
    /// for the server's response unless the lock has [`confirm_release`](Lock::confirm_release)
    /// off.
    ///
    /// # Errors
    ///
    /// As [`release`](Self::release). Without the wait, only `Lost` for a loss that the client
    /// knows of, and `NotHeld`.
    pub fn leave(&self) -> Result<()> {
        if self.leave_at_once(None) { Ok(()) } else { self.release() }
    }

    /// As [`crate::Lease::abandon`].
    pub fn abandon(&self) {
        self.0.abandon();
    }

    /// As [`crate::Lease::abandon_for`].
    ///
    /// # Errors
    ///
    /// As [`crate::Lease::abandon_for`].
    pub fn abandon_for(&self, keep: Duration) -> Result<()> {
        self.0.let_lapse_for(keep)?.block(None).map(drop).map_err(|error| error.at(self.name()))
    }
}
