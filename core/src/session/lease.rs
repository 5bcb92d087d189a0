//! A lease: one holding of a lock, from its grant to its end.

use std::collections::VecDeque;
use std::fmt;
use std::future::{Future, pending};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::calls::a_moment_passed;
use super::several::Group;
use super::{EndCallback, Manner, Own, Session, Waiting};
use crate::backend::{Claim, Granted, Interrupt, Released};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::sync::Mutex;
use crate::decisions::machine::{self, Facts, Machine};
use crate::process::engine;
use crate::process::event_loop::EventLoop;
use crate::process::fork::{self, Native};

/// One holding of a lock, from its grant until it is released or lost.
///
/// The lease is renewed in the background. While [`is_held`](Self::is_held) is true, no other
/// client holds the lock (see the crate's promise). Where correctness matters, pass
/// [`fence`](Self::fence) to the resource that you write to.
///
/// Dropping a lease releases it without waiting for the answer. The release is sent before the next
/// request of this thread or runtime. [`release`](Self::release) returns the result.
#[must_use = "dropping it releases the lock: keep it in a variable, as in `let _lease = …`"]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Lease {
    session: Native<Arc<Session>>,
    /// The machine knows the lease by it, until the lease is over.
    number: u32,
    claim: Arc<Claim>,
    grant: Granted,
    replicas: u32,
    waited: Duration,
    /// Whether the job was done before that is to run under it.
    is_done: bool,
    /// Whether the lock lingers: the client has it, and hands it on when this lease is released.
    is_part: bool,
    /// Whether the end of its scope waits for the server's answer.
    confirms: bool,
    /// Whether it was released, and its number is nobody's.
    is_over: AtomicBool,
    /// Those of the locks that were taken together with this one's, until somebody takes them out.
    pub(crate) others: Mutex<VecDeque<Self>>,
    /// Set if the acquire of those locks can be resumed.
    pub(super) group: Option<Box<Group>>,
    /// Whether it is the outcome of `begin_try_acquire`, for which a taken lock is no error.
    pub(crate) was_tried: bool,
}

/// It does not show whether the lease is held: to find out may log a loss, and the caller may be a
/// logger.
impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Lease");
        shown.field("name", &self.name()).field("fence", &self.fence()).finish_non_exhaustive()
    }
}

/// Listens for the end of a lease until it is dropped.
#[derive(Debug)]
pub(crate) struct Watch {
    session: Native<Arc<Session>>,
    lease: u32,
    listener: u64,
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some(session) = self.session.get() {
            let callback = session.state().forget_listener(self.lease, self.listener);
            drop(callback);
        }
    }
}

impl Lease {
    /// The lease of this number, which the machine has made.
    pub(crate) fn new(
        session: &Arc<Session>,
        machine: &Machine,
        number: u32,
        grant: Granted,
    ) -> Result<Self> {
        let facts = machine.facts(number).ok_or_else(Error::closed)?;
        let Facts { claim, replicas, waited, is_done, is_part, confirms } = facts;
        Ok(Self {
            session: Native::new(session.clone()),
            number,
            claim,
            grant,
            replicas,
            waited,
            is_done,
            is_part,
            confirms,
            is_over: AtomicBool::new(false),
            others: Mutex::default(),
            group: None,
            was_tried: false,
        })
    }

    /// Whether an acquire may return this lease to its caller, who runs now. If not, the lease is
    /// only an offer or has ended, and the acquire has to be resumed.
    pub(crate) fn accept(&self) -> bool {
        // In a forked child there is nothing to resume.
        let Some(session) = self.session.get().filter(|_| !self.is_over()) else { return true };
        if self.group.is_some() {
            // A look at a lease may run callbacks, so the list is not locked meanwhile.
            let others = std::mem::take(&mut *self.others.lock());
            let are_held = self.is_held() && others.iter().all(Self::is_held);
            *self.others.lock() = others;
            return are_held;
        }
        let mut state = session.state();
        let is_accepted = state.machine.accept(self.number, Moment::now());
        if !is_accepted {
            session.follow(state, Manner::Engine);
        }
        is_accepted
    }

    /// Gives the lease back to the machine, which resumes its acquire. Returns its number there.
    pub(super) fn take_back(&self) -> Result<(Arc<Session>, u32)> {
        let session = self.session()?.clone();
        if self.is_over.swap(true, Ordering::AcqRel) {
            return Err(machine::released(self.name()));
        }
        Ok((session, self.number))
    }

