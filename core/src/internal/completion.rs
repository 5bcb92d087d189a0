//! The blocking API's operations for callers that have an event loop of their own, which must not
//! block: each begins at once, and passes its outcome to a callback.
//!
//! Where possible, the loop's own thread sends an acquire or a release and reads its response
//! ([`EventLoop`]). The engine does the rest. The callback runs in a pass of the loop or on the
//! engine's thread. It must be quick and must not block: store the outcome for the loop, and wake
//! the loop. It runs once, unless the operation is cancelled first or the process forks.
//!
//! An acquire's caller may run long after its callback. So it has to [`accept`](Lease::accept) the
//! lease when it runs, and to [resume](Lease::begin_resume) the acquire if that fails.

use std::future::Future;
use std::time::Duration;

use tokio::task::AbortHandle;

use crate::api::acquire::{Acquired, acquire, busy_error, into_lease, params, resume, try_params};
use crate::api::lock::single_attempt;
use crate::base::error::{Error, LossReason, Result};
use crate::blocking::{Client, Lease, Lock};
use crate::client::{self, AcquireParams, Command, wait_limit};
use crate::native::{Call, Caller, Watch};
use crate::process::engine;
use crate::process::event_loop::EventLoop;
use crate::process::fork::ProcessLocal;
use crate::process::interrupt::Interrupt;
pub use crate::process::oneshot::oneshot;
use crate::protocol::Inspection;

/// An operation in progress. Dropping it cancels the operation and leaves nothing behind, unless
/// the callback already has the outcome.
#[must_use = "dropping an operation cancels it"]
#[derive(Debug)]
pub struct Operation(ProcessLocal<Handle>);

impl Operation {
    /// Cancels the operation for a caller that will ignore its outcome. Unlike a drop, this also
    /// releases a lease that the callback already has, unless it was [accepted](Lease::accept). So the
    /// caller's next try can't find the lock taken by that lease.
    pub fn cancel(mut self) {
        if let Some(Handle::Call(call)) = self.0.get_mut() {
            call.revoke_on_drop();
        }
    }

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

/// What an acquire does if its lock is taken. Without the lock, it fails with `AcquireTimeout`.
#[derive(Clone, Copy, Debug)]
pub enum IfTaken {
    /// Waits up to this timeout, or without limit. The error names the holder.
    Wait(Option<Duration>),
    /// Fails at once, and saves the request for the holder's name.
    Fail,
}

impl IfTaken {
    fn params(self) -> AcquireParams {
        match self {
            Self::Wait(timeout) => params(wait_limit(timeout)),
            Self::Fail => try_params(single_attempt(None)),
        }
    }
}

/// The handle that keeps an operation running. Dropping it cancels the operation.
#[derive(Debug)]
enum Handle {
    /// There is nothing to cancel.
    None,
    Call(Call),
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

impl From<Call> for Operation {
    fn from(call: Call) -> Self {
        Handle::Call(call).into()
    }
}

/// The error of a call on a released lease, for bindings that drop the lease at its release.
pub fn released(lock: &str) -> Error {
    client::released(lock)
}

/// Converts the outcome of a `try_acquire`, and marks the lease so that a resume also only tries.
fn try_outcome(mut outcome: Acquired) -> Result<Option<Lease>> {
    if let Ok(Some(lease)) = &mut outcome {
        lease.is_from_try_acquire = true;
    }
    outcome.map(|lease| lease.map(Lease))
}

/// Converts the outcome of an acquire for which a taken lock is an error.
fn lease_or_timeout(outcome: Acquired, name: &str) -> Result<Lease> {
    outcome
        .and_then(|lease| lease.map(Lease).ok_or_else(busy_error))
        .map_err(|error| error.at(name))
}

/// Runs an operation on the engine.
fn begin<T: Send + 'static>(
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
    done: impl FnOnce(Acquired) + Send + 'static,
) -> Result<Operation> {
    let description = &target.0.description;
    if !description.others.is_empty() {
        return begin(acquire(description.clone(), params), done);
    }
    let call = description.start(params, Caller::Loop(event_loop));
    let call = call.map_err(|error| error.at(target.name()))?;
    Ok(call.on_end(|outcome| done(into_lease(outcome))).into())
}

/// Resumes the acquire of a lease that was not accepted.
fn begin_resume(lease: &Lease, done: impl FnOnce(Acquired) + Send + 'static) -> Result<Operation> {
    if lease.0.group.is_some() {
        return begin(resume(&lease.0)?, done);
    }
    // Unlike a task on the engine, a call is cancelled before its caller goes on.
    let name = lease.name().to_owned();
    let done = move |outcome| done(into_lease(outcome).map_err(|error| error.at(&name)));
    Ok(lease.0.handle.resume()?.on_end(done).into())
}

impl<L: AsRef<Lease> + Send + Sync + 'static> crate::Transaction<L> {
    /// As [`check`](Self::check).
    ///
    /// # Errors
    ///
    /// As [`Client::begin_connect`].
    pub fn begin_check(&self, done: impl FnOnce(Result<()>) + Send + 'static) -> Result<Operation> {
        begin(self.check(), done)
    }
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

