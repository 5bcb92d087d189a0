//! Several locks at once: all of them, or none.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use crate::api::client::Client;
use crate::api::group::all;
use crate::api::lease::Lease;
use crate::api::leases::Leases;
use crate::api::lock::{Acquire, Lock};
use crate::base::error::Result;

impl Client {
    /// Describes several locks that are held together: all of them, or none. They may be of any
    /// kind, and of several clients. The limit is 10,000 locks.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> fencelock::Result<()> {
    /// let client = fencelock::Client::connect("memory:").await?;
    /// let accounts = [client.lock("account-1"), client.lock("account-2")];
    /// let leases = client.lock_all(accounts).acquire().await?;
    /// assert_eq!((leases[0].name(), leases[1].name()), ("account-1", "account-2"));
    /// # Ok(()) }
    /// ```
    ///
    /// Callers of `lock_all` can't deadlock, as each acquires the locks in the order of their
    /// names. The result is [`Leases`], which checks and releases the leases as one.
    pub fn lock_all(&self, locks: impl IntoIterator<Item = Lock>) -> Locks {
        let mut locks = locks.into_iter();
        Locks(locks.next().map(|first| first.and(locks)))
    }
}

/// Several locks that are held together, made by [`Client::lock_all`].
#[derive(Clone)]
pub struct Locks(pub(crate) Option<Lock>);

impl fmt::Debug for Locks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let locks = self.0.iter().flat_map(|first| all(&first.description));
        f.debug_list().entries(locks.flat_map(|lock| lock.lock.names())).finish()
    }
}

impl Locks {
    /// Acquires all of the locks. The wait has no limit, unless [`timeout`](AcquireAll::timeout)
    /// sets one. The leases are in the order in which the locks were given.
    ///
    /// # Errors
    ///
    /// As [`Lock::acquire`]. The error names the lock that was taken, and no lock is held.
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::acquire`].
    pub fn acquire(&self) -> AcquireAll {
        AcquireAll(self.0.as_ref().map(Lock::acquire))
    }

    /// Acquires all of the locks if they are free at this moment. Returns `None` if another client
    /// holds one of them or waits for it.
    ///
    /// # Errors
    ///
    /// As [`Lock::try_acquire`].
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::acquire`].
    pub async fn try_acquire(&self) -> Result<Option<Leases>> {
        match &self.0 {
            Some(first) => Ok(first.try_acquire().await?.map(Lease::into_all_leases)),
            None => Ok(Some(Vec::new().into())),
        }
    }
}

/// The future that [`Locks::acquire`] returns.
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct AcquireAll(Option<Acquire>);

impl AcquireAll {
    /// The longest wait for all of the locks; zero makes one attempt. Default: no limit.
    pub fn timeout(self, time: Duration) -> Self {
        Self(self.0.map(|acquire| acquire.timeout(time)))
    }
}

impl Future for AcquireAll {
    type Output = Result<Leases>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(acquire) = &mut self.0 else { return Poll::Ready(Ok(Vec::new().into())) };
        let first = ready!(Pin::new(acquire).poll(context));
        Poll::Ready(first.map(Lease::into_all_leases))
    }
}
