//! The blocking API's operations for callers that have an event loop of their own, which must not
//! block: each begins at once, and passes its outcome to a callback.
//!
//! Where possible, the loop's own thread sends an acquire or a release and reads its response
//! ([`EventLoop`]). The engine does the rest. The callback runs in a turn of the loop or on the
//! engine's thread. It must be quick and must not block: store the outcome for the loop, and wake
//! the loop. It runs once, unless the operation is cancelled first, the loop is dropped or the
//! process forks.
//!
//! An acquire's caller may run long after its callback. So it has to [`accept`](Lease::accept) the
//! lease when it runs, and to [resume](Lease::begin_resume) the acquire if that fails.

use std::future::Future;
use std::time::Duration;

use tokio::task::AbortHandle;

use crate::api::lock;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::blocking::{Client, Lease, Lock};
use crate::decisions::machine::{self, AcquireParams, AcquirePart};
use crate::process::engine;
use crate::process::event_loop::EventLoop;
use crate::process::fork::ProcessLocal;
use crate::process::interrupt::Interrupt;
use crate::protocol::Inspection;
use crate::session::Outcome;
use crate::session::calls::{
    LoopAcquire, acquire, acquire_on_loop, acquire_one, begin_on_thread, brief_block_interrupt,
    busy_error, none_if_busy, params, resume,
};
use crate::session::lease::Watch;
use crate::session::watch;

