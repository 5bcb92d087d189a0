//! The handle of a call in progress, which is blocked on, awaited or given a callback.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use super::deferred::Errand;
use super::lease::LeaseHandle;
use super::session::{Caller, Session, State};
use super::slot::Slot;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::ids::{CallId, LeaseId};
use crate::base::log_record::LogRecord;
use crate::base::sync::Mutex;
use crate::client::{Command, Tokens};
use crate::process::background::log_panic;
use crate::process::engine;
use crate::process::fork::ProcessLocal;
use crate::process::interrupt::{INTERRUPT_CHECK, Interrupt, interrupted};

/// How long a caller blocks [briefly](Call::block_briefly). This exceeds a round trip to the other
/// side of the earth.
const BRIEF_BLOCK_LIMIT: Duration = Duration::from_millis(300);
/// The engine counts as stalled if it makes no pass during this many checks of a late call. With
/// the first check, that is just under 1 s.
const STALLED_CHECKS: u32 = 18;

pub(crate) type Outcome = crate::client::Outcome<LeaseHandle>;

/// What a session hands to a call's caller.
pub(super) struct CallSlot {
    pub(super) outcome: Slot<Result<Outcome>>,
    /// The id of the outcome's lease, if it has one. It is written and read under the session's mutex,
    /// so a cancel finds the lease wherever the outcome is by then.
    pub(super) lease: AtomicU32,
    /// The log records of a call that a thread blocks on. That thread writes them, as the program
    /// may exit before another thread has passed them on.
    pub(super) logs: Option<Mutex<Vec<LogRecord>>>,
}

/// A call in progress. Dropping it cancels an acquire, a watch or a listing, and releases a lease
/// that has not reached the caller. Any other call continues.
#[must_use = "dropping a call cancels it"]
pub(crate) struct Call {
    session: ProcessLocal<Arc<Session>>,
    id: CallId,
    slot: Arc<CallSlot>,
    /// The I/O that the call's thread has to perform.
    errand: Option<Errand>,
    /// From this moment on, a blocked thread checks whether the engine is stalled.
    expected_end: Moment,
    is_over: bool,
    /// Whether dropping this call leaves a lease alone that [`Call::on_end`]'s callback has already
    /// received. If not, the drop cancels the call, which releases that lease.
    spares_delivered: bool,
}

impl std::fmt::Debug for Call {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Call").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Call {
    /// Starts a call. A [`Caller::Thread`] has to block on it next.
    pub(crate) fn start(
        session: Arc<Session>,
        command: Command<'_>,
        caller: Caller<'_>,
    ) -> Result<Self> {
        session.start_task()?;
        // Drawing a token is a system call, which should not run under the mutex.
        let tokens = matches!(command, Command::Acquire(..)).then(Tokens::draw);
        let logs = matches!(caller, Caller::Thread { stays: true }).then(Mutex::default);
        let lease = AtomicU32::new(LeaseId::NONE.0);
        let slot = Arc::new(CallSlot { outcome: Slot::default(), lease, logs });
        let (started, errand) = session.update_for(caller, |state, route, now| {
            if let Some(tokens) = tokens {
                state.client.set_tokens(tokens);
            }
            let expected_end = command.expected_end(session.settings.response_timeout, now);
            let id = state.next_call();
            state.client.start(id, command, route, now)?;
            state.slots.insert(id, slot.clone());
            Ok((id, expected_end))
        });
        let ((id, expected_end), session) = (started?, ProcessLocal::new(session));
        Ok(Self {
            session,
            id,
            slot,
            errand,
            expected_end,
            is_over: false,
            spares_delivered: false,
        })
    }

    /// Blocks until the call ends. If `interrupt` returns true first, the call is dropped, and the
    /// error is `Cancelled`.
    pub(crate) fn block(mut self, interrupt: Option<Interrupt<'_>>) -> Result<Outcome> {
        let (runs_handlers, late_at) = (interrupt.is_some(), self.expected_end);
        let mut limit = Limit { interrupt, runs_handlers, late_at, passes: 0, idle_checks: 0 };
        if let Some(outcome) = self.run_errands(&mut limit)? {
            return outcome;
        }
        loop {
            if let Some(outcome) = self.take(|slot| slot.wait(limit.next_check())) {
                return outcome;
            }
            limit.check(&self.session)?;
        }
    }

    /// Blocks only for the response to the caller's own request, and not for long. `None` if the
    /// call continues in the background.
    pub(crate) fn block_briefly(&mut self) -> Option<Result<Outcome>> {
        let end = Moment::now() + BRIEF_BLOCK_LIMIT;
        let mut has_ended = || Moment::now() >= end;
        let interrupt: Option<Interrupt<'_>> = Some(&mut has_ended);
        let mut limit = Limit {
            interrupt,
            runs_handlers: false,
            late_at: Moment::NEVER,
            passes: 0,
            idle_checks: 0,
        };
        let outcome = self.run_errands(&mut limit).ok().flatten();
        self.end_errand();
        outcome.or_else(|| self.take(|slot| slot.wait(Some(end.since(Moment::now())))))
    }

    /// Returns the outcome if the call has ended.
    pub(crate) fn try_take(&mut self) -> Option<Result<Outcome>> {
        self.take(|slot| slot.wait(Some(Duration::ZERO)))
    }

    /// Runs `done` with the outcome: on the thread that ends the call, or at once if it has ended.
    pub(crate) fn on_end(mut self, done: impl FnOnce(Result<Outcome>) + Send + 'static) -> Self {
        self.slot.outcome.on_end(Box::new(done));
        self.spares_delivered = true;
        self
    }

