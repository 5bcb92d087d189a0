//! A lease: one holding of a lock, from its grant to its end.

use std::collections::VecDeque;
use std::fmt;
use std::future::{Future, pending};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::calls::brief_block_interrupt;
use super::several::Group;
use super::{CallerKind, CallerRequest, EndCallback, OutcomeReceiver, Session};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::sync::Mutex;
use crate::decisions::machine::{self, LeaseInfo, Machine};
use crate::process::engine;
use crate::process::event_loop::EventLoop;
use crate::process::fork::{self, ProcessLocal};
use crate::process::interrupt::Interrupt;
use crate::protocol::{Claim, Granted, Response};

/// One holding of a lock, from its grant until it is released or lost.
///
/// A lease is returned by [`Lock::acquire`](crate::Lock::acquire), and is renewed in the
/// background. While [`is_held`](Self::is_held) is true, no other client holds the lock (see
/// [the promise](crate#the-promise)).
///
/// A lease can be lost, for example if the server is unreachable for longer than the TTL. A loss is
/// final. Detect it with [`check`](Self::check), [`lost`](Self::lost) or [`guard`](Self::guard). A
/// process can also pause between a check and its write, so where correctness matters, pass
/// [`fence`](Self::fence) to the resource that you write to.
///
/// Dropping a lease releases it without waiting for the response. The release is sent before the
/// next request of this thread or runtime. Call [`release`](Self::release) to get the result.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> fencelock::Result<()> {
/// # async fn write_invoice(_fence: u64) {}
/// let client = fencelock::Client::connect("memory:").await?;
/// let lock = client.lock("invoice-17");
///
/// let lease = lock.acquire().await?;
/// let fence = lease.fence();
/// lease.guard(write_invoice(fence)).await?; // stops the work if the lease is lost
/// lease.release().await?;
///
/// assert!(lock.acquire().await?.fence() > fence, "each lease has a larger fence");
/// # Ok(()) }
/// ```
#[must_use = "dropping it releases the lock: keep it in a variable, as in `let _lease = …`"]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Lease {
    session: ProcessLocal<Arc<Session>>,
    /// The lease's id in the machine, which is valid until `is_over` is set.
    id: u32,
    claim: Arc<Claim>,
    grant: Granted,
    replicas: u32,
    waited: Duration,
    /// Whether the lease's `once` job was already done.
    is_done: bool,
    /// Whether the lock lingers, so that a release returns it to the client without a request.
    is_sublease: bool,
    /// Whether the end of the lease's scope waits for the server's response.
    confirms: bool,
    /// Whether a release waits for its retries during an outage.
    awaits_retries: bool,
    /// Whether the lease was released or resumed, which invalidates its id.
    is_over: AtomicBool,
    /// Whether the lease was detached, so that the end of its scope has nothing to do.
    is_detached: AtomicBool,
    /// The leases of other clients that were acquired together with this one, until the caller
    /// takes them.
    pub(crate) others: Mutex<VecDeque<Self>>,
    /// Set if this lease comes from an acquire across clients that can be resumed.
    pub(super) group: Option<Box<Group>>,
    /// Whether the lease is the outcome of `begin_try_acquire`, for which a taken lock is no error.
    pub(crate) is_from_try_acquire: bool,
}

/// Omits whether the lease is held: the check may log a loss, and the caller may be a logger.
impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Lease");
        shown.field("name", &self.name()).field("fence", &self.fence()).finish_non_exhaustive()
    }
}

/// Listens for the end of a lease until it is dropped.
#[derive(Debug)]
pub(crate) struct Watch {
    session: ProcessLocal<Arc<Session>>,
    lease: u32,
    listener: u64,
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some(session) = self.session.get() {
            let callback = session.state().remove_end_callback(self.lease, self.listener);
            drop(callback);
        }
    }
}

impl Lease {
    /// Creates the handle for the machine's lease with this id.
    pub(crate) fn new(
        session: &Arc<Session>,
        machine: &Machine,
        id: u32,
        grant: Granted,
    ) -> Result<Self> {
        let lease_info = machine.lease_info(id).ok_or_else(Error::closed)?;
        let LeaseInfo { claim, replicas, waited, is_done, is_sublease, confirms, awaits_retries } =
            lease_info;
        Ok(Self {
            session: ProcessLocal::new(session.clone()),
            id,
            claim,
            grant,
            replicas,
            waited,
            is_done,
            is_sublease,
            confirms,
            awaits_retries,
            is_over: AtomicBool::new(false),
            is_detached: AtomicBool::new(false),
            others: Mutex::default(),
            group: None,
            is_from_try_acquire: false,
        })
    }