    /// The lease of the next lock that the machine has taken together with this one's.
    pub(super) fn next_in_machine(&self) -> Option<Self> {
        let session = self.session.get().filter(|_| !self.is_over())?;
        let mut state = session.state();
        let other = state.machine.next(self.number)?;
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

    /// Whether the job of this lease was done before. If so, only release the lease.
    #[doc(hidden)]
    pub fn is_done(&self) -> bool {
        self.is_done
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    /// Whether the lock is held at this moment. The call reads the clock, and asks no server.
    pub fn is_held(&self) -> bool {
        self.check().is_ok()
    }

    /// The time until the lease ends if it is not renewed; zero if it is not held.
    pub fn remaining(&self) -> Duration {
        match self.session.get() {
            Some(session) if self.is_held() => {
                session.state().machine.remaining(self.number, Moment::now())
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
        let held = state.machine.check(self.number, Moment::now());
        if held.is_err() {
            // Whoever looks first may have to tell others.
            session.follow(state, Manner::Engine);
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
        let number = self.number;
        Ok(self.session()?.begin(&|machine, call, now| machine.renew(number, call, now)))
    }

    pub(crate) fn owner_token(&self) -> String {
        self.claim.owner_token()
    }

    /// Marks the job as done, so that no host does it again for this tick. Call it before the
    /// release.
    ///
    /// # Errors
    ///
    /// `Lost` or `NotHeld` if the lease has ended. `Unavailable` if the server did not answer
    /// before that: another host may then do the job again.
    #[doc(hidden)]
    pub async fn mark_done(&self) -> Result<()> {
        self.marking()?.await
    }

    pub(crate) fn mark_done_blocking(&self, interrupt: Option<Interrupt<'_>>) -> Result<()> {
        engine::block_on_with(self.marking()?, interrupt)
    }

    pub(crate) fn marking(&self) -> Result<impl Future<Output = Result<()>> + Send + 'static> {
        self.check()?;
        let number = self.number;
        Ok(self.session()?.begin(&|machine, call, now| machine.mark_done(number, call, now)))
    }

    /// Waits until the lease is lost, or ended otherwise: `None` then.
    pub(crate) fn ended(&self) -> impl Future<Output = Option<LossReason>> + Send + 'static {
        let (tell, told) = oneshot::channel();
        let watch = self.watch(Box::new(|reason| {
            // Nobody may wait any more.
            let _ = tell.send(reason);
        }));
        async move {
            let _watch = watch;
            told.await.unwrap_or(None)
        }
    }

    /// Calls back when the lease is lost, or ended otherwise, on the thread that notices; at once if it has ended: `None`
    /// then.
    pub(crate) fn watch(&self, callback: EndCallback) -> Option<Watch> {
        let listener = self.on_end(callback)?;
        Some(Watch { session: self.session.clone(), lease: self.number, listener })
    }

    /// The same without an end; the number by which the callback is forgotten.
    pub(crate) fn on_end(&self, callback: EndCallback) -> Option<u64> {
        // In a forked child the state may be locked for ever.
        let held = match self.session.get() {
            Some(session) if !self.is_over() => {
                let mut state = session.state();
                match state.machine.check(self.number, Moment::now()) {
                    Ok(()) => return Some(state.listen(self.number, callback)),
                    held => {
                        session.follow(state, Manner::Engine);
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
    /// release, which is then repeated in the background until the lease ends.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped early, the release continues in the background.
    pub async fn release(self) -> Result<()> {
        let Some((call, own)) = self.begin_release()? else { return Ok(()) };
        let (session, claim, deadline) = (self.session()?, &own.claim, own.deadline);
        let answer = if Handle::try_current().is_ok() {
            session.backend.release(claim, false, deadline).await
        } else {
            let (session, claim) = (session.clone(), claim.clone());
            engine::run(async move { session.backend.release(&claim, false, deadline).await })
                .await?
        };
        self.released(call, own, answer)
    }

    /// Ends the lease's scope. That is a [`release`](Self::release), which waits for the server's
    /// answer unless the lock has [`confirm_release`](crate::Lock::confirm_release) off.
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

    /// As [`release`](Self::release), on the calling thread; callable through a reference, so
    /// that a second release has an answer.
    pub(crate) fn release_blocking(&self, interrupt: Option<Interrupt<'_>>) -> Result<()> {
        let Some((call, own)) = self.begin_release()? else { return Ok(()) };
        let session = self.session()?;
        let mut never = || false;
        let answer = if let Some(direct) = session.backend.direct() {
            direct.release(&own.claim, own.deadline, interrupt.unwrap_or(&mut never))
        } else {
            let (session, claim, deadline) = (session.clone(), own.claim.clone(), own.deadline);
            let release = async move { session.backend.release(&claim, false, deadline).await };
            engine::block_on_with(release, interrupt)
        };
        self.released(call, own, answer)
    }

    /// As [`release_blocking`](Self::release_blocking), for a moment at most; false if the outcome goes to
    /// `then` later.
    pub(crate) fn release_or_begin(
        &self,
        then: impl FnOnce(Result<()>) + Send + 'static,
    ) -> Result<bool> {
        let Some((call, own)) = self.begin_release()? else { return Ok(true) };
        let session = self.session()?;
        let mut sent = false;
        if let Some(direct) = session.backend.direct() {
            let mut give_up = a_moment_passed();
            let answer = direct.release(&own.claim, own.deadline, &mut give_up);
            if !answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Cancelled) {
                return self.released(call, own, answer).map(|()| true);
            }
            sent = true;
        }
        session.state().await_call(call, Waiting::Call(Box::new(then)));
        own.release_by_engine(sent);
        Ok(false)
    }

    /// Releases for a caller on an event loop, which sends it if its connection is open. `then` is called with the outcome,
    /// after this `limit` at the latest, while the release goes on.
    pub(crate) fn release_by(
        &self,
        event_loop: &EventLoop,
        limit: Option<Duration>,
        then: impl FnOnce(Result<()>) + Send + 'static,
    ) -> Result<()> {
        if self.is_part {
            return self.begin_release().map(|_| then(Ok(())));
        }
        self.check()?;
        let session = self.session()?;
        let pipeline = session.backend.pipeline(event_loop, self.name());
        let mut state = session.state();
        let call = state.begin_call(Waiting::Call(Box::new(then)));
        state.machine.release(self.number, call, limit, Moment::now());
        state.tell(self.number, None);
        let Some(own) = session.follow(state, Manner::Carrier(call)).own else { return Ok(()) };
        let Some(pipeline) = pipeline else {
            own.release_by_engine(false);
            return Ok(());
        };
        let limit = limit.map_or(Moment::NEVER, |limit| Moment::now() + limit);
        let (claim, deadline) = (own.claim.clone(), own.deadline.min(limit));
        let done = move |answer: Result<Released>| {
            if answer.as_ref().is_err_and(Error::is_ambiguous) {
                own.release_by_engine(true);
            } else {
                own.released(answer, Manner::Engine);
            }
        };
        pipeline.release(&claim, deadline, Box::new(done));
        Ok(())
    }

    /// Begins to release it. What comes back is the request that the caller makes itself; `None` if none is needed.
    fn begin_release(&self) -> Result<Option<(u32, Own)>> {
        let session = self.session()?;
        if self.is_over() {
            return Err(machine::released(self.name()));
        }
        let mut state = session.state();
        if self.is_part && state.machine.hand_on(self.number, Moment::now()) {
            state.tell(self.number, None);
            session.follow_if_needed(state);
            self.is_over.store(true, Ordering::Release);
            return Ok(None);
        }
        let call = state.next_call();
        state.machine.release(self.number, call, None, Moment::now());
        state.tell(self.number, None);
        let turned = session.follow(state, Manner::Call(call));
        match turned.outcome {
            Some(outcome) => {
                outcome.map_err(|error| error.at(self.name()))?;
                self.is_over.store(true, Ordering::Release);
                Ok(None)
            }
            None => Ok(turned.own.map(|own| (call, own))),
        }
    }

    /// The release was answered.
    fn released(&self, call: u32, own: Own, answer: Result<Released>) -> Result<()> {
        let turned = own.released(answer, Manner::Call(call));
        turned.outcome.unwrap_or_else(|| Err(Error::closed()))?;
        self.is_over.store(true, Ordering::Release);
        Ok(())
    }

    /// Gives it back without waiting for the answer, if it is not over.
    pub(crate) fn release_unawaited(&self, event_loop: Option<&EventLoop>) {
        if let Some(session) = self.session.get()
            && !self.is_over()
        {
            let mut state = session.state();
            let call = state.next_call();
            state.machine.release(self.number, call, None, Moment::now());
            state.tell(self.number, None);
            session.follow(state, Manner::Leaving(event_loop));
        }
    }

    /// Ends its scope, if no answer has to be waited for. Otherwise this does nothing, and returns false.
    pub(crate) fn leave_at_once(&self, event_loop: Option<&EventLoop>) -> bool {
        if self.confirms && !self.is_part || self.is_over() {
            return false;
        }
        let Ok(session) = self.session() else { return false };
        let mut state = session.state();
        let has_left = state.machine.leave(self.number, Moment::now());
        if has_left {
            state.tell(self.number, None);
            self.is_over.store(true, Ordering::Release);
        }
        session.follow(state, Manner::Leaving(event_loop));
        has_left
    }

    /// Gives the lock back to the client, if it lingers there; `None` if it does not.
    pub(crate) fn hand_on(&self) -> Option<Result<()>> {
        self.is_part.then(|| self.begin_release().map(drop))
    }

    /// Stops the renewal without a release. The lock stays taken until the deadline, even if the
    /// process ends before. This is for languages whose garbage collector drops a lease that the
    /// program may still rely on.
    pub fn abandon(&self) {
        if let Some(session) = self.session.get()
            && !self.is_over()
        {
            let mut state = session.state();
            state.machine.discard(self.number, Moment::now());
            state.tell(self.number, None);
            session.follow(state, Manner::Engine);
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
        let (session, number) = (self.session()?, self.number);
        session.state().tell(number, None);
        Ok(session.begin(&|machine, call, now| machine.let_lapse_for(number, call, keep, now)))
    }

    fn session(&self) -> Result<&Arc<Session>> {
        fork::notice_stripping();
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
            state.machine.drop_lease(self.number, Moment::now());
            state.tell(self.number, None);
            session.follow(state, Manner::Leaving(None));
        }
    }
}
