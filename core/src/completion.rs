//! The blocking API's operations for callers that have an event loop of their own, which must not
//! block: each begins at once, and passes its outcome to a callback.
//!
//! Where it can be, an acquire or a release is sent and answered by the loop's own thread
//! ([`EventLoop`]); the rest goes on in the engine. The callback runs at a turn of the loop or on
//! the engine's thread. It must be quick and must not block: put the outcome where the loop finds
//! it, and wake the loop. It runs once, unless the operation is cancelled first, the loop is
//! dropped or the process forks.
//!
//! An acquire's caller may run long after its callback. So it has to [`accept`](Lease::accept) the
//! lease when it runs, and to [resume](Lease::begin_resume) the acquire if that fails.

use std::future::Future;
use std::time::Duration;

use tokio::task::AbortHandle;

use crate::backend::{Inspection, Interrupt};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::blocking::{Client, Lease, Lock};
use crate::decisions::machine::{self, Counted, Terms};
use crate::lock;
use crate::process::engine;
use crate::process::event_loop::EventLoop;
use crate::process::fork::Native;
use crate::session::Outcome;
use crate::session::calls::{
    OnLoop, a_moment_passed, acquire, acquire_by, acquire_one, begin_here, busy, resume, taken,
    terms,
};
use crate::session::lease::Watch;

