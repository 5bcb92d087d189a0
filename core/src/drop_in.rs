//! What the drop-ins for other lock libraries need: leases that any process renews and releases by
//! their owner token.

use std::time::Duration;

use crate::backend::Interrupt;
use crate::base::error::Result;
use crate::blocking::{Client, Lease};
use crate::completion::Operation;
use crate::process::event_loop::EventLoop;
use crate::session::by_token::ByToken;

#[doc(hidden)]
impl Lease {
    /// The owner token, which is the value of the lock's key on Redis. It is a secret: a client
    /// that has it can release the lock.
    pub fn owner_token(&self) -> String {
        self.0.token().reveal()
    }
}

#[doc(hidden)]
impl Client {
    /// Releases the lease that has this [owner token](Lease::owner_token), and grants the lock to
    /// the first waiter. Returns false if the token does not hold the lock: a later holder is never
    /// affected. A holder in another client is not notified, so it has to abandon the lease first.
    ///
    /// # Errors
    ///
    /// As [`force_release`](Self::force_release), after repeating it for the response timeout. `InvalidArgument`
    /// for another library's token, `Unsupported` on `ZooKeeper`, `Cancelled` if `interrupt`
    /// returned true.
    pub fn release_by_token(
        &self,
        name: &str,
        token: &str,
        interrupt: Option<Interrupt<'_>>,
    ) -> Result<bool> {
        ByToken::new(&self.0.shared, name, token, None)?.block(interrupt)
    }

    /// Keeps the lock of the lease that has this owner token taken for `ttl` from now on, or longer
    /// if it was before. Returns false if the token does not hold the lock.
    ///
    /// # Errors
    ///
    /// As [`release_by_token`](Self::release_by_token), and `InvalidArgument` unless `ttl` is 50 ms
    /// to 24 h. `Unavailable` if fewer replicas know of it than the URL's `min_replicas`.
    pub fn renew_by_token(
        &self,
        name: &str,
        token: &str,
        ttl: Duration,
        interrupt: Option<Interrupt<'_>>,
    ) -> Result<bool> {
        ByToken::new(&self.0.shared, name, token, Some(ttl))?.block(interrupt)
    }

    /// As [`renew_by_token`](Self::renew_by_token), or without a `ttl` as
    /// [`release_by_token`](Self::release_by_token). The request can't be cancelled.
    ///
    /// # Errors
    ///
    /// Without calling back: `InvalidArgument`, `Unsupported` and `Closed`.
    pub fn begin_by_token(
        &self,
        event_loop: &EventLoop,
        name: &str,
        token: &str,
        ttl: Option<Duration>,
        done: impl FnOnce(Result<bool>) + Send + 'static,
    ) -> Result<Operation> {
        ByToken::new(&self.0.shared, name, token, ttl)?.begin(event_loop, done);
        Ok(Operation::unstoppable())
    }
}