/// An operation in progress. Dropping it cancels the operation and leaves nothing behind, unless
/// the callback already has the outcome.
#[must_use = "dropping an operation cancels it"]
#[derive(Debug)]
pub struct Operation(#[expect(dead_code, reason = "it is only dropped")] ProcessLocal<Handle>);

impl Operation {
    /// Returns a handle whose drop cancels nothing.
    pub(crate) fn without_cancellation() -> Self {
        Handle::None.into()
    }
}

/// The result of an operation whose first step ran on the calling thread.
#[derive(Debug)]
pub enum Started<T> {
    /// The operation has finished, and the callback is not called.
    Done(T),
    /// The operation continues, and the callback gets the outcome.
    Begun(Operation),
}

/// The handle that keeps an operation running. Dropping it cancels the operation.
#[derive(Debug)]
enum Handle {
    /// There is nothing to cancel.
    None,
    Call(#[expect(dead_code, reason = "it is only dropped")] LoopAcquire),
    Engine(#[expect(dead_code, reason = "it is only dropped")] AbortOnDrop),
    /// A callback that waits for the end of a lease.
    Watching(#[expect(dead_code, reason = "it is only dropped")] Watch),
}

/// A task that ends when this is dropped.
#[derive(Debug)]
struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl From<Handle> for Operation {
    fn from(handle: Handle) -> Self {
        Self(ProcessLocal::new(handle))
    }
}

/// The error of a call on a released lease, for bindings that drop the lease at its release.
pub fn released(lock: &str) -> Error {
    machine::released(lock)
}

/// Converts the outcome of a `try_acquire`, and marks the lease so that a resume also only tries.
fn try_outcome(mut outcome: Outcome) -> Result<Option<Lease>> {
    if let Ok(Some(lease)) = &mut outcome {
        lease.is_from_try_acquire = true;
    }
    outcome.map(|lease| lease.map(Lease))
}

/// Runs an operation on the engine.
pub(crate) fn begin<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
    done: impl FnOnce(T) + Send + 'static,
) -> Result<Operation> {
    let task = engine::handle()?.spawn(async move { done(future.await) });
    Ok(Handle::Engine(AbortOnDrop(task.abort_handle())).into())
}

/// Acquires on the event loop's connection if it has one; the engine does the rest.
fn begin_acquire(
    event_loop: &EventLoop,
    target: &Lock,
    params: AcquireParams,
    done: impl FnOnce(Outcome) + Send + 'static,
) -> Result<Operation> {
    let description = &target.0.description;
    if !description.others.is_empty() {
        return begin(acquire(description.clone(), params.wait_limit), done);
    }
    let begun = acquire_on_loop(event_loop, description, params, done);
    begun.map(|call| Handle::Call(call).into()).map_err(|error| error.at(target.name()))
}

/// The parameters for an acquire that continues with the rest of its timeout.
fn remaining_params(timeout: Option<Duration>, began: Moment) -> AcquireParams {
    // Keep the remaining time above zero. A zero limit means "try once", which may take a full
    // response timeout.
    let left = |time: Duration| {
        time.saturating_sub(Moment::now().since(began)).max(time.min(Duration::from_millis(1)))
    };
    params(lock::wait_limit(timeout.map(left)), AcquirePart::Second(began))
}

/// Retries a single attempt that took too long for its thread. The first request may hold the lock
/// until the server has its withdrawal, so the retry waits for that.
async fn retry_after_withdrawal(
    target: Lock,
    timeout: Option<Duration>,
    began: Moment,
) -> Result<Lease> {
    let description = &target.0.description;
    if let Ok(session) = description.shared.session() {
        let limit = session.response_timeout / 2;
        // Ignore a timeout: if the server is silent for this long, the attempt below fails too, and
        // reports the error.
        let _ = tokio::time::timeout(limit, session.wait_for_withdrawals()).await;
    }
    let lease = acquire_one(description, remaining_params(timeout, began)).await;
    lease
        .and_then(|lease| lease.map(Lease).ok_or_else(busy_error))
        .map_err(|error| error.at(target.name()))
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
        _event_loop: &EventLoop,
        done: impl FnOnce(Result<()>) + Send + 'static,
    ) -> Result<Operation> {
        let client = self.0.clone();
        begin(async move { client.open().await }, done)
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

    /// As [`await_change_with`](Self::await_change_with).
    ///
    /// # Errors
    ///
    /// As [`begin_connect`](Self::begin_connect), and `InvalidArgument` for the name.
    #[doc(hidden)]
    pub fn begin_await_change(
        &self,
        name: &str,
        known: Option<&str>,
        done: impl FnOnce(Result<Inspection>) + Send + 'static,
    ) -> Result<Operation> {
        begin(watch::changed(&self.0.shared, name, known)?, done)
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
        self.begin_with_params(
            event_loop,
            params(lock::wait_limit(timeout), AcquirePart::Whole),
            done,
        )
    }

    fn begin_with_params(
        &self,
        event_loop: &EventLoop,
        params: AcquireParams,
        done: impl FnOnce(Result<Lease>) + Send + 'static,
    ) -> Result<Operation> {
        let name = self.0.description.lock.name.clone();
        let done = move |outcome: Outcome| {
            done(outcome.and_then(|lease| lease.map(Lease).ok_or_else(|| busy_error().at(&name))));
        };
        begin_acquire(event_loop, self, params, done)
    }

    /// As [`begin_acquire`](Self::begin_acquire), for a caller that may block briefly. Its thread
    /// sends the first attempt itself, which is faster. If the lock is taken or the server is slow,
    /// the acquire continues in the background.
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

    /// As [`acquire_or_begin`](Self::acquire_or_begin), but the callback is made only if an
    /// operation begins. Most calls need none.
    #[doc(hidden)]
    pub fn acquire_or_begin_lazily<D: FnOnce(Result<Lease>) + Send + 'static>(
        &self,
        event_loop: &EventLoop,
        timeout: Option<Duration>,
        done: impl FnOnce() -> D,
    ) -> Result<Started<Lease>> {
        let description = &self.0.description;
        let at = |error: Error| error.at(&description.lock.name);
        let (since, wait_limit) = (Moment::now(), lock::wait_limit(timeout));
        let queues_at_once = wait_limit.waits() && !description.lock.options.tries_first();
        if self.0.can_attempt_on_thread() {
            match begin_on_thread(description, wait_limit, &mut brief_block_interrupt())
                .map_err(at)?
            {
                Ok(Ok(Some(lease))) if lease.accept() => return Ok(Started::Done(Lease(lease))),
                Ok(Ok(Some(lease))) => {
                    let done = done();
                    return begin(resume(&lease)?, |lease| done(lease.map(Lease)))
                        .map(Started::Begun);
                }
                Ok(Ok(None)) => return Err(at(busy_error())),
                Ok(Err(error)) if error.kind() == ErrorKind::Cancelled && queues_at_once => {}
                Ok(Err(error)) if error.kind() == ErrorKind::Cancelled => {
                    return begin(retry_after_withdrawal(self.clone(), timeout, since), done())
                        .map(Started::Begun);
                }
                Ok(Err(error)) => return Err(at(error)),
                Err(call) => {
                    let (name, done) = (description.lock.name.clone(), done());
                    call.on_end(move |outcome| {
                        let lease = outcome.and_then(|lease| lease.ok_or_else(busy_error));
                        done(lease.map(Lease).map_err(|error| error.at(&name)));
                    });
                    return Ok(Started::Begun(Handle::Call(call.into()).into()));
                }
            }
        }
        self.begin_with_params(event_loop, remaining_params(timeout, since), done())
            .map(Started::Begun)
    }

    /// Takes the lock if it lingers in this client and no caller is using it. This saves even a
    /// turn of the event loop.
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
        let done = |outcome: Outcome| done(try_outcome(outcome));
        begin_acquire(
            event_loop,
            self,
            params(lock::single_attempt(within), AcquirePart::Whole),
            done,
        )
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

    /// As [`begin_resume`](Self::begin_resume), but it blocks. This is for a thread that has to
    /// wait for its interpreter after a blocking acquire.
    ///
    /// # Errors
    ///
    /// As [`Lock::acquire_with`].
    #[doc(hidden)]
    pub fn resume_with(&self, interrupt: Option<Interrupt<'_>>) -> Result<Self> {
        engine::block_on_with(resume(&self.0)?, interrupt).map(Self)
    }

    /// Continues the acquire whose lease was not accepted, within its time limit. This lease is
    /// over. The outcome is that of the acquire: it is `None` only for [`Lock::begin_try_acquire`].
    ///
    /// # Errors
    ///
    /// Without calling back, `NotHeld` if the lease was released or resumed before.
    #[doc(hidden)]
    pub fn begin_resume(
        &self,
        done: impl FnOnce(Result<Option<Self>>) + Send + 'static,
    ) -> Result<Operation> {
        if self.0.is_from_try_acquire {
            begin(resume(&self.0)?, |lease| done(try_outcome(none_if_busy(machine::ONCE, lease))))
        } else {
            begin(resume(&self.0)?, |lease| done(lease.map(|lease| Some(Self(lease)))))
        }
    }

    /// As [`release`](Self::release). The lease is no longer held when this returns, and the
    /// release can't be cancelled. After `limit` the outcome is `Unavailable`, and the release
    /// continues.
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
        self.0.release_on_loop(event_loop, limit, done)
    }

    /// As [`release`](Self::release), for a caller that may block briefly. If the server is slow,
    /// this returns false, and the callback gets the outcome.
    ///
    /// # Errors
    ///
    /// As [`release`](Self::release), without calling back.
    #[doc(hidden)]
    pub fn release_or_begin(&self, done: impl FnOnce(Result<()>) + Send + 'static) -> Result<bool> {
        self.0.release_or_begin(done)
    }

    /// As [`release`](Self::release), if the lock lingers in the client; `None` if it does not, and
    /// nothing is done.
    #[doc(hidden)]
    pub fn hand_on(&self) -> Option<Result<()>> {
        self.0.hand_on()
    }

    /// Ends the lease's scope without blocking, if its lock lingers, has `confirm_release` off, or
    /// was detached. The release goes out on this loop's connection, or on the calling thread's. If
    /// this returns false, nothing was done: release the lease, which also reports a loss.
    #[doc(hidden)]
    pub fn leave_at_once(&self, event_loop: Option<&EventLoop>) -> bool {
        self.0.leave_at_once(event_loop)
    }

    /// Releases the lock in the background, if the lease has not ended. The result is not reported.
    #[doc(hidden)]
    pub fn give_back(&self) {
        self.0.release_unawaited(None);
    }

    /// As [`give_back`](Self::give_back), on the event loop's connection if it is open, so that the
    /// release precedes the loop's next request.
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
        begin(self.0.begin_marking_done()?, done)
    }

    /// Calls `done` when the lease ends: with the loss reason, or with `None` after a release. It
    /// runs on the thread that notices, which may be this one.
    #[doc(hidden)]
    pub fn begin_watch(&self, done: impl FnOnce(Option<LossReason>) + Send + 'static) -> Operation {
        self.0.watch(Box::new(done)).map_or(Handle::None, Handle::Watching).into()
    }

    /// Calls `lost` if the lease is lost, on the thread that notices, which may be this one. A
    /// release causes no call, so this is cheaper than [`begin_watch`](Self::begin_watch).
    #[doc(hidden)]
    pub fn watch_loss(&self, lost: impl FnOnce(LossReason) + Send + 'static) {
        self.0.on_end(Box::new(|reason| {
            if let Some(reason) = reason {
                lost(reason);
            }
        }));
    }
}
