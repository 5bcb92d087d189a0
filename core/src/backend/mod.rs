//! The trait that every backend implements. The engine decides which callers wait and when a lease
//! ends; a backend only answers requests and sends signals. The types of both are in `types`.

#[cfg(feature = "embedded")]
pub(crate) mod embedded;
#[cfg(not(feature = "embedded"))]
#[path = "without_embedded.rs"]
pub(crate) mod embedded;
mod fast_path;
mod net;
pub(crate) mod poll_times;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
#[cfg(not(feature = "postgres"))]
#[path = "without_postgres.rs"]
pub(crate) mod postgres;
pub(crate) mod redis;
pub(crate) mod release;
pub(crate) mod target;
pub(crate) mod times;
mod types;
mod waiter;
pub(crate) mod withdrawal;
pub(crate) mod withdrawing;
pub(crate) mod zookeeper;

use std::sync::Arc;

pub(crate) use self::fast_path::{
    Attempted, Direct, Done, GrantListener, Heard, Pipeline, Queueing,
};
pub use self::types::{
    Answer, Claim, Granted, Holder, Inspection, Obstacle, Released, Scope, Signal,
};
pub(crate) use self::types::{
    Change, ENGINE, ExpiryRequest, Fixed, Replicated, SignalSink, Turn, not_understood, other_kind,
    queue_full,
};
pub(crate) use self::waiter::WAITERS_SHOWN;
pub use self::waiter::Waiter;
pub(crate) use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::expiry::{ExpirySupport, needs_redis};
pub use crate::base::mode::Mode;
use crate::base::options::LockOptions;
use crate::process::event_loop::EventLoop;
pub(crate) use crate::process::interrupt::Interrupt;

/// A place that keeps locks: a server, or an embedded store.
///
/// A call that has no answer by its `deadline` fails with `Unavailable`. If the error
/// `is_ambiguous`, the request may still have been carried out.
pub(crate) trait Backend: std::fmt::Debug + Send + Sync {
    /// Fails if this backend can't serve a lock with these options.
    fn check_options(&self, _options: &LockOptions) -> Result<()> {
        Ok(())
    }

    /// The number of the server that has this lock; 0 if there is only one, or if we don't know
    /// which.
    fn server_of(&self, _lock: &str) -> u32 {
        0
    }

    /// How this backend keeps a lock with a fixed expiry.
    fn expiry_support(&self) -> ExpirySupport {
        ExpirySupport::Lease
    }

