//! Acquires a lock for a task, a thread or an event loop. The caller sends the first attempt
//! itself, on its own connection if it has one. If it has to wait, the engine takes over.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use super::lease::Lease;
use super::slot::Slot;
use super::transport::Transport;
use super::{
    CallProgress, CallerKind, CallerRequest, LockDescription, Outcome, OutcomeReceiver, Session,
    several,
};
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
pub(crate) use crate::decisions::attempt::WaitLimit;
pub(crate) use crate::decisions::machine::ONCE;
use crate::decisions::machine::{AcquireParams, AcquirePart, GrantChannel, Tokens};
use crate::decisions::waiter::timed_out;
use crate::native::{self as driver, ListenResult, LoopLane, Reply, WaitingThread};
use crate::process::engine;
use crate::process::event_loop::EventLoop;
use crate::process::fork::ProcessLocal;
use crate::process::interrupt::{INTERRUPT_CHECK, Interrupt, interrupted};
use crate::protocol::{ENGINE, RequestId};

/// How long a caller blocks for a response before the engine takes over. This exceeds a round trip
/// to the other side of the earth.
const BRIEF_BLOCK_LIMIT: Duration = Duration::from_millis(300);

/// Returns an interrupt check that turns true after [`BRIEF_BLOCK_LIMIT`].
pub(crate) fn brief_block_interrupt() -> impl FnMut() -> bool {
    let over = Moment::now() + BRIEF_BLOCK_LIMIT;
    move || Moment::now() >= over
}

/// A handle to an acquire in progress. Dropping it before the end cancels the acquire.
#[derive(Debug)]
pub(crate) struct Call {
    session: ProcessLocal<Arc<Session>>,
    id: u32,
    /// Receives the outcome if it is not available at once.
    slot: Arc<Slot>,
    wait_limit: WaitLimit,
    /// When a blocked thread stops waiting for a stalled engine.
    overdue_at: Moment,
    is_over: bool,
}

/// The connection on which a thread can wait for its grant.
type WaitConnection = Option<WaitingThread>;

/// The `AcquireTimeout` error for a single attempt that found the lock taken.
pub(crate) fn busy_error() -> Error {
    timed_out(Duration::ZERO)
}