/// An operation under way. Dropping it cancels the operation: nothing is left behind then, unless
/// the outcome has gone to the callback already.
#[must_use = "dropping an operation cancels it"]
#[derive(Debug)]
pub struct Operation(#[expect(dead_code, reason = "it is only dropped")] Native<Doing>);

impl Operation {
    /// An operation that goes on when this is dropped.
    pub(crate) fn unstoppable() -> Self {
        Doing::Nobody.into()
    }
}

/// What came of an operation whose first step the calling thread has made itself.
#[derive(Debug)]
pub enum Started<T> {
    /// It is done, and the callback is not called.
    Done(T),
    /// It goes on, and the callback gets the outcome.
    Begun(Operation),
}

/// The part of the engine that carries an operation out. Dropping it gives the operation up.
#[derive(Debug)]
enum Doing {
    /// It is over.
    Nobody,
    Call(#[expect(dead_code, reason = "it is only dropped")] OnLoop),
    Engine(#[expect(dead_code, reason = "it is only dropped")] Task),
    /// Somebody who hears of a lease's end.
    Watching(#[expect(dead_code, reason = "it is only dropped")] Watch),
}

/// A task that ends when this is dropped.
#[derive(Debug)]
struct Task(AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl From<Doing> for Operation {
    fn from(doing: Doing) -> Self {
        Self(Native::new(doing))
    }
}

/// The error of a call on a lease that was released before, for bindings that keep no such lease.
pub fn released(lock: &str) -> Error {
    machine::released(lock)
}

/// The outcome of a single attempt, whose caller takes a busy lock for no error.
fn tried(mut outcome: Outcome) -> Result<Option<Lease>> {
    if let Ok(Some(lease)) = &mut outcome {
        lease.was_tried = true;
    }
    outcome.map(|lease| lease.map(Lease))
}

/// Carries an operation out in the engine.
fn begin<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
    done: impl FnOnce(T) + Send + 'static,
) -> Result<Operation> {
    let task = engine::handle()?.spawn(async move { done(future.await) });
    Ok(Doing::Engine(Task(task.abort_handle())).into())
}

/// Acquires on the event loop's connection if it has one; the engine does the rest.
fn begin_acquire(
    event_loop: &EventLoop,
    wanted: &Lock,
    terms: Terms,
    done: impl FnOnce(Outcome) + Send + 'static,
) -> Result<Operation> {
    let description = &wanted.0.description;
    if !description.others.is_empty() {
        return begin(acquire(description.clone(), terms.patience), done);
    }
    let begun = acquire_by(event_loop, description, terms, done);
    begun.map(|call| Doing::Call(call).into()).map_err(|error| error.at(wanted.name()))
}

/// The terms for what is left of an acquire's timeout.
fn remaining_terms(timeout: Option<Duration>, began: Moment) -> Terms {
    // Zero would make a single attempt, which has all the time of an answer.
    let left = |time: Duration| {
        time.saturating_sub(Moment::now().since(began)).max(time.min(Duration::from_millis(1)))
    };
    terms(lock::patience(timeout.map(left)), Counted::Rest(began))
}

/// Makes a single attempt again that took too long for its thread. The first one may hold the lock
/// until the server has its withdrawal, and this one would find the lock taken.
async fn attempt_behind_withdrawal(
    wanted: Lock,
    timeout: Option<Duration>,
    began: Moment,
) -> Result<Lease> {
    let description = &wanted.0.description;
    if let Ok(session) = description.shared.session() {
        let limit = session.response_timeout / 2;
        // A server that is silent for so long fails the attempt, too.
        let _ = tokio::time::timeout(limit, session.backend.until_withdrawn()).await;
    }
    let lease = acquire_one(description, remaining_terms(timeout, began)).await;
    lease
        .and_then(|lease| lease.map(Lease).ok_or_else(busy))
        .map_err(|error| error.at(wanted.name()))
}

impl Client {
    /// As [`crate::Client::connect_with`], for a client made by [`lazy`](Self::lazy).
    ///
    /// # Errors
    ///
    /// Without calling back: `Closed`, or `Internal` if the engine can't be started.
    #[doc(hidden)]
    pub fn begin_connect(
        &self,
        event_loop: &EventLoop,
        done: impl FnOnce(Result<()>) + Send + 'static,
    ) -> Result<Operation> {
        let client = self.0.clone();
        let pipeline = client.open_pipeline(event_loop)?;
        let connect = async move {
            client.open().await?;
            pipeline.await;
            Ok(())
        };
        begin(connect, done)
    }

    /// As [`inspect`](Self::inspect).
    ///
    /// # Errors
    ///
    /// As [`begin_connect`](Self::begin_connect).
    #[doc(hidden)]
    pub fn begin_inspect(
        &self,
        name: &str,
        done: impl FnOnce(Result<Inspection>) + Send + 'static,
    ) -> Result<Operation> {
        let (client, name) = (self.0.clone(), name.to_owned());
        begin(async move { client.inspect(&name).await }, done)
    }

    /// As [`force_release`](Self::force_release).
    ///
    /// # Errors
    ///
    /// As [`begin_connect`](Self::begin_connect).
    #[doc(hidden)]
    pub fn begin_force_release(
        &self,
        name: &str,
        done: impl FnOnce(Result<bool>) + Send + 'static,
    ) -> Result<Operation> {
        let (client, name) = (self.0.clone(), name.to_owned());
        begin(async move { client.force_release(&name).await }, done)
    }

    /// As [`close_within`](Self::close_within). It can't be cancelled.
    #[doc(hidden)]
    pub fn begin_close(&self, grace: Duration, done: impl FnOnce(()) + Send + 'static) {
        let closed = self.0.begin_close(grace);
        engine::spawn(async move {
            if let Some(closed) = closed {
                closed.await;
            }
            done(());
        });
    }
}

impl Lock {
    /// As [`acquire_with`](Self::acquire_with).
    ///
    /// # Errors
    ///
    /// As [`Client::begin_connect`].
    #[doc(hidden)]
    pub fn begin_acquire(
        &self,
        event_loop: &EventLoop,
        timeout: Option<Duration>,
        done: impl FnOnce(Result<Lease>) + Send + 'static,
    ) -> Result<Operation> {
        self.begin_on_terms(event_loop, terms(lock::patience(timeout), Counted::Whole), done)
    }

    fn begin_on_terms(
        &self,
        event_loop: &EventLoop,
        terms: Terms,
        done: impl FnOnce(Result<Lease>) + Send + 'static,
    ) -> Result<Operation> {
        let name = self.0.description.lock.name.clone();
        let done = move |outcome: Outcome| {
            done(outcome.and_then(|lease| lease.map(Lease).ok_or_else(|| busy().at(&name))));
        };
        begin_acquire(event_loop, self, terms, done)
    }

    /// As [`begin_acquire`](Self::begin_acquire), for a caller that may block for a moment: its thread
    /// makes the first attempt itself, which is faster. If the lock is taken, or the server needs
    /// longer than that, the rest goes on in the background.
    ///
    /// # Errors
    ///
    /// As [`acquire_with`](Self::acquire_with), without calling back.
    #[doc(hidden)]
    pub fn acquire_or_begin(
        &self,
        event_loop: &EventLoop,
        timeout: Option<Duration>,
        done: impl FnOnce(Result<Lease>) + Send + 'static,
    ) -> Result<Started<Lease>> {
        self.acquire_or_begin_lazily(event_loop, timeout, || done)
    }

    /// As [`acquire_or_begin`](Self::acquire_or_begin), but the callback is made only if an operation
    /// begins. Most calls need none.
    #[doc(hidden)]
    pub fn acquire_or_begin_lazily<D: FnOnce(Result<Lease>) + Send + 'static>(
        &self,
        event_loop: &EventLoop,
        timeout: Option<Duration>,
        done: impl FnOnce() -> D,
    ) -> Result<Started<Lease>> {
        let description = &self.0.description;
        let at = |error: Error| error.at(&description.lock.name);
        let (since, patience) = (Moment::now(), lock::patience(timeout));
        let queues_at_once = patience.waits() && !description.lock.options.tries_first();
        if self.0.can_attempt_on_thread() {
            match begin_here(description, patience, &mut a_moment_passed()).map_err(at)? {
                Ok(Ok(Some(lease))) if lease.accept() => return Ok(Started::Done(Lease(lease))),
                Ok(Ok(Some(lease))) => {
                    let done = done();
                    return begin(resume(&lease)?, |lease| done(lease.map(Lease)))
                        .map(Started::Begun);
                }
                Ok(Ok(None)) => return Err(at(busy())),
                Ok(Err(error)) if error.kind() == ErrorKind::Cancelled && queues_at_once => {}
                Ok(Err(error)) if error.kind() == ErrorKind::Cancelled => {
                    return begin(attempt_behind_withdrawal(self.clone(), timeout, since), done())
                        .map(Started::Begun);
                }
                Ok(Err(error)) => return Err(at(error)),
                Err(call) => {
                    let (name, done) = (description.lock.name.clone(), done());
                    call.on_end(move |outcome| {
                        let lease = outcome.and_then(|lease| lease.ok_or_else(busy));
                        done(lease.map(Lease).map_err(|error| error.at(&name)));
                    });
                    return Ok(Started::Begun(Doing::Call(call.into()).into()));
                }
            }
        }
        self.begin_on_terms(event_loop, remaining_terms(timeout, since), done()).map(Started::Begun)
    }

    /// The lock, if it lingers in this client and nobody uses it at the moment: for callers to whom even a turn of
    /// their event loop would be long.
    #[doc(hidden)]
    pub fn take_lingering(&self) -> Option<Lease> {
        self.0.description.take_lingering().map(Lease)
    }

    /// As [`try_acquire_with`](Self::try_acquire_with).
    ///
    /// # Errors
    ///
    /// As [`Client::begin_connect`].
    #[doc(hidden)]
    pub fn begin_try_acquire(
        &self,
        event_loop: &EventLoop,
        within: Option<Duration>,
        done: impl FnOnce(Result<Option<Lease>>) + Send + 'static,
    ) -> Result<Operation> {
        let done = |outcome: Outcome| done(tried(outcome));
        begin_acquire(event_loop, self, terms(lock::once(within), Counted::Whole), done)
    }
}

impl Lease {
    /// Whether the acquire may return this lease. Call it when the acquire's caller runs again,
    /// before any other use of the lease. It is false for the offer of a lock with a fixed expiry,
    /// and for a lease that has ended meanwhile.
    #[doc(hidden)]
    pub fn accept(&self) -> bool {
        self.0.accept()
    }

    /// As [`begin_resume`](Self::begin_resume), but it blocks. This is for a thread that has to wait
    /// for its interpreter after a blocking acquire.
    ///
    /// # Errors
    ///
    /// As [`Lock::acquire_with`].
    #[doc(hidden)]
    pub fn resume_with(&self, interrupt: Option<Interrupt<'_>>) -> Result<Self> {
        engine::block_on_with(resume(&self.0)?, interrupt).map(Self)
    }

    /// Continues the acquire whose lease was not accepted, within its time limit. This lease is over.
    /// The outcome is that of the acquire: it is `None` only for [`Lock::begin_try_acquire`].
    ///
    /// # Errors
    ///
    /// Without calling back, `NotHeld` if the lease was released or resumed before.
    #[doc(hidden)]
    pub fn begin_resume(
        &self,
        done: impl FnOnce(Result<Option<Self>>) + Send + 'static,
    ) -> Result<Operation> {
        if self.0.was_tried {
            begin(resume(&self.0)?, |lease| done(tried(taken(machine::ONCE, lease))))
        } else {
            begin(resume(&self.0)?, |lease| done(lease.map(|lease| Some(Self(lease)))))
        }
    }

    /// As [`release`](Self::release). The lease is not held any more when this returns, and the
    /// release can't be cancelled. With a `limit` the outcome after so long is `Unavailable`, and
    /// the release goes on.
    ///
    /// # Errors
    ///
    /// Without calling back, `NotHeld` if it was released before; `Lost` in a forked child.
    #[doc(hidden)]
    pub fn begin_release(
        &self,
        event_loop: &EventLoop,
        limit: Option<Duration>,
        done: impl FnOnce(Result<()>) + Send + 'static,
    ) -> Result<()> {
        self.0.release_by(event_loop, limit, done)
    }

    /// As [`release`](Self::release), for a caller that may block for a moment. If the server needs
    /// longer than that, it returns false, and the outcome goes to the callback.
    ///
    /// # Errors
    ///
    /// As [`release`](Self::release), without calling back.
    #[doc(hidden)]
    pub fn release_or_begin(&self, done: impl FnOnce(Result<()>) + Send + 'static) -> Result<bool> {
        self.0.release_or_begin(done)
    }

    /// As [`release`](Self::release), if the lock lingers in the client; `None` if it does not, and nothing is done.
    #[doc(hidden)]
    pub fn hand_on(&self) -> Option<Result<()>> {
        self.0.hand_on()
    }

    /// Ends the lease's scope without blocking, if its lock lingers or has `confirm_release` off.
    /// The release goes out on this loop's connection, or on the calling thread's. If this returns
    /// false, nothing was done: release the lease, which also reports a loss.
    #[doc(hidden)]
    pub fn leave_at_once(&self, event_loop: Option<&EventLoop>) -> bool {
        self.0.leave_at_once(event_loop)
    }

    /// Releases the lock in the background, if the lease has not ended. The result is not reported.
    #[doc(hidden)]
    pub fn give_back(&self) {
        self.0.release_unawaited(None);
    }

    /// The same by the event loop's own connection, if it is open: what the loop asks for next
    /// comes behind it.
    #[doc(hidden)]
    pub fn give_back_by(&self, event_loop: &EventLoop) {
        self.0.release_unawaited(Some(event_loop));
    }

    /// As [`renew`](Self::renew).
    ///
    /// # Errors
    ///
    /// Without calling back, `Lost` or `NotHeld` if the lease is over already.
    #[doc(hidden)]
    pub fn begin_renew(&self, done: impl FnOnce(Result<()>) + Send + 'static) -> Result<Operation> {
        begin(self.0.renewal()?, done)
    }

    /// As [`mark_done_with`](Self::mark_done_with).
    ///
    /// # Errors
    ///
    /// Without calling back, `Lost` or `NotHeld` if the lease is over already.
    #[doc(hidden)]
    pub fn begin_mark_done(
        &self,
        done: impl FnOnce(Result<()>) + Send + 'static,
    ) -> Result<Operation> {
        begin(self.0.marking()?, done)
    }

    /// Tells when the lease is lost, or released: `None` then. Called on the thread that notices,
    /// which may be this one.
    #[doc(hidden)]
    pub fn begin_watch(&self, done: impl FnOnce(Option<LossReason>) + Send + 'static) -> Operation {
        self.0.watch(Box::new(done)).map_or(Doing::Nobody, Doing::Watching).into()
    }

    /// Tells if the lease is lost, on the thread that notices, which may be this one. Not if it is released: so it
    /// costs less than [`begin_watch`](Self::begin_watch).
    #[doc(hidden)]
    pub fn watch_loss(&self, lost: impl FnOnce(LossReason) + Send + 'static) {
        self.0.on_end(Box::new(|reason| {
            if let Some(reason) = reason {
                lost(reason);
            }
        }));
    }
}