    /// Whether an acquire may return this lease to its caller, who runs now. If not, the lease is
    /// only an offer or has ended, and the acquire has to be resumed.
    pub(crate) fn accept(&self) -> bool {
        // In a forked child there is nothing to resume.
        let Some(session) = self.session.get().filter(|_| !self.is_over()) else { return true };
        if self.group.is_some() {
            // Checking a lease may run callbacks, so the list must not be locked meanwhile.
            let others = std::mem::take(&mut *self.others.lock());
            let are_held = self.is_held() && others.iter().all(Self::is_held);
            *self.others.lock() = others;
            return are_held;
        }
        let mut state = session.state();
        let is_accepted = state.machine.accept(self.id, Moment::now());
        if !is_accepted {
            session.process_output(state, CallerKind::Engine);
        }
        is_accepted
    }

    /// Gives the lease back to the machine, which resumes its acquire. Returns the lease's id.
    pub(super) fn take_back(&self) -> Result<(Arc<Session>, u32)> {
        let session = self.session()?.clone();
        if self.is_over.swap(true, Ordering::AcqRel) {
            return Err(machine::released(self.name()));
        }
        Ok((session, self.id))
    }

    /// Takes the next lease that the machine acquired together with this one.
    pub(super) fn take_next_group_lease(&self) -> Option<Self> {
        let session = self.session.get().filter(|_| !self.is_over())?;
        let mut state = session.state();
        let other = state.machine.take_other(self.id)?;
        Self::new(session, &state.machine, other, state.machine.grant(other)?).ok()
    }

    /// The lock's name.
    pub fn name(&self) -> &str {
        &self.claim.name
    }

    /// The fencing token. It is larger than that of every earlier lease of this lock, and below
    /// 2^53.
    ///
    /// Pass the token to the resource with each write, and let the resource reject smaller ones.
    pub fn fence(&self) -> u64 {
        self.grant.fence
    }

    /// The lease's [slot](crate::Lock::slots), from 0 on, which no other holder has at this time. 0
    /// for a lock without slots.
    pub fn slot(&self) -> u16 {
        self.grant.slot
    }

    /// How many replicas had the lease when the acquire returned, if the lock sets
    /// [`min_replicas`](crate::Lock::min_replicas). Otherwise 0.
    pub fn replicas(&self) -> u32 {
        self.replicas
    }

    /// How long the acquire waited in the queue. Zero if nobody was ahead of it, however slow the
    /// server was.
    pub fn waited(&self) -> Duration {
        self.waited
    }

    /// Whether the lease's `once` job was already done. If so, only release the lease.
    #[doc(hidden)]
    pub fn is_done(&self) -> bool {
        self.is_done
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    /// Whether the lock is held at this moment. This reads the clock, and sends no request.
    pub fn is_held(&self) -> bool {
        // A child of a raw `clone` must not allocate an error: the allocator may have been locked.
        self.session.get().is_some() && self.check().is_ok()
    }

    /// The time until the lease ends if it is not renewed; zero if it is not held.
    pub fn remaining(&self) -> Duration {
        match self.session.get() {
            Some(session) if self.is_held() => {
                session.state().machine.remaining(self.id, Moment::now())
            }
            _ => Duration::ZERO,
        }
    }

    /// The reason why the lease was lost; `None` if it was not.
    pub fn loss(&self) -> Option<LossReason> {
        self.check().err()?.loss()
    }

    /// Fails if the lease is no longer held.
    ///
    /// # Errors
    ///
    /// `Lost` with the reason, or `NotHeld` after a release.
    pub fn check(&self) -> Result<()> {
        let Some(session) = self.session.get() else {
            return Err(Error::lost(LossReason::Forked).at(self.name()));
        };
        if self.is_over() {
            return Err(machine::released(self.name()));
        }
        let mut state = session.state();
        let held = state.machine.check(self.id, Moment::now());
        if held.is_err() {
            // Checking the lease may have just marked it as lost, so deliver the resulting
            // notifications.
            session.process_output(state, CallerKind::Engine);
        }
        held.map_err(|error| error.at(self.name()))
    }

    /// Waits until the lease is lost, and returns the reason. After a release, this future never
    /// completes.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing.
    pub fn lost(&self) -> impl Future<Output = LossReason> + Send + 'static {
        let ended = self.ended();
        async move {
            match ended.await {
                Some(reason) => reason,
                None => pending().await,
            }
        }
    }

