//! A client: the connection to one backend, named by a URL.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::api::lock::Lock;
use crate::base::error::Result;
use crate::base::options::ClientOptions;
use crate::base::url;
use crate::client::Command;
use crate::native::{Caller, Outcome, Shared};
use crate::protocol::Inspection;
use crate::protocol::unparsable_reply;

/// A connection to one lock server or store, and the entry point of this crate.
///
/// Create one client for each backend with [`connect`](Self::connect), and keep it for the life of
/// the program. Clones are cheap, share the connections, and work from any thread and any runtime.
/// The client reconnects by itself, and renews its leases on a background thread.
///
/// [`lock`](Self::lock) returns a [`Lock`], and acquiring that returns a [`Lease`](crate::Lease).
/// [`lock_all`](Self::lock_all), [`once`](Self::once) and [`election`](Self::election) build on
/// them. Threads without a runtime use [`blocking::Client`](crate::blocking::Client).
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> fencelock::Result<()> {
/// let client = fencelock::Client::connect("memory:").await?; // or "redis://host:6379/0"
///
/// let lease = client.lock("invoice-17").label("worker-1").acquire().await?;
/// assert_eq!(client.inspect("invoice-17").await?.holders[0].label, "worker-1");
/// lease.release().await?;
///
/// client.close().await;
/// # Ok(()) }
/// ```
///
/// # Exit and fork
///
/// When the process ends by a return from `main` or by [`std::process::exit`], its waits end, and
/// the releases that it has begun get up to 1.2 s. A lease that is still held is released only if the
/// program can write nothing more: on Linux with glibc, after all exit handlers, and if no other
/// thread or child process is left. Otherwise it expires.
///
/// After a `fork`, the child's copy reconnects on first use. Leases stay with the parent.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
}

/// Shows the server's URL, without the password.
impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Client {{ {} }}", self.shared.settings.server)
    }
}