    /// As [`list`](Self::list).
    ///
    /// # Errors
    ///
    /// As [`begin_connect`](Self::begin_connect).
    #[doc(hidden)]
    pub fn begin_list(
        &self,
        pattern: &str,
        limit: usize,
        done: impl FnOnce(Result<Vec<Inspection>>) + Send + 'static,
    ) -> Result<Operation> {
        let (client, pattern) = (self.0.clone(), pattern.to_owned());
        begin(async move { client.list(&pattern, limit).await }, done)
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
        begin(self.0.changed(name, known)?, done)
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
        self.begin_close_by(Command::Close(grace), done);
    }

    /// As [`begin_close`](Self::begin_close), for the program's exit. Leases that are held stay held,
    /// and `done` is called once the releases that have begun have ended.
    pub fn begin_close_at_exit(&self, done: impl FnOnce(()) + Send + 'static) {
        self.begin_close_by(Command::CloseAtExit, done);
    }

    /// As [`begin_close`](Self::begin_close), for a thread whose own work has ended. Leases that are
    /// held are left to expire if its child process may still work under them.
    pub fn begin_close_after_work(&self, done: impl FnOnce(()) + Send + 'static) {
        if crate::process::system::thread_may_have_children() {
            self.begin_close_by(Command::CloseAndAbandon, done);
        } else {
            self.begin_close(Duration::ZERO, done);
        }
    }

    fn begin_close_by(&self, close: Command<'static>, done: impl FnOnce(()) + Send + 'static) {
        let closed = self.0.shared.begin_close(close);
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
        self.begin_acquire_or_try(event_loop, IfTaken::Wait(timeout), done)
    }

    /// As [`begin_acquire`](Self::begin_acquire), for a binding that makes its tries by the same call.
    #[doc(hidden)]
    pub fn begin_acquire_or_try(
        &self,
        event_loop: &EventLoop,
        if_taken: IfTaken,
        done: impl FnOnce(Result<Lease>) + Send + 'static,
    ) -> Result<Operation> {
        let name = self.0.description.lock.name.clone();
        let done = move |outcome| done(lease_or_timeout(outcome, &name));
        begin_acquire(event_loop, self, if_taken.params(), done)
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
        self.acquire_or_begin_lazily(event_loop, IfTaken::Wait(timeout), || done)
    }