    /// Runs a future for as long as the lease is held.
    ///
    /// # Errors
    ///
    /// `Lost` if the lease is lost first; the future is then dropped.
    ///
    /// # Cancel safety
    ///
    /// Dropping the outer future drops the inner one. The lease stays as it is.
    pub async fn guard<F: Future>(&self, future: F) -> Result<F::Output> {
        tokio::select! {
            biased;
            reason = self.lost() => Err(Error::lost(reason).at(self.name())),
            output = future => Ok(output),
        }
    }

    /// Renews the lease now, for its full TTL.
    ///
    /// # Errors
    ///
    /// `Lost` if the server refused or the lease has ended, `NotHeld` after a release.
    /// `Unavailable` if the server could not be reached: the lease is still held until its
    /// deadline.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lease stays held.
    pub async fn renew(&self) -> Result<()> {
        self.renewal()?.await
    }

    pub(crate) fn renew_blocking(&self, interrupt: Option<Interrupt<'_>>) -> Result<()> {
        engine::block_on_with(self.renewal()?, interrupt)
    }

    pub(crate) fn renewal(&self) -> Result<impl Future<Output = Result<()>> + Send + 'static> {
        self.check()?;
        let id = self.id;
        Ok(self.session()?.begin(&|machine, call, now| machine.renew(id, call, now)))
    }

    pub(crate) fn owner_token(&self) -> String {
        self.claim.owner_token()
    }

    /// Marks the job as done, so that no host does it again for this tick. Call it before the
    /// release.
    ///
    /// # Errors
    ///
    /// `Lost` or `NotHeld` if the lease has ended. `Unavailable` if the server did not respond
    /// before that: another host may then do the job again.
    #[doc(hidden)]
    pub async fn mark_done(&self) -> Result<()> {
        self.begin_marking_done()?.await
    }

    pub(crate) fn mark_done_blocking(&self, interrupt: Option<Interrupt<'_>>) -> Result<()> {
        engine::block_on_with(self.begin_marking_done()?, interrupt)
    }

    pub(crate) fn begin_marking_done(
        &self,
    ) -> Result<impl Future<Output = Result<()>> + Send + 'static> {
        self.check()?;
        let id = self.id;
        Ok(self.session()?.begin(&|machine, call, now| machine.mark_done(id, call, now)))
    }

    /// Waits until the lease ends. Returns the loss reason, or `None` if it ended without a loss.
    pub(crate) fn ended(&self) -> impl Future<Output = Option<LossReason>> + Send + 'static {
        let (sender, receiver) = oneshot::channel();
        let watch = self.watch(Box::new(|reason| {
            // The receiver may have been dropped.
            let _ = sender.send(reason);
        }));
        async move {
            let _watch = watch;
            receiver.await.unwrap_or(None)
        }
    }

    /// Runs the callback when the lease ends, on the thread that notices, unless the [`Watch`] is
    /// dropped first. If the lease has already ended, runs the callback at once and returns `None`.
    pub(crate) fn watch(&self, callback: EndCallback) -> Option<Watch> {
        let listener = self.on_end(callback)?;
        Some(Watch { session: self.session.clone(), lease: self.id, listener })
    }

    /// As [`watch`](Self::watch), but returns the callback's id instead of a guard.
    pub(crate) fn on_end(&self, callback: EndCallback) -> Option<u64> {
        // In a forked child, the state's mutex may be locked for ever.
        let held = match self.session.get() {
            Some(session) if !self.is_over() => {
                let mut state = session.state();
                match state.machine.check(self.id, Moment::now()) {
                    Ok(()) => return Some(state.add_end_callback(self.id, callback)),
                    held => {
                        session.process_output(state, CallerKind::Engine);
                        held
                    }
                }
            }
            _ => self.check(),
        };
        callback(held.err().and_then(|error| error.loss()));
        None
    }

    /// Releases the lock, and hands it to the first waiter if there is one.
    ///
    /// # Errors
    ///
    /// `Lost` if the lease was no longer held. `Unavailable` if the server did not confirm the
    /// release, which is then retried in the background until the lease ends.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped early, the release continues in the background.
    pub async fn release(self) -> Result<()> {
        if self.awaits_retries {
            return self.release_with_retries()?.await;
        }
        let Some((call, caller_request)) = self.begin_release()? else { return Ok(()) };
        let (session, request, deadline) =
            (self.session()?, caller_request.request(), caller_request.deadline);
        let response = if Handle::try_current().is_ok() {
            session.transport.request(request, deadline).await.response
        } else {
            let session = session.clone();
            engine::run(async move { session.transport.request(request, deadline).await.response })
                .await?
        };
        self.handle_release_response(call, caller_request, response)
    }

    /// Ends the lease as the end of a scope does. This is a [`release`](Self::release), which waits
    /// for the server's response unless the lock has
    /// [`confirm_release`](crate::Lock::confirm_release) off.
    ///
    /// # Errors
    ///
    /// As [`release`](Self::release). Without the wait, only `Lost` for a loss that the client
    /// knows of.
    ///
    /// # Cancel safety
    ///
    /// As [`release`](Self::release).
    pub async fn leave(self) -> Result<()> {
        if self.leave_at_once(None) { Ok(()) } else { self.release().await }
    }

    /// As [`release`](Self::release), on the calling thread. It takes a reference, so that a second
    /// release returns an error.
    pub(crate) fn release_blocking(&self, interrupt: Option<Interrupt<'_>>) -> Result<()> {
        if self.awaits_retries {
            return engine::block_on_with(self.release_with_retries()?, interrupt);
        }
        let Some((call, caller_request)) = self.begin_release()? else { return Ok(()) };
        let response = caller_request.call(false, interrupt).response;
        self.handle_release_response(call, caller_request, response)
    }

    /// As [`release_blocking`](Self::release_blocking), but blocks only briefly. Returns false if
    /// `then` will get the outcome later.
    pub(crate) fn release_or_begin(
        &self,
        then: impl FnOnce(Result<()>) + Send + 'static,
    ) -> Result<bool> {
        if self.awaits_retries {
            return self.begin_release_with_retries(then).map(|()| false);
        }
        let Some((call, caller_request)) = self.begin_release()? else { return Ok(true) };
        let session = self.session()?;
        let mut sent = false;
        if session.transport.serves_threads() {
            let response = caller_request.call(false, Some(&mut brief_block_interrupt())).response;
            if !response.as_ref().is_err_and(|error| error.kind() == ErrorKind::Cancelled) {
                return self.handle_release_response(call, caller_request, response).map(|()| true);
            }
            sent = true;
        }
        session.state().add_receiver(call, OutcomeReceiver::Call(Box::new(then)));
        caller_request.release_by_engine(sent);
        Ok(false)
    }

    /// Releases for a caller on an event loop, on the loop's connection if one is open. `then` gets
    /// the outcome after `limit` at the latest; the release then continues in the background.
    pub(crate) fn release_on_loop(
        &self,
        event_loop: &EventLoop,
        limit: Option<Duration>,
        then: impl FnOnce(Result<()>) + Send + 'static,
    ) -> Result<()> {
        if self.is_sublease {
            return self.begin_release().map(|_| then(Ok(())));
        }
        self.check()?;
        let session = self.session()?;
        let lane = session.transport.lane_of(event_loop, self.name());
        let mut state = session.state();
        let call = state.begin_call(OutcomeReceiver::Call(Box::new(then)));
        state.machine.release(self.id, call, limit, Moment::now());
        state.notify_ended(self.id, None);
        let Some(caller_request) =
            session.process_output(state, CallerKind::CallWithCallback(call)).caller_request
        else {
            return Ok(());
        };
        caller_request.release_on(lane);
        Ok(())
    }

    /// Makes the engine send the release, as the call may end only after a retry.
    fn begin_release_with_retries(
        &self,
        then: impl FnOnce(Result<()>) + Send + 'static,
    ) -> Result<()> {
        let session = self.session()?;
        let mut state = session.state();
        let call = state.begin_call(OutcomeReceiver::Call(Box::new(then)));
        state.machine.release(self.id, call, None, Moment::now());
        state.notify_ended(self.id, None);
        session.process_output(state, CallerKind::Engine);
        Ok(())
    }

    fn release_with_retries(&self) -> Result<impl Future<Output = Result<()>> + use<>> {
        let (send, receive) = oneshot::channel();
        self.begin_release_with_retries(|result| drop(send.send(result)))?;
        Ok(async { receive.await.unwrap_or_else(|_| Err(Error::closed())) })
    }

    /// Starts the release. Returns the call's id and the request that the caller must send, or
    /// `None` if no request is needed.
    fn begin_release(&self) -> Result<Option<(u32, CallerRequest)>> {
        let session = self.session()?;
        if self.is_over() {
            return Err(machine::released(self.name()));
        }
        let mut state = session.state();
        if self.is_sublease && state.machine.hand_on(self.id, Moment::now()) {
            state.notify_ended(self.id, None);
            session.process_output_if_needed(state);
            self.is_over.store(true, Ordering::Release);
            return Ok(None);
        }
        let call = state.next_call();
        state.machine.release(self.id, call, None, Moment::now());
        state.notify_ended(self.id, None);
        let progress = session.process_output(state, CallerKind::Call(call));
        match progress.outcome {
            Some(outcome) => {
                outcome.map_err(|error| error.at(self.name()))?;
                self.is_over.store(true, Ordering::Release);
                Ok(None)
            }
            None => Ok(progress.caller_request.map(|caller_request| (call, caller_request))),
        }
    }

    /// Handles the response to the release that the caller sent.
    fn handle_release_response(
        &self,
        call: u32,
        caller_request: CallerRequest,
        response: Result<Response>,
    ) -> Result<()> {
        let progress = caller_request.handle_release_response(response, CallerKind::Call(call));
        progress.outcome.unwrap_or_else(|| Err(Error::closed()))?;
        self.is_over.store(true, Ordering::Release);
        Ok(())
    }

    /// Releases the lease without waiting for the response, unless it has already ended.
    pub(crate) fn release_unawaited(&self, event_loop: Option<&EventLoop>) {
        if let Some(session) = self.session.get()
            && !self.is_over()
        {
            let mut state = session.state();
            let call = state.next_call();
            state.machine.release(self.id, call, None, Moment::now());
            state.notify_ended(self.id, None);
            session.process_output(state, CallerKind::Detached(event_loop));
        }
    }

    /// Ends the lease if that needs no wait for a response. Otherwise does nothing, and returns
    /// false.
    pub(crate) fn leave_at_once(&self, event_loop: Option<&EventLoop>) -> bool {
        if self.confirms && !self.is_sublease || self.is_over() {
            return self.is_detached.load(Ordering::Acquire);
        }
        let Ok(session) = self.session() else { return false };
        let mut state = session.state();
        let has_left = state.machine.leave(self.id, Moment::now());
        if has_left {
            state.notify_ended(self.id, None);
            self.is_over.store(true, Ordering::Release);
        }
        session.process_output(state, CallerKind::Detached(event_loop));
        has_left
    }

    /// Returns a lingering lock to the client; `None` if the lock does not linger.
    pub(crate) fn hand_on(&self) -> Option<Result<()>> {
        self.is_sublease.then(|| self.begin_release().map(drop))
    }

    /// Stops the renewal without a release. The lock stays taken until the deadline, even if the
    /// process ends before. This is for languages whose garbage collector drops a lease that the
    /// program may still rely on.
    pub fn abandon(&self) {
        if let Some(session) = self.session.get()
            && !self.is_over()
        {
            let mut state = session.state();
            state.machine.discard(self.id, Moment::now());
            state.notify_ended(self.id, None);
            session.process_output(state, CallerKind::Engine);
        }
    }

    /// Ends the lease, and leaves the lock taken for `keep` from now on, 24 h at most. The lock
    /// stays taken even if the process ends. This is for a job that must not begin again sooner.
    ///
    /// The lock never becomes free before the lease would have ended. On `ZooKeeper` it becomes
    /// free exactly then. Zero does not renew the lease, and leaves its expiry as it is.
    ///
    /// # Errors
    ///
    /// `Lost` and `NotHeld` as [`check`](Self::check). `Unavailable` if the server could not be
    /// reached: the lock then stays taken until the lease's deadline.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock stays taken, but maybe for less time.
    pub async fn abandon_for(&self, keep: Duration) -> Result<()> {
        self.let_lapse_for(keep)?.await.map_err(|error| error.at(self.name()))
    }

    pub(crate) fn abandon_for_blocking(&self, keep: Duration) -> Result<()> {
        engine::block_on_with(self.let_lapse_for(keep)?, None)
            .map_err(|error| error.at(self.name()))
    }

    fn let_lapse_for(
        &self,
        keep: Duration,
    ) -> Result<impl Future<Output = Result<()>> + Send + 'static + use<>> {
        self.check()?;
        let (session, id) = (self.session()?, self.id);
        session.state().notify_ended(id, None);
        Ok(session.begin(&|machine, call, now| machine.let_lapse_for(id, call, keep, now)))
    }

    /// Ends the lease in this process, and returns a text by which another process takes it over:
    /// [`Client::adopt`](crate::Client::adopt). The lock stays taken in between, for `keep` at most:
    /// 50 ms to 24 h, and never less than the TTL, which is the default.
    ///
    /// The text is a secret, like a password for this one lease. It has only letters, digits and
    /// `-_.`.
    ///
    /// # Errors
    ///
    /// `Lost` and `NotHeld` as [`check`](Self::check). `InvalidArgument` for `keep`, and
    /// `Unsupported` on `ZooKeeper` and with `shared`, `slots`, `linger` or `once`: the lease is
    /// still held then. After `Unavailable`, the lock is released in the background, unless the
    /// client is closed before the server is back.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the text is lost, and the lock may stay taken for `keep`.
    pub async fn detach(&self, keep: Option<Duration>) -> Result<String> {
        self.begin_detach(keep)?.await
    }

    pub(crate) fn begin_detach(
        &self,
        keep: Option<Duration>,
    ) -> Result<impl Future<Output = Result<String>> + Send + 'static + use<>> {
        let (session, (sender, receiver)) = (self.active_session()?, oneshot::channel());
        let mut state = session.state();
        let call = state.next_call();
        let text = state.machine.detach(self.id, call, keep, Moment::now());
        if text.is_ok() {
            let done = |outcome| drop(sender.send(outcome));
            state.add_receiver(call, OutcomeReceiver::Call(Box::new(done)));
            state.notify_ended(self.id, None);
            self.is_detached.store(true, Ordering::Release);
            self.is_over.store(true, Ordering::Release);
        }
        session.process_output(state, CallerKind::Engine);
        let text = text.map_err(|error| error.at(self.name()))?;
        Ok(async move { receiver.await.unwrap_or_else(|_| Err(Error::closed())).map(|()| text) })
    }

    /// Checks the lease for a fenced write, and returns the lock's name with the client's prefix.
    pub(crate) fn fenced_name(&self, has_mark: bool) -> Result<String> {
        let session = self.active_session()?;
        let mut state = session.state();
        let name = state.machine.fenced_name(self.id, has_mark, Moment::now());
        session.process_output_if_needed(state);
        name.map_err(|error| error.at(self.name()))
    }

    /// Has the server confirm the lease soon, because a resource has refused its fence.
    pub(crate) fn confirm(&self) {
        if let Some(session) = self.session.get().filter(|_| !self.is_over()) {
            let mut state = session.state();
            state.machine.confirm(self.id, Moment::now());
            session.process_output(state, CallerKind::Engine);
        }
    }

    /// Returns the session, if the lease's id is still valid there.
    fn active_session(&self) -> Result<&Arc<Session>> {
        let session = self.session()?;
        if self.is_over() { Err(machine::released(self.name())) } else { Ok(session) }
    }

    fn session(&self) -> Result<&Arc<Session>> {
        fork::detect_closed_descriptors();
        self.session.get().ok_or_else(|| Error::lost(LossReason::Forked).at(self.name()))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        // In a forked child the lease belongs to the parent: do nothing.
        if let Some(session) = self.session.get()
            && !self.is_over()
        {
            let mut state = session.state();
            state.machine.drop_lease(self.id, Moment::now());
            state.notify_ended(self.id, None);
            session.process_output(state, CallerKind::Detached(None));
        }
    }
}