    /// Makes a drop also release a lease that the callback has, unless its caller has accepted it.
    pub(crate) fn revoke_on_drop(&mut self) {
        self.spares_delivered = false;
    }

    /// Lets the call and its callback go on without this handle.
    pub(crate) fn detach(mut self) {
        self.is_over = true;
    }

    fn take(
        &mut self,
        how: impl FnOnce(&Slot<Result<Outcome>>) -> Option<Result<Outcome>>,
    ) -> Option<Result<Outcome>> {
        let outcome = how(&self.slot.outcome);
        self.is_over = outcome.is_some();
        outcome
    }

    /// Performs the call's own I/O until it has none left. Returns the outcome if it comes during a
    /// wait on a lane, and fails if the thread has to stop blocking.
    fn run_errands(&mut self, limit: &mut Limit<'_>) -> Result<Option<Result<Outcome>>> {
        while let Some(errand) = &mut self.errand {
            let session = self.session.get().ok_or_else(Error::closed)?;
            match errand {
                Errand::Store(execution) => {
                    let mut is_over = || limit.interrupt.as_mut().is_some_and(|is_over| is_over());
                    self.errand = execution.block(session, &mut is_over)?;
                }
                Errand::Lane(lane) => {
                    if let Some(waker) = lane.waker()
                        && let Poll::Ready(outcome) =
                            self.slot.outcome.poll(&mut Context::from_waker(&waker))
                    {
                        self.is_over = true;
                        return Ok(Some(outcome));
                    }
                    let progress = lane.perform(&session.dialer, || limit.next_check());
                    if lane.is_listening() {
                        // What has come may end the call, and this thread is already awake.
                        self.slot.outcome.clear_waker();
                    }
                    let is_quiet = lane.needs_check(&progress);
                    if let Some(Errand::Lane(lane)) = self.errand.take() {
                        self.errand = lane.report(session, progress).map(Errand::Lane);
                    }
                    if is_quiet && self.errand.is_some() {
                        self.check_during_loan(limit)?;
                    }
                }
            }
        }
        Ok(None)
    }

    /// Checks the limit. An interrupt may run a signal handler that closes the client, which has to
    /// withdraw this call's attempt on its lane. So the loan ends meanwhile.
    fn check_during_loan(&mut self, limit: &mut Limit<'_>) -> Result<()> {
        let awaits = matches!(&self.errand, Some(Errand::Lane(lane)) if lane.awaits_response());
        if !(awaits && limit.runs_handlers) {
            return limit.check(&self.session);
        }
        self.end_errand();
        limit.check(&self.session)?;
        let session = self.session.get().ok_or_else(Error::closed)?;
        let resume = |state: &mut State, _, now| state.client.resume_waiting(self.id, now);
        self.errand = session.update_for(Caller::Thread { stays: true }, resume).1;
        Ok(())
    }

    /// Leaves the rest of the call's I/O to the engine.
    fn end_errand(&mut self) {
        match (self.errand.take(), self.session.get()) {
            (Some(Errand::Lane(lane)), Some(session)) => lane.give_back(session),
            (Some(Errand::Store(execution)), Some(session)) => execution.spawn(session, false),
            _ => {}
        }
    }
}

impl Future for Call {
    type Output = Result<Outcome>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = self.slot.outcome.poll(cx);
        self.is_over = polled.is_ready();
        polled
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        // In a forked child, the mutexes may be locked for ever.
        let Some(session) = self.session.get() else { return };
        if !(self.is_over || self.spares_delivered && self.slot.outcome.give_up()) {
            session.update(Caller::Leaving(None), |state, route, now| {
                state.slots.remove(&self.id);
                state.client.cancel(self.id, route, now);
                state.client.revoke(LeaseId(self.slot.lease.load(Ordering::Relaxed)), route, now);
            });
            self.slot.outcome.give_up();
        }
        if self.errand.is_some() {
            self.end_errand();
        }
        if let Some(logs) = self.slot.logs.as_ref().filter(|logs| !logs.lock().is_empty()) {
            let records = std::mem::take(&mut *logs.lock());
            for record in records {
                log_panic(|| record.log());
            }
        }
    }
}

/// Ends a thread's block: at an interrupt, or if its call is late and the engine is stalled. So a
/// timeout holds even while a callback blocks the engine's thread.
struct Limit<'a> {
    interrupt: Option<Interrupt<'a>>,
    /// Whether the interrupt is the program's, and may use the client.
    runs_handlers: bool,
    /// When to check the engine next.
    late_at: Moment,
    /// The engine's last known count of passes, and the number of checks since it has changed.
    passes: u32,
    idle_checks: u32,
}

impl Limit<'_> {
    /// How long the thread may block before the next [`check`](Self::check).
    fn next_check(&self) -> Option<Duration> {
        if self.interrupt.is_some() {
            return Some(INTERRUPT_CHECK);
        }
        (self.late_at != Moment::NEVER).then(|| self.late_at.since(Moment::now()))
    }

    fn check(&mut self, session: &ProcessLocal<Arc<Session>>) -> Result<()> {
        if self.interrupt.as_mut().is_some_and(|interrupt| interrupt()) {
            return Err(interrupted());
        }
        let now = Moment::now();
        let Some(session) = session.get().filter(|_| now >= self.late_at) else { return Ok(()) };
        // Count checks, not time: a process that was stopped has stopped its engine, too.
        let passes = session.passes.load(Ordering::Relaxed);
        self.idle_checks = if passes == self.passes { self.idle_checks + 1 } else { 0 };
        self.passes = passes;
        self.late_at = now + INTERRUPT_CHECK;
        session.wake.notify_one();
        if self.idle_checks < STALLED_CHECKS {
            return Ok(());
        }
        Err(engine::engine_stalled_error().maybe_done())
    }
}