impl Client {
    /// Connects to the server that a URL names, or opens the store, with default options. URLs
    /// begin with `redis://`, `rediss://`, `redis+unix://`, `postgres://`, `zookeeper://`,
    /// `kubernetes:`, `file:` or `memory:`.
    ///
    /// ```no_run
    /// # async fn example() -> fencelock::Result<()> {
    /// let client = fencelock::Client::connect("redis://localhost:6379/0").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// `InvalidArgument` for a URL that can't be read, `Unavailable` if the server can't be
    /// reached, `Denied` if the server refuses the password.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves nothing behind.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::connect_with(url, ClientOptions::new()).await
    }

    /// As [`connect`](Self::connect), with options.
    ///
    /// # Errors
    ///
    /// As [`connect`](Self::connect), and `InvalidArgument` for options out of range.
    pub async fn connect_with(url: &str, options: ClientOptions) -> Result<Self> {
        let client = Self::new(url, options)?;
        client.open().await?;
        Ok(client)
    }

    /// Connects to the server that the environment variable `FENCELOCK_URL` names, with default
    /// options. For other options, give [`connect_with`](Self::connect_with) the result of
    /// [`resolve_url(None)`](url::resolve_url).
    ///
    /// # Errors
    ///
    /// As [`connect`](Self::connect), and `InvalidArgument` if the variable is not set.
    pub async fn connect_env() -> Result<Self> {
        Self::connect(&url::resolve_url(None)?).await
    }

    /// Connects, unless the client is already connected.
    pub(crate) async fn open(&self) -> Result<()> {
        self.call(Command::Connect).await.map(drop)
    }

    /// Creates a client that connects on first use. The URL and the options are validated at once.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` for a URL that can't be read or options out of range.
    pub fn lazy(url: &str, options: ClientOptions) -> Result<Self> {
        Self::new(url, options)
    }

    /// Makes a call that the engine serves.
    pub(crate) async fn call(&self, command: Command<'_>) -> Result<Outcome> {
        self.shared.start(command, Caller::Background)?.await
    }

    /// Waits until the id of a lock's first holder differs from `known`, as [`Command::Watch`] says.
    /// Dropping the future cancels the watch.
    pub(crate) fn changed(
        &self,
        name: &str,
        known: Option<&str>,
    ) -> Result<impl Future<Output = Result<Inspection>> + Send + use<>> {
        let call = self.shared.start(Command::Watch { name, known }, Caller::Background)?;
        Ok(async { into_inspection(call.await) })
    }

    pub(super) fn new(url: &str, options: ClientOptions) -> Result<Self> {
        Ok(Self { shared: Arc::new(Shared::new(url, options)?) })
    }

    /// Returns the lock with this name, with default options. Nothing is sent to the server.
    /// [`Lock::check`] and the first acquire report an invalid name.
    pub fn lock(&self, name: impl Into<String>) -> Lock {
        Lock::new(self.shared.clone(), name.into())
    }

    /// Returns the holders of a lock and the number of its waiters, without joining its queue.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` for an invalid name, `Unavailable` if the server can't be reached,
    /// `Denied` if a permission is missing, and `Backend` for any other error of the server.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing.
    pub async fn inspect(&self, name: &str) -> Result<Inspection> {
        into_inspection(self.call(Command::Inspect(name)).await)
    }

    /// Takes a lock away from its holder, and hands it to the first waiter. Returns whether the
    /// lock was held.
    ///
    /// The holder may also be a client of another library. So don't give the name of a key that is
    /// not a lock: most data is recognised and refused, but a single word is not.
    ///
    /// Use it if a holder hangs, and in tests that need a lost lease. The lease is lost at once,
    /// with the reason [`Refused`](crate::LossReason::Refused). The holder's work is not stopped:
    /// only the [fencing token](crate::Lease::fence) lets the resource reject its late writes.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> fencelock::Result<()> {
    /// let client = fencelock::Client::connect("memory:").await?;
    /// let lease = client.lock("orders").acquire().await?;
    /// assert!(client.force_release("orders").await?);
    /// assert_eq!(lease.lost().await, fencelock::LossReason::Refused);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`inspect`](Self::inspect). After an error that
    /// [`is_ambiguous`](crate::Error::is_ambiguous), the holder may have lost the lock. Inspect the
    /// lock before you call again, or the next holder loses it, too.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped early, the lock may still be taken away.
    pub async fn force_release(&self, name: &str) -> Result<bool> {
        Ok(matches!(self.call(Command::ForceRelease(name)).await?, Outcome::Held(Some(_))))
    }

    /// Ends every wait with `Closed`, releases every lease and closes the connections, for all
    /// clones of this client. It waits about 1 s at most for a server that confirms no release.
    /// Closing again does nothing.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped early, the closing continues in the background.
    pub async fn close(&self) {
        self.close_within(Duration::ZERO).await;
    }

    /// As [`close`](Self::close), but lets running work finish first. For this grace time at most,
    /// leases are renewed, and holders may release them. After it, all leases are released.
    ///
    /// From the call on, an acquire fails with `Closed`, and so do running waits. The call returns
    /// when no lease is held any more. After the grace time, it ends as `close` does. Another call,
    /// such as `close`, can shorten the grace time.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(client: fencelock::Client) {
    /// // The process was told to end: jobs that hold a lock have 20 s to finish.
    /// client.close_within(Duration::from_secs(20)).await;
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped early, the closing continues in the background.
    pub async fn close_within(&self, grace: Duration) {
        if let Some(closed) = self.begin_close(grace) {
            closed.await;
        }
    }

    /// Closes the client in the background. The returned future waits until it is closed.
    pub(crate) fn begin_close(
        &self,
        grace: Duration,
    ) -> Option<impl Future<Output = ()> + Send + 'static> {
        self.shared.begin_close(Command::Close(grace))
    }

    /// The server's URL without its password, for people to read.
    pub fn server(&self) -> String {
        self.shared.settings.server.clone()
    }

    /// The prefix of every lock's name, from the options or the URL.
    pub fn prefix(&self) -> &str {
        &self.shared.settings.prefix
    }

    /// The [TTL](Lock::ttl) of a lock that sets none: 30 s on Kubernetes, and otherwise
    /// [`DEFAULT_TTL`](crate::DEFAULT_TTL).
    pub fn default_ttl(&self) -> Duration {
        self.shared.settings.defaults.ttl
    }
}

pub(super) fn into_inspection(outcome: Result<Outcome>) -> Result<Inspection> {
    match outcome? {
        Outcome::Inspection(seen) => Ok(*seen),
        _ => Err(unparsable_reply("an inspection")),
    }
}