/// Maps `AcquireTimeout` to `None` for a caller that does not wait.
pub(crate) fn none_if_busy(wait_limit: WaitLimit, outcome: Result<Lease>) -> Outcome {
    match outcome {
        Err(error) if !wait_limit.waits() && error.kind() == ErrorKind::AcquireTimeout => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// The parameters of an acquire that starts now.
pub(crate) fn params(wait_limit: WaitLimit, counted: AcquirePart) -> AcquireParams {
    AcquireParams { counted, ..AcquireParams::new(wait_limit, !wait_limit.waits(), Moment::now()) }
}

impl Call {
    /// Starts an acquire. `listener` chooses the connection that receives its grant message.
    fn begin(
        description: &LockDescription,
        mut params: AcquireParams,
        listener: impl FnOnce(&Transport) -> u32,
    ) -> Result<(Self, CallProgress)> {
        description.check()?;
        let session = description.shared.session()?;
        // Without the engine's timer, nothing would retry or end this call.
        engine::handle()?;
        let (name, slot) = (&description.lock.name, Arc::new(Slot::default()));
        let AcquireParams { wait_limit, since, .. } = params;
        let options = &description.lock.options;
        // The single attempts before and after the wait have their own timeouts.
        let limit = if options.tries_first() { Moment::NEVER } else { wait_limit.until(since) };
        let is_listening = |name| session.transport.status(name).is_listening;
        let is_subscribed = is_listening(name);
        if wait_limit.waits() || options.replaces.is_some() {
            params.grant_channel = GrantChannel {
                is_subscribed,
                listener: listener(&session.transport),
                ..params.grant_channel
            };
        }
        params.grant_channel.reports_losses =
            is_subscribed && description.lock.names().skip(1).all(is_listening);
        let tokens = Tokens::draw();
        let mut state = session.state();
        state.machine.set_tokens(tokens);
        let id = state.begin_call(OutcomeReceiver::Slot(slot.clone()));
        state.machine.acquire(id, &description.lock, params, Moment::now());
        let progress = session.process_output(state, CallerKind::Call(id));
        let (is_over, session) = (progress.has_ended, ProcessLocal::new(session));
        let overdue_at = limit + engine::OVERDUE;
        Ok((Self { session, id, slot, wait_limit, overdue_at, is_over }, progress))
    }

    /// Resumes the acquire of a lease that was not accepted. The engine sends its requests.
    fn resume(lease: &Lease) -> Result<Self> {
        let (session, old) = lease.take_back()?;
        let is_subscribed = session.transport.status(lease.name()).is_listening;
        let grant_channel = GrantChannel {
            is_subscribed,
            reports_losses: is_subscribed,
            ..GrantChannel::default()
        };
        let (slot, mut state) = (Arc::new(Slot::default()), session.state());
        let id = state.begin_call(OutcomeReceiver::Slot(slot.clone()));
        state.machine.resume(old, id, grant_channel, Moment::now());
        session.process_output(state, CallerKind::Engine);
        // The machine knows the time limit.
        let (session, overdue_at) = (ProcessLocal::new(session), Moment::NEVER);
        Ok(Self { session, id, slot, wait_limit: WaitLimit::Forever, overdue_at, is_over: false })
    }

    /// Handles the response to the attempt that the caller sent on its own connection.
    fn handle_attempt_response(
        &mut self,
        caller_request: CallerRequest,
        outcome: driver::Outcome,
    ) -> CallProgress {
        let progress = caller_request.handle_attempt_response(
            self.id,
            outcome.response,
            outcome.listener,
            CallerKind::Call(self.id),
        );
        self.is_over = progress.has_ended;
        progress
    }

    /// Sends the call's attempts on the calling thread. `stays` is true if the thread will also
    /// wait for the grant. Returns the outcome, or `Err` with the connection to wait on.
    pub(crate) fn attempt_on_thread(
        &mut self,
        mut progress: CallProgress,
        stays: bool,
        interrupt: &mut Option<Interrupt<'_>>,
    ) -> std::result::Result<Outcome, WaitConnection> {
        let mut waits_on = None;
        while let Some(caller_request) = progress.caller_request.take() {
            let mut attempted = caller_request.call(stays, reborrow(interrupt));
            waits_on = attempted.waits_on.take();
            progress = self.handle_attempt_response(caller_request, attempted);
        }
        progress.outcome.ok_or(waits_on)
    }

    /// Runs `done` with the outcome, on the thread that ends the wait, or at once if it has ended.
    pub(crate) fn on_end(&self, done: impl FnOnce(Outcome) + Send + 'static) {
        let wait_limit = self.wait_limit;
        self.slot.on_end(Box::new(move |outcome| done(none_if_busy(wait_limit, outcome))));
    }

    /// Waits for the outcome. Dropping this future cancels the acquire.
    async fn wait(mut self) -> Outcome {
        let outcome = poll_fn(|cx| self.slot.poll(cx)).await;
        self.is_over = true;
        none_if_busy(self.wait_limit, outcome)
    }

    /// As [`wait`](Self::wait), but blocks the calling thread, which listens on its own connection
    /// if it has one.
    fn block(mut self, listener: WaitConnection, interrupt: Option<Interrupt<'_>>) -> Outcome {
        let last = self.overdue_at;
        let left = last.since(Moment::now());
        let check_interval = if interrupt.is_some() { INTERRUPT_CHECK } else { left };
        let endless = interrupt.is_none() && last == Moment::NEVER;
        let (mut interrupt, mut overdue) = (interrupt, false);
        let mut is_over = || {
            overdue = Moment::now() >= last;
            overdue || interrupt.as_mut().is_some_and(|interrupt| interrupt())
        };
        let mut is_over: Option<Interrupt<'_>> = if endless { None } else { Some(&mut is_over) };
        let received = listener
            .and_then(|mut listener| self.listen(&mut listener, check_interval, &mut is_over));
        let outcome = received.unwrap_or_else(|| self.slot.block(check_interval, is_over));
        if overdue {
            return Err(engine::engine_stalled_error());
        }
        self.is_over = outcome.is_ok();
        none_if_busy(self.wait_limit, outcome)
    }

    /// Listens on the caller's connection until the wait ends; `None` if the connection is lost
    /// first.
    fn listen(
        &self,
        listener: &mut WaitingThread,
        check_interval: Duration,
        interrupt: &mut Option<Interrupt<'_>>,
    ) -> Option<Result<Lease>> {
        let waker = listener.waker();
        let within = interrupt.as_ref().map(|_| check_interval);
        loop {
            if let Poll::Ready(outcome) = self.slot.poll(&mut Context::from_waker(&waker)) {
                return Some(outcome);
            }
            match listener.listen(within) {
                Ok(ListenResult::Signal(signal)) => {
                    // The signal may fill the slot, and this thread is already awake.
                    self.slot.clear_waker();
                    self.session.get()?.handle_signal(signal);
                }
                Ok(ListenResult::WakeUp) => {}
                Ok(ListenResult::Nothing) => {
                    if interrupt.as_mut().is_some_and(|interrupt| interrupt()) {
                        return Some(Err(interrupted()));
                    }
                }
                Err(error) => {
                    tracing::debug!("the engine continues a wait: {error}");
                    return None;
                }
            }
        }
    }

    /// Cancels the acquire unless it has ended. Returns true if the caller's own attempt is still
    /// in flight, and must be cancelled on its connection.
    fn give_up(&mut self) -> bool {
        // In a forked child, the state's mutex may be locked for ever.
        let Some(session) = self.session.get() else { return false };
        if std::mem::replace(&mut self.is_over, true) || self.slot.give_up() {
            return false;
        }
        let mut state = session.state();
        let receiver = state.remove_receiver(self.id);
        state.machine.give_up(self.id, Moment::now());
        let cancelled_own_attempt =
            session.process_output(state, CallerKind::Detached(None)).cancelled_own_attempt;
        drop(receiver);
        cancelled_own_attempt
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.give_up();
    }
}

/// Acquires a lock in an async task. Returns `None` if a single attempt finds the lock taken.
pub(crate) async fn acquire(description: Arc<LockDescription>, wait_limit: WaitLimit) -> Outcome {
    let outcome = if description.others.is_empty() {
        acquire_one(&description, params(wait_limit, AcquirePart::Whole)).await
    } else {
        Box::pin(several::acquire(&description, wait_limit, Moment::now())).await
    };
    outcome.map_err(|error| error.at(&description.lock.name))
}

/// As [`acquire`], for this lock alone.
pub(crate) async fn acquire_one(description: &LockDescription, params: AcquireParams) -> Outcome {
    if let Some(lease) = description.take_lingering() {
        return Ok(Some(lease));
    }
    acquire_with_listener(description, params, |transport| {
        transport.listener_here(&description.lock.name)
    })
    .await
}

/// Acquires one lock; `listener` chooses the connection that is notified of its grant.
pub(super) async fn acquire_with_listener(
    description: &LockDescription,
    params: AcquireParams,
    listener: impl FnOnce(&Transport) -> u32,
) -> Outcome {
    let (mut call, mut progress) = Call::begin(description, params, listener)?;
    while let Some(caller_request) = progress.caller_request.take() {
        let Some(session) = caller_request.pending_request.session().cloned() else {
            return Err(Error::closed());
        };
        let reply =
            session.transport.request(caller_request.request(), caller_request.deadline).await;
        let listener = if reply.is_redirected { ENGINE } else { caller_request.claim.listener };
        progress = call.handle_attempt_response(
            caller_request,
            driver::Outcome { listener, ..reply.response.into() },
        );
    }
    match progress.outcome {
        Some(outcome) => outcome,
        None => call.wait().await,
    }
}

/// Resumes the acquire of a lease that was not accepted, and releases what is left of the lease.
/// Dropping the future cancels the acquire. A taken lock ends it with `AcquireTimeout`.
pub(crate) fn resume(lease: &Lease) -> Result<impl Future<Output = Result<Lease>> + use<>> {
    let resumed: Boxed<'static, Outcome> = match lease.group.clone() {
        None => Box::pin(Call::resume(lease)?.wait()),
        Some(group) => {
            lease.release_unawaited(None);
            while lease.take_other().is_some() {}
            Box::pin(group.resume())
        }
    };
    let name = lease.name().to_owned();
    Ok(async move {
        resumed.await.and_then(|lease| lease.ok_or_else(busy_error)).map_err(|e| e.at(&name))
    })
}

/// Acquires on the calling thread.
pub(crate) fn acquire_blocking(
    description: &Arc<LockDescription>,
    wait_limit: WaitLimit,
    mut interrupt: Option<Interrupt<'_>>,
) -> Outcome {
    if description.others.is_empty()
        && let Some(lease) = description.take_lingering()
    {
        return Ok(Some(lease));
    }
    let mut outcome = block_until_granted(description, wait_limit, reborrow(&mut interrupt))?;
    // The process may have been stopped since the grant.
    while let Some(lease) = outcome.take_if(|lease| !lease.accept()) {
        let resumed = resume(&lease)?;
        drop(lease);
        outcome =
            none_if_busy(wait_limit, engine::block_on_with(resumed, reborrow(&mut interrupt)))?;
    }
    Ok(outcome)
}

fn reborrow<'a>(interrupt: &'a mut Option<Interrupt<'_>>) -> Option<Interrupt<'a>> {
    interrupt.as_mut().map(|interrupt| &mut **interrupt as Interrupt<'_>)
}

fn block_until_granted(
    description: &Arc<LockDescription>,
    wait_limit: WaitLimit,
    mut interrupt: Option<Interrupt<'_>>,
) -> Outcome {
    if !description.others.is_empty() {
        return engine::block_on_with(acquire(description.clone(), wait_limit), interrupt);
    }
    let outcome = Call::begin(description, params(wait_limit, AcquirePart::Whole), |_| 0).and_then(
        |(mut call, progress)| match call.attempt_on_thread(progress, true, &mut interrupt) {
            Ok(outcome) => outcome,
            Err(waits_on) => call.block(waits_on, interrupt),
        },
    );
    outcome.map_err(|error| match description.sole_name() {
        // An interrupt does not know for which of several locks the caller waited.
        None if error.kind() == ErrorKind::Cancelled => interrupted(),
        _ => error.at(&description.lock.name),
    })
}

/// An acquire for a caller on an event loop. Dropping it cancels the acquire.
pub(crate) struct LoopAcquire {
    call: Call,
    /// The lane and the request id of the caller's own attempt.
    attempt: Option<(Arc<LoopLane>, RequestId)>,
}

impl std::fmt::Debug for LoopAcquire {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.call.fmt(f)
    }
}

impl Drop for LoopAcquire {
    fn drop(&mut self) {
        if self.call.give_up()
            && let Some((lane, request)) = &self.attempt
        {
            lane.cancel(*request);
        }
    }
}

impl From<Call> for LoopAcquire {
    fn from(call: Call) -> Self {
        Self { call, attempt: None }
    }
}

/// Starts an acquire for a thread that may block briefly, and sends the first attempt on that
/// thread. Returns the outcome, or the [`Call`] if it has to wait.
pub(crate) fn begin_on_thread(
    description: &LockDescription,
    wait_limit: WaitLimit,
    interrupt: Interrupt<'_>,
) -> Result<std::result::Result<Outcome, Call>> {
    let (mut call, progress) =
        Call::begin(description, params(wait_limit, AcquirePart::First), |_| 0)?;
    Ok(call.attempt_on_thread(progress, false, &mut Some(interrupt)).map_err(|_| call))
}

/// Acquires for a caller on an event loop. The first attempt uses the loop's connection if one is
/// open, and the engine does the rest. `done` gets the outcome at once, in a turn of the loop, or
/// on the engine's thread.
pub(crate) fn acquire_on_loop(
    event_loop: &EventLoop,
    description: &LockDescription,
    params: AcquireParams,
    done: impl FnOnce(Outcome) + Send + 'static,
) -> Result<LoopAcquire> {
    let session = description.shared.session()?;
    let lane = session.transport.lane_of(event_loop, &description.lock.name);
    let listener = lane.as_ref().map_or(ENGINE, |lane| lane.listener());
    let (call, progress) = Call::begin(description, params, |_| listener)?;
    if let Some(outcome) = progress.outcome {
        done(outcome);
        return Ok(call.into());
    }
    call.on_end(done);
    let attempt = match (progress.caller_request, lane) {
        (Some(caller_request), Some(lane)) => {
            let (id, request, deadline) =
                (call.id, caller_request.request(), caller_request.deadline);
            let on_reply = move |reply: Reply| {
                let listener = if reply.is_redirected { ENGINE } else { listener };
                let progress = caller_request.handle_attempt_response(
                    id,
                    reply.response,
                    listener,
                    CallerKind::CallWithCallback(id),
                );
                if let Some(retry) = progress.caller_request {
                    retry.attempt_by_engine();
                }
            };
            let request = lane.submit(request, deadline, Box::new(on_reply));
            Some((lane, request))
        }
        (Some(caller_request), None) => {
            caller_request.attempt_by_engine();
            None
        }
        (None, _) => None,
    };
    Ok(LoopAcquire { call, attempt })
}

impl LockDescription {
    /// Takes the lock without a request, if it lingers in this client and no caller is using it.
    pub(crate) fn take_lingering(&self) -> Option<Lease> {
        self.lock.options.linger?;
        self.check().ok()?;
        let session = self.shared.session().ok()?;
        let mut state = session.state();
        let lease = state.machine.take_lingering(&self.lock, Moment::now());
        let lease = lease.and_then(|lease| {
            let grant = state.machine.grant(lease)?;
            Lease::new(&session, &state.machine, lease, grant).ok()
        });
        session.process_output_if_needed(state);
        lease
    }
}
