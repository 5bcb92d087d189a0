//! Support for the drop-in replacements of other lock libraries, in which any process can change or
//! release a lock by its owner token.

use std::time::Duration;

use crate::base::error::Result;
use crate::base::expiry::{ExpirySupport, TokenAction};
use crate::blocking::{Client, Lease};
use crate::client::{Command, HeldLocks, TokenRequest, TokenSetRequest};
use crate::completion::Operation;
use crate::native::{Caller, Outcome};
use crate::process::event_loop::EventLoop;
use crate::process::interrupt::Interrupt;

#[doc(hidden)]
impl Lease {
    /// The owner token, which is the value of the lock's key on Redis. It is a secret: a client
    /// that has it can release the lock. Bytes of a chosen token that are not UTF-8 are replaced.
    pub fn owner_token(&self) -> String {
        self.0.handle.info.claim.owner_token()
    }
}

#[doc(hidden)]
impl Client {
    /// How the backend keeps a lock with a fixed expiry. Nothing is sent.
    ///
    /// # Errors
    ///
    /// None.
    pub fn expiry_support(&self) -> Result<ExpirySupport> {
        Ok(self.0.shared.settings.backend.expiries)
    }

    /// Acts on a lock if this [owner token](Lease::owner_token) holds it. Its holder has to abandon
    /// the lease first. Returns `None` if the token does not hold the lock. Otherwise it returns
    /// for how long the lock is held, from the start of this call: zero after a release, and
    /// `Duration::MAX` without an expiry.
    ///
    /// While the server is unreachable, the request is retried for `outage`, by default the
    /// response timeout. After an interrupt, it may still be carried out. A release that fails is
    /// retried in the background for an hour.
    ///
    /// # Errors
    ///
    /// As [`force_release`](Self::force_release). `Unsupported` on `ZooKeeper`, and for an expiry
    /// that only an exclusive lock on Redis can have. `Unavailable` if fewer replicas have a new
    /// expiry than the URL's `min_replicas`. It is ambiguous if the reply is lost to a request that
    /// must not be repeated: `Add`, `ReleaseHolder`, and `Release` of a chosen token.
    pub fn token_action(
        &self,
        name: &str,
        token: &[u8],
        action: TokenAction,
        outage: Option<Duration>,
        interrupt: Option<Interrupt<'_>>,
    ) -> Result<Option<Duration>> {
        let request = TokenRequest { name, token, action, outage, min_replicas: 0 };
        self.act_on_token(request, interrupt)
    }

    /// As [`token_action`](Self::token_action). The request can't be cancelled.
    ///
    /// # Errors
    ///
    /// Without calling back: `InvalidArgument`, `Unsupported` and `Closed`.
    pub fn begin_token_action(
        &self,
        event_loop: &EventLoop,
        name: &str,
        token: &[u8],
        action: TokenAction,
        outage: Option<Duration>,
        done: impl FnOnce(Result<Option<Duration>>) + Send + 'static,
    ) -> Result<Operation> {
        let request = TokenRequest { name, token, action, outage, min_replicas: 0 };
        self.begin_on_token(event_loop, request, done)
    }

    /// As [`begin_token_action`](Self::begin_token_action) for several locks, each with its name and
    /// token. That takes one request for each part of the set. A new expiry (`Set` or `Replace`) is given
    /// to all locks or to none. Any other action is performed on each lock that its token holds.
    ///
    /// # Errors
    ///
    /// Without calling back: `InvalidArgument`, `Unsupported` and `Closed`. The callback gets the first
    /// error of any lock.
    pub fn begin_token_set_action(
        &self,
        event_loop: &EventLoop,
        locks: &[(&str, &[u8])],
        action: TokenAction,
        outage: Option<Duration>,
        done: impl FnOnce(Result<HeldLocks>) + Send + 'static,
    ) -> Result<Operation> {
        let command = Command::ByTokens(TokenSetRequest { locks, action, outage });
        let held = |outcome| match outcome {
            Outcome::HeldLocks(held) => held,
            _ => HeldLocks::NONE,
        };
        let call = self.0.shared.start(command, Caller::Loop(event_loop))?;
        call.on_end(move |outcome| done(outcome.map(held))).detach();
        Ok(Operation::without_cancellation())
    }

    /// Releases the lease that has this [owner token](Lease::owner_token), and grants the lock to
    /// the first waiter. Returns false if the token does not hold the lock: a later holder is never
    /// affected. A holder in another client is not notified, so it has to abandon the lease first.
    ///
    /// # Errors
    ///
    /// As [`force_release`](Self::force_release), after retrying for the response timeout.
    /// `InvalidArgument` for another library's token, `Unsupported` on `ZooKeeper`, `Cancelled` if
    /// `interrupt` returned true.
    pub fn release_by_token(
        &self,
        name: &str,
        token: &str,
        interrupt: Option<Interrupt<'_>>,
    ) -> Result<bool> {
        let request = TokenRequest::for_lease(name, token, None)?;
        Ok(self.act_on_token(request, interrupt)?.is_some())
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
        let request = TokenRequest::for_lease(name, token, Some(ttl))?;
        Ok(self.act_on_token(request, interrupt)?.is_some())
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
        let request = TokenRequest::for_lease(name, token, ttl)?;
        let done = |held: Result<Option<Duration>>| done(held.map(|held| held.is_some()));
        self.begin_on_token(event_loop, request, done)
    }
}

impl Client {
    /// Blocks until the call ends. After an interrupt, it continues in the background.
    fn act_on_token(
        &self,
        request: TokenRequest<'_>,
        interrupt: Option<Interrupt<'_>>,
    ) -> Result<Option<Duration>> {
        let call =
            self.0.shared.start(Command::ByToken(request), Caller::Thread { stays: true })?;
        call.block(interrupt).map(time_held)
    }

    fn begin_on_token(
        &self,
        event_loop: &EventLoop,
        request: TokenRequest<'_>,
        done: impl FnOnce(Result<Option<Duration>>) + Send + 'static,
    ) -> Result<Operation> {
        let call = self.0.shared.start(Command::ByToken(request), Caller::Loop(event_loop))?;
        call.on_end(|outcome| done(outcome.map(time_held))).detach();
        Ok(Operation::without_cancellation())
    }
}

#[expect(clippy::needless_pass_by_value, reason = "`map` passes it by value")]
fn time_held(outcome: Outcome) -> Option<Duration> {
    if let Outcome::Held(time) = outcome { time } else { None }
}