    /// As [`acquire_or_begin`](Self::acquire_or_begin), but the callback is made only if an
    /// operation begins. Most calls need none.
    #[doc(hidden)]
    pub fn acquire_or_begin_lazily<D: FnOnce(Result<Lease>) + Send + 'static>(
        &self,
        event_loop: &EventLoop,
        if_taken: IfTaken,
        done: impl FnOnce() -> D,
    ) -> Result<Started<Lease>> {
        let description = &self.0.description;
        let serves_threads =
            description.shared.session().is_ok_and(|session| session.serves_threads());
        if !serves_threads || !description.others.is_empty() {
            return self.begin_acquire_or_try(event_loop, if_taken, done()).map(Started::Begun);
        }
        let call = description.start(if_taken.params(), Caller::Thread { stays: false });
        let mut call = call.map_err(|error| error.at(self.name()))?;
        let done = || {
            let (name, done) = (description.lock.name.clone(), done());
            move |outcome| done(lease_or_timeout(outcome, &name))
        };
        let Some(outcome) = call.block_briefly() else {
            let done = done();
            return Ok(Started::Begun(call.on_end(|outcome| done(into_lease(outcome))).into()));
        };
        let lease = lease_or_timeout(into_lease(outcome), self.name())?;
        if lease.accept() {
            return Ok(Started::Done(lease));
        }
        begin_resume(&lease, done()).map(Started::Begun)
    }

    /// Takes the lock if it lingers in this client and no caller is using it. This saves even a
    /// pass of the event loop. It is only for an acquire that would wait.
    #[doc(hidden)]
    pub fn take_lingering(&self) -> Option<Lease> {
        self.0.description.take_lingering(true).map(Lease)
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
        begin_acquire(event_loop, self, try_params(single_attempt(within)), |outcome| {
            done(try_outcome(outcome));
        })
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
        engine::block_on_with(resume(&self.0)?, interrupt)?
            .map(Self)
            .ok_or_else(|| busy_error().at(self.name()))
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
            return begin_resume(self, |outcome| done(try_outcome(outcome)));
        }
        let name = self.name().to_owned();
        begin_resume(self, move |outcome| done(lease_or_timeout(outcome, &name).map(Some)))
    }

    /// As [`release`](Self::release). The lease is no longer held when this returns, and the
    /// release can't be cancelled. After `limit` the outcome is `Unavailable`, and the release
    /// continues.
    ///
    /// # Errors
    ///
    /// Without calling back, `NotHeld` if it was released before; `Lost` if the client knows of a
    /// loss, or in a forked child.
    #[doc(hidden)]
    pub fn begin_release(
        &self,
        event_loop: &EventLoop,
        limit: Option<Duration>,
        done: impl FnOnce(Result<()>) + Send + 'static,
    ) -> Result<()> {
        if !self.0.handle.info.is_sublease
            && let Err(error) = self.check()
        {
            // The server may still have a lost lease, so that is released, too. The call ends at
            // once, and succeeds only for a finished job.
            let call = self.0.begin_release(Caller::Background, None).ok().flatten();
            call.and_then(|mut call| call.try_take()?.ok()).ok_or(error)?;
            done(Ok(()));
            return Ok(());
        }
        match self.0.begin_release(Caller::Loop(event_loop), limit)? {
            Some(call) => call.on_end(|outcome| done(outcome.map(drop))).detach(),
            None => done(Ok(())),
        }
        Ok(())
    }

    /// As [`release`](Self::release), for a caller that may block briefly. If the server is slow,
    /// this returns false, and the callback gets the outcome.
    ///
    /// # Errors
    ///
    /// As [`release`](Self::release), without calling back.
    #[doc(hidden)]
    pub fn release_or_begin(&self, done: impl FnOnce(Result<()>) + Send + 'static) -> Result<bool> {
        let blocks = self.0.handle.serves_threads();
        let caller = if blocks { Caller::Thread { stays: false } } else { Caller::Background };
        let Some(mut call) = self.0.begin_release(caller, None)? else { return Ok(true) };
        if let Some(outcome) = if blocks { call.block_briefly() } else { call.try_take() } {
            return self.0.end_release(outcome).map(|()| true);
        }
        call.on_end(|outcome| done(outcome.map(drop))).detach();
        Ok(false)
    }

    /// As [`release`](Self::release), if the lock lingers in the client; `None` if it does not, and
    /// nothing is done.
    #[doc(hidden)]
    pub fn hand_on(&self) -> Option<Result<()>> {
        self.0.handle.info.is_sublease.then(|| self.0.release_blocking(None))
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
        self.0.handle.give_back(None);
    }

    /// As [`give_back`](Self::give_back), on the event loop's connection if it is open, so that the
    /// release precedes the loop's next request.
    #[doc(hidden)]
    pub fn give_back_by(&self, event_loop: &EventLoop) {
        self.0.handle.give_back(Some(event_loop));
    }

    /// As [`renew`](Self::renew).
    ///
    /// # Errors
    ///
    /// Without calling back, `Lost` or `NotHeld` if the lease is over already.
    #[doc(hidden)]
    pub fn begin_renew(&self, done: impl FnOnce(Result<()>) + Send + 'static) -> Result<Operation> {
        Ok(self.0.renewal()?.on_end(|outcome| done(outcome.map(drop))).into())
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
        Ok(self.0.begin_marking_done()?.on_end(|outcome| done(outcome.map(drop))).into())
    }

    /// Calls `done` when the lease ends: with the loss reason, or with `None` after a release. It
    /// runs on the thread that notices, which may be this one.
    #[doc(hidden)]
    pub fn begin_watch(&self, done: impl FnOnce(Option<LossReason>) + Send + 'static) -> Operation {
        self.0.handle.watch(Box::new(done)).map_or(Handle::None, Handle::Watching).into()
    }

    /// Calls `lost` if the lease is lost, on the thread that notices, which may be this one. A
    /// release causes no call, so this is cheaper than [`begin_watch`](Self::begin_watch).
    #[doc(hidden)]
    pub fn watch_loss(&self, lost: impl FnOnce(LossReason) + Send + 'static) {
        self.0.handle.on_end(Box::new(|reason| {
            if let Some(reason) = reason {
                lost(reason);
            }
        }));
    }
}