    /// Changes the expiry of a lock, with [`ExpirySupport::Stored`]. Returns until when the lock is
    /// held; `None` if its key has another value. The request is not repeated.
    fn expire<'a>(
        &'a self,
        _request: &'a ExpiryRequest,
        _deadline: Moment,
    ) -> Boxed<'a, Result<Option<Moment>>> {
        Box::pin(std::future::ready(Err(needs_redis("an expiry that the server owns"))))
    }

    /// Whether a client may hand a lock on among its own callers here.
    fn lets_linger(&self) -> bool {
        false
    }

    /// Asks for a new fence, and whether another client waits, for a client that hands the lock on
    /// among its own callers. `None` if it does not hold the lock any more.
    fn turn<'a>(&'a self, _claim: &'a Claim, _deadline: Moment) -> Boxed<'a, Result<Option<Turn>>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Whether signals about this lock arrive, so that a claim may join the queue at its first
    /// attempt.
    fn listening(&self, lock: &str) -> bool;

    /// Whether a holder that gets this lock now would be notified of a forced release or a restart.
    /// If not, the first renewal of its lease has to bring that about.
    fn reports_losses(&self, _lock: &str) -> bool {
        true
    }

    /// The listener that a claim may name ([`Claim::heard_by`]) if its caller is a task of the
    /// runtime that this is called on.
    fn listener(&self, _lock: &str) -> u32 {
        ENGINE
    }

    /// Whether this listener is notified of grants.
    fn hears(&self, _listener: u32) -> bool {
        true
    }

    /// Connects. Returns when signals about this lock arrive, or when it is clear that none can
    /// arrive, and claims are polled for instead. Without a lock, it does what is possible without
    /// knowing one.
    fn listen<'a>(&'a self, lock: Option<&'a str>, deadline: Moment) -> Boxed<'a, Result<()>>;

    /// Takes the lock if it is free. Otherwise joins the queue, if `queue` is set. Idempotent per
    /// token.
    ///
    /// If the future is dropped before it is done, the claim is withdrawn in the background, behind
    /// the acquire on the same connection. On another connection, the cancel could overtake the
    /// acquire, which would then take the lock for nobody.
    fn attempt<'a>(
        &'a self,
        claim: &'a Arc<Claim>,
        queue: bool,
        deadline: Moment,
    ) -> Boxed<'a, Result<Answer>>;

    /// Asks how claims in the queue of one lock stand, and tells the backend that they are alive.
    /// They must have the same listener.
    fn poll<'a>(
        &'a self,
        claims: &'a [Arc<Claim>],
        deadline: Moment,
    ) -> Boxed<'a, Result<Vec<Answer>>>;

    /// Has the backend forget a claim, which leaves the queue. If it was granted the lock
    /// meanwhile, the next waiter gets the lock.
    fn withdraw<'a>(&'a self, claim: &'a Claim, deadline: Moment) -> Boxed<'a, Result<()>>;

    /// Releases the lock, and grants it to the first live waiter if there is one. `sent` if the
    /// release was sent before and not answered: if the lock is not held any more, that first
    /// request was carried out.
    fn release<'a>(
        &'a self,
        claim: &'a Claim,
        sent: bool,
        deadline: Moment,
    ) -> Boxed<'a, Result<Released>>;

    /// Notes that a caller waits for this lock at the server.
    fn note_waiting(&self, _lock: &str) {}

    /// Notes that the server has received a release. A server that takes over may not have.
    fn note_released(&self, _claim: &Arc<Claim>) {}

    /// Ends whatever holds the lock, also another library's hold, and grants it to the first living
    /// waiter as a release does. Returns whether anybody held it. The holder is notified by a
    /// signal. The request is never repeated: that could end the next holder's lease.
    fn force_release<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<bool>>;

    /// As [`force_release`](Self::force_release), but only if the lock's one holder has this
    /// [`id`](Holder::id).
    fn release_holder<'a>(
        &'a self,
        _name: &'a str,
        _holder: &'a str,
        _deadline: Moment,
    ) -> Boxed<'a, Result<bool>> {
        let what = "this backend can't release a lock by its holder's id";
        let error = Error::new(ErrorKind::Unsupported, what, "use force_release");
        Box::pin(std::future::ready(Err(error)))
    }

    /// Releases the lock for a caller that does not wait for the answer. The release goes out on
    /// the connection that the caller, or its event loop, would use next, so that its next request
    /// comes behind it. Does not block. If there is no such connection, nothing is sent, and `done`
    /// comes back.
    fn send_release(
        &self,
        _event_loop: Option<&EventLoop>,
        _claim: &Claim,
        _deadline: Moment,
        done: Done<Released>,
    ) -> Option<Done<Released>> {
        Some(done)
    }

    /// Renews leases: until when each is valid now, `None` where the server refused.
    fn extend<'a>(
        &'a self,
        claims: &'a [Arc<Claim>],
        deadline: Moment,
    ) -> Boxed<'a, Vec<Result<Option<Moment>>>>;

    /// Lets a lease lapse that nobody renews any more: it lasts until its TTL is over, also if this
    /// process ends before.
    fn let_lapse<'a>(&'a self, _claim: &'a Claim, _deadline: Moment) -> Boxed<'a, Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Why a lease that was `confirmed` at some time is refused now.
    fn why_refused(&self, _lock: &str, _confirmed: Moment) -> LossReason {
        LossReason::Refused
    }

    /// Renews leases, and waits until `wanted` replicas have them, or until the deadline.
    fn replicate<'a>(
        &'a self,
        claims: &'a [Arc<Claim>],
        _wanted: u32,
        _deadline: Moment,
    ) -> Boxed<'a, Vec<Result<Replicated>>> {
        let error = Error::new(
            ErrorKind::Unsupported,
            "min_replicas works only on Redis",
            "leave it out: ZooKeeper has each lock on a majority of its servers, a file on its \
             disk",
        );
        Box::pin(std::future::ready(claims.iter().map(|_| Err(error.clone())).collect()))
    }

    /// Returns the holders of a lock, and the number of its waiters.
    fn inspect<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<Inspection>>;

    /// As [`inspect`](Self::inspect) for each of these locks, by one request. `None` if requests
    /// side by side are as cheap.
    fn inspect_together<'a>(
        &'a self,
        _names: &'a [Arc<str>],
        _deadline: Moment,
    ) -> Option<Boxed<'a, Result<Vec<Inspection>>>> {
        None
    }

    /// Returns the first [`WAITERS_SHOWN`] waiters of a lock, in the order of its queue.
    fn waiters<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<Vec<Waiter>>>;

    /// The names of locks, the client's prefix included, that may be held or waited for.
    fn names(&self, deadline: Moment) -> Boxed<'_, Result<Vec<String>>>;

    /// The name of each server, and what it says of itself, for people.
    fn info(&self, _deadline: Moment) -> Boxed<'_, Result<Vec<(String, String)>>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// The fast path for callers that block, if the backend has one.
    fn direct(&self) -> Option<&dyn Direct>;

    /// The fast path to this lock for callers on this event loop, if it is open. If not, it is
    /// opened in the background, where the backend has one.
    fn pipeline(&self, _event_loop: &EventLoop, _lock: &str) -> Option<Arc<dyn Pipeline>> {
        None
    }

    /// Opens the fast path for callers on this event loop, where the backend has one. If that
    /// fails, callers use the engine's connection.
    fn open_pipeline(&self, _event_loop: &EventLoop) -> Boxed<'static, ()> {
        Box::pin(std::future::ready(()))
    }

    /// As [`open_pipeline`](Self::open_pipeline), for the loop of the runtime that this is called
    /// on.
    fn open_here(&self) -> Boxed<'static, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Returns when the server has answered every withdrawal that the backend has begun by itself,
    /// as for an attempt that was dropped.
    fn until_withdrawn(&self) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Takes turns in place of callers' event loops, for this backend's connections there, until it
    /// is dropped.
    fn turn_for_callers(&self) -> Boxed<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// Closes every connection. The backend is not used after it.
    fn close(&self);
}
