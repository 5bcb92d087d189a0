//! Takes over a lease that another process has detached.

use crate::base::detached::detached_name;
use crate::base::error::Result;
use crate::base::options::LockSettings;
use crate::{Client, Lease, Lock};

impl Client {
    /// Takes over the lease that [`Lease::detach`] has turned into this text, with default options.
    /// The new lease has a new owner token and a greater fencing token, so a text works only once.
    /// No waiter gets the lock in between.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> fencelock::Result<()> {
    /// # let client = fencelock::Client::connect("memory:").await?;
    /// let lease = client.lock("export-7").acquire().await?;
    /// let text = lease.detach(None).await?; // send it with the job
    ///
    /// let adopted = client.adopt(&text).await?; // in the worker
    /// assert!(adopted.fence() > lease.fence());
    /// assert!(client.adopt(&text).await.is_err(), "a second delivery gets nothing");
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// `Lost` with [`Refused`](crate::LossReason::Refused) if the lease has ended, or was adopted
    /// before. `InvalidArgument` for a damaged text, or one from a client with another prefix.
    /// `Unsupported` on `ZooKeeper`. Otherwise as [`Lock::try_acquire`]: after `Unavailable`, call
    /// again with the same text.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped after the server has passed the lease on, the lock is released.
    pub async fn adopt(&self, text: &str) -> Result<Lease> {
        self.lock(detached_name(text)?).adopt(text).await
    }
}

impl Lock {
    /// As [`Client::adopt`], with this lock's options. [`detached_name`] returns the name that the
    /// lock must have.
    ///
    /// # Errors
    ///
    /// As [`Client::adopt`]. `InvalidArgument` if the text is for another lock, and `Unsupported`
    /// with `shared`, `slots` or `linger`.
    ///
    /// # Cancel safety
    ///
    /// As [`Client::adopt`].
    pub async fn adopt(&self, text: &str) -> Result<Lease> {
        self.adopting(text).acquire().await
    }

    pub(super) fn adopting(&self, text: &str) -> Self {
        let adopt = Some(text.as_bytes().into());
        self.clone().settings(&LockSettings { adopt, ..LockSettings::default() })
    }
}
