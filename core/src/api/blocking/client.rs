//! The blocking [`Client`].

use std::fmt;
use std::time::Duration;

use super::{Election, Every, Lease, Lock, Locks, Once};
use crate::api::client::into_inspection;
use crate::api::listing::{LocksAndJobs, into_inspections};
use crate::base::detached::detached_name;
use crate::base::error::Result;
use crate::base::options::{ClientOptions, check_name};
use crate::base::url::resolve_url;
use crate::client::Command;
use crate::decisions::listing::Selection;
use crate::native::{Caller, Outcome};
use crate::process::engine;
use crate::process::interrupt::Interrupt;
use crate::process::signals::SignalMask;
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

impl fmt::Debug for Client {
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
        engine::block_on(connect_on_engine(url, options))?.map(Self)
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
        engine::block_on_with(connect_on_engine(url, options), Some(interrupt)).map(Self)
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
        self.list_with(pattern, limit, None)
    }

    /// As [`list`](Self::list), for callers that can be interrupted.
    ///
    /// # Errors
    ///
    /// As [`crate::Client::list`], and `Cancelled` if `interrupt` returned true.
    #[doc(hidden)]
    pub fn list_with(
        &self,
        pattern: &str,
        limit: usize,
        interrupt: Option<Interrupt<'_>>,
    ) -> Result<Vec<Inspection>> {
        let command = Command::List(Selection::Pattern(pattern.into()), limit);
        into_inspections(self.0.shared.start(command, Caller::Background)?.block(interrupt))
    }

    /// Lists all locks, and the last success of each periodic job by its name, for the exporter.
    ///
    /// # Errors
    ///
    /// As [`crate::Client::list`].
    #[doc(hidden)]
    pub fn list_with_jobs(&self) -> Result<LocksAndJobs> {
        let client = self.0.clone();
        engine::block_on(async move { client.list_with_jobs().await })?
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

    /// The `recovery_pause` that the user has chosen, for `fencelock doctor`.
    #[doc(hidden)]
    pub fn recovery_pause(&self) -> Option<Duration> {
        self.0.shared.settings.defaults.recovery_pause.fixed_length()
    }

    /// Whether the client makes any recovery pause, for `fencelock doctor`.
    #[doc(hidden)]
    pub fn makes_recovery_pause(&self) -> bool {
        self.0.shared.settings.defaults.recovery_pause.longest().is_some()
    }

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

    /// As [`crate::Client::every`].
    pub fn every(&self, job: &str, period: Duration) -> Every {
        Every(self.0.every(job, period))
    }

    /// As [`crate::Client::adopt`].
    ///
    /// # Errors
    ///
    /// As [`crate::Client::adopt`].
    pub fn adopt(&self, text: &str) -> Result<Lease> {
        self.lock(detached_name(text)?).adopt(text)
    }

    /// Writes the queued requests at once, for a binding whose process may be killed next.
    #[doc(hidden)]
    pub fn flush(&self) {
        if let Ok(session) = self.0.shared.session() {
            session.flush();
        }
    }
}

/// Returns a future by which the engine connects. The client's credentials function gets the signal
/// mask of the calling thread.
fn connect_on_engine(
    url: &str,
    options: ClientOptions,
) -> impl Future<Output = Result<crate::Client>> + use<> {
    let url = url.to_owned();
    let mask = SignalMask::current();
    async move {
        let client = mask.on_behalf(|| crate::Client::new(&url, options))?;
        client.open().await?;
        Ok(client)
    }
}
