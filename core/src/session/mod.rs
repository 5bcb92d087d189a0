//! A native client's state in one process: the [`Machine`], and the code that executes its actions.
//!
//! Every operation locks the [`State`], calls the machine, and passes the guard to
//! [`Session::process_output`], which processes the machine's output. Callbacks and logging run
//! after the mutex is released. A caller sends its first attempt and its release on its own
//! connection ([`CallerRequest`]), because a hop to the engine's thread would cost more than
//! everything else together. The engine sends all other requests.

pub(crate) mod by_token;
pub(crate) mod calls;
mod description;
#[cfg(test)]
pub(crate) mod fake;
pub(crate) mod lease;
mod pending_request;
pub(crate) mod several;
mod shared;
mod slot;
mod target;
mod timer;
mod transport;
pub(crate) mod watch;

use std::sync::{Arc, Weak};
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::sync::{Notify, oneshot};

use self::calls::busy_error;
pub(crate) use self::description::LockDescription;
use self::lease::Lease;
use self::pending_request::{CallerRequest, PendingRequest};
pub(crate) use self::shared::Shared;
use self::slot::Slot;
use self::transport::{RequestHandle, Transport};
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::base::log_record::LogRecord;
use crate::base::measurement::Measurement;
use crate::base::sync::{Mutex, MutexGuard};
use crate::decisions::machine::numbered::Numbered;
use crate::decisions::machine::{Action, Caller, Event, Machine, ReplyTo, Request, Tokens};
use crate::native::{Done, Sink};
use crate::process::event_loop::EventLoop;
use crate::process::exit::ProcessClient;
use crate::process::in_flight::{Count, HasInFlightCount};
use crate::process::{engine, exit, fork, measuring};
use crate::protocol::{Claim, Inspection, Scope, ServerStatus, Signal};

/// A client's state in one process. A forked child creates a new one.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) transport: Transport,
    pub(crate) response_timeout: Duration,
    state: Mutex<State>,
    /// Wakes the timer task when a deadline moves earlier.
    timer: Arc<Notify>,
    /// The withdrawals of cancelled attempts that have no response yet.
    withdrawing: Count,
}

/// The part of a session that its mutex protects.
pub(crate) struct State {
    pub(crate) machine: Machine,
    last_call: u32,
    receivers: Numbered<u32, OutcomeReceiver>,
    /// The callbacks to run when a lease ends, by lease id.
    end_callbacks: FxHashMap<u32, Vec<(u64, EndCallback)>>,
    last_callback_id: u64,
    /// The cancellation handles of the attempts that the engine has in flight, by request id.
    attempts: FxHashMap<u64, RequestHandle>,
    /// The attempts in flight that the machine has cancelled.
    cancelled_attempts: Vec<u64>,
    requests_in_flight: usize,
    /// When the timer next wakes by itself; `None` until its task is started.
    timer_at: Option<Moment>,
    /// A reference to the session itself, which keeps it alive while background work remains.
    self_reference: Option<Arc<Session>>,
    /// The work to run after the mutex is released.
    deferred: Vec<Deferred>,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State").finish_non_exhaustive()
    }
}

/// Called when a lease ends, with the loss reason, or with `None` if it was not lost.
pub(crate) type EndCallback = Box<dyn FnOnce(Option<LossReason>) + Send>;

/// Called at the end of a call by token, with how long the lock is held.
pub(crate) type TokenCallback = Box<dyn FnOnce(Result<Option<Duration>>) + Send>;

/// Called at the end of a watch, with the state of its lock.
pub(crate) type WatchCallback = Box<dyn FnOnce(Result<Inspection>) + Send>;

/// The result of a call. It has no lease if the lock is taken, or if the call was not an acquire.
pub(crate) type Outcome = Result<Option<Lease>>;

/// The receiver of a call's outcome.
pub(crate) enum OutcomeReceiver {
    Slot(Arc<Slot>),
    Call(Box<dyn FnOnce(Result<()>) + Send>),
    Token(TokenCallback),
    Watch(WatchCallback),
}

/// Work that is deferred until the state's mutex is released.
enum Deferred {
    /// Sends a request through the engine.
    Request(PendingRequest, Request, Moment),
    /// Cancels an attempt that the engine sent.
    Cancel(RequestHandle, Arc<Claim>),
    /// Sends a release that no caller waits for.
    Release(CallerRequest),
    Deliver(OutcomeReceiver, Outcome),
    DeliverTokenResult(TokenCallback, Option<Duration>),
    DeliverChange(WatchCallback, Box<Inspection>),
    /// Drops an outcome that has no receiver, which releases its lease.
    DropOutcome(Outcome),
    WakeToSpin(Arc<Slot>),
    NotifyEnded(Vec<(u64, EndCallback)>, Option<LossReason>),
    Log(LogRecord),
    Report(Vec<Measurement>),
    WakeTimer,
    StartTimer,
    /// Closes the connections. The backend may finish its own work until this moment.
    Shutdown(Moment),
    /// Background work has ended, so the session drops its reference to itself.
    DropSelfReference(Arc<Session>),
}

/// The kind of caller, which decides what requests and outcomes go back to it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CallerKind<'a> {
    /// There is no caller, so the engine sends every request.
    Engine,
    /// A call that sends its own request, and gets its outcome as a return value.
    Call(u32),
    /// A call that sends its own request, and gets its outcome through its slot or callback.
    CallWithCallback(u32),
    /// A caller that waits for nothing. A release is sent on the connection that its thread or
    /// event loop uses next.
    Detached(Option<&'a EventLoop>),
}

impl CallerKind<'_> {
    fn is_call(self, call: u32) -> bool {
        matches!(self, Self::Call(id) | Self::CallWithCallback(id) if id == call)
    }
}

/// What [`Session::process_output`] returns to a caller: its outcome, or a request that it must
/// send.
#[derive(Debug, Default)]
pub(crate) struct CallProgress {
    pub(crate) outcome: Option<Outcome>,
    pub(crate) caller_request: Option<CallerRequest>,
    /// Whether the call has ended.
    pub(crate) has_ended: bool,
    /// Whether the machine cancelled an attempt that is in flight on a caller's own connection.
    pub(crate) cancelled_own_attempt: bool,
}

impl Sink for Weak<Session> {
    fn signal(&self, signal: Signal) {
        if let Some(session) = self.upgrade() {
            session.handle_signal(signal);
        }
    }

    fn on_withdrawal(&self, claim: Arc<Claim>) -> Done {
        self.upgrade()
            .map_or_else(|| Box::new(drop) as Done, |session| session.on_withdrawal(claim))
    }
}

impl HasInFlightCount for Session {
    fn count(&self) -> &Count {
        &self.withdrawing
    }
}

impl State {
    fn new(machine: Machine) -> Self {
        Self {
            machine,
            last_call: 0,
            receivers: Numbered::default(),
            end_callbacks: FxHashMap::default(),
            last_callback_id: 0,
            attempts: FxHashMap::default(),
            cancelled_attempts: Vec::new(),
            requests_in_flight: 0,
            timer_at: None,
            self_reference: None,
            deferred: Vec::new(),
        }
    }

    /// Returns a call id that has no receiver registered.
    pub(crate) fn next_call(&mut self) -> u32 {
        loop {
            self.last_call = self.last_call.wrapping_add(1);
            if !self.receivers.contains_key(&self.last_call) {
                return self.last_call;
            }
        }
    }

    /// Returns a new call id, and registers the receiver of its outcome.
    pub(crate) fn begin_call(&mut self, receiver: OutcomeReceiver) -> u32 {
        let call = self.next_call();
        self.receivers.insert(call, receiver);
        call
    }

    /// Registers the receiver of a call's outcome.
    pub(crate) fn add_receiver(&mut self, call: u32, receiver: OutcomeReceiver) {
        self.receivers.insert(call, receiver);
    }

    /// Removes and returns the receiver of a call's outcome.
    fn remove_receiver(&mut self, call: u32) -> Option<OutcomeReceiver> {
        self.receivers.remove(&call)
    }

    /// Registers a callback for the end of a lease. Returns an id for removing the callback.
    pub(crate) fn add_end_callback(&mut self, lease: u32, callback: EndCallback) -> u64 {
        self.last_callback_id += 1;
        self.end_callbacks.entry(lease).or_default().push((self.last_callback_id, callback));
        self.last_callback_id
    }

    /// Removes and returns a callback for the end of a lease.
    pub(crate) fn remove_end_callback(
        &mut self,
        lease: u32,
        callback_id: u64,
    ) -> Option<EndCallback> {
        let end_callbacks = self.end_callbacks.get_mut(&lease)?;
        let at = end_callbacks.iter().position(|(known, _)| *known == callback_id)?;
        let (_, callback) = end_callbacks.swap_remove(at);
        if end_callbacks.is_empty() {
            self.end_callbacks.remove(&lease);
        }
        Some(callback)
    }

    /// Queues the callbacks of a lease that has ended.
    pub(crate) fn notify_ended(&mut self, lease: u32, reason: Option<LossReason>) {
        if !self.end_callbacks.is_empty()
            && let Some(end_callbacks) = self.end_callbacks.remove(&lease)
        {
            self.deferred.push(Deferred::NotifyEnded(end_callbacks, reason));
        }
    }

    fn end_call(
        &mut self,
        call: u32,
        outcome: Outcome,
        caller_kind: CallerKind<'_>,
        progress: &mut CallProgress,
    ) {
        progress.has_ended |= caller_kind.is_call(call);
        let receiver = self.receivers.remove(&call);
        if matches!(caller_kind, CallerKind::Call(id) if id == call) {
            progress.outcome = Some(outcome);
            return;
        }
        self.deferred.push(match receiver {
            Some(receiver) => Deferred::Deliver(receiver, outcome),
            None => Deferred::DropOutcome(outcome),
        });
    }
}

impl Session {
    /// Creates a session. `transport` builds its transport from the sink that receives signals.
    fn with_transport(
        response_timeout: Duration,
        transport: impl FnOnce(Arc<dyn Sink>) -> Transport,
    ) -> Arc<Self> {
        fork::watch();
        let session = Arc::new_cyclic(|session: &Weak<Self>| {
            let transport = transport(Arc::new(session.clone()));
            let (backend, now) = (transport.capabilities(), Moment::now());
            let mut machine = Machine::new(
                response_timeout,
                backend.lingers,
                backend.expiries,
                Tokens::draw(),
                now,
            );
            machine.set_backend(backend.name);
            let (state, withdrawing) = (Mutex::new(State::new(machine)), Count::default());
            Self { transport, response_timeout, state, timer: Arc::default(), withdrawing }
        });
        exit::close_at_exit(&session);
        session
    }

    /// Locks the state. After changing the machine, pass the guard to
    /// [`process_output`](Self::process_output).
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.machine.set_measuring(measuring::is_on());
        state
    }

    /// The server status by lock name, as the machine needs it.
    fn servers(&self) -> impl Fn(&str) -> ServerStatus {
        |lock| self.transport.status(lock)
    }

    pub(crate) fn handle_signal(self: &Arc<Self>, signal: Signal) {
        let mut state = self.state();
        state.machine.handle_signal(signal, &self.servers(), Moment::now());
        self.process_output(state, CallerKind::Engine);
    }

    /// Processes the machine's actions, events and log records, and updates the timer. Then it
    /// releases the mutex, and runs the deferred work, such as callbacks.
    pub(crate) fn process_output(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        caller_kind: CallerKind<'_>,
    ) -> CallProgress {
        let mut progress = CallProgress::default();
        loop {
            let has_requests_in_flight = state.requests_in_flight > 0;
            state.machine.run_due(has_requests_in_flight);
            let Some(action) = state.machine.poll_action() else { break };
            self.handle_action(action, &mut state, caller_kind, &mut progress);
            while let Some(action) = state.machine.poll_action() {
                self.handle_action(action, &mut state, caller_kind, &mut progress);
            }
            if !state.machine.is_closing() {
                break;
            }
        }
        while let Some(event) = state.machine.poll_event() {
            self.handle_event(event, &mut state, caller_kind, &mut progress);
        }
        while let Some(log_record) = state.machine.poll_log_record() {
            state.deferred.push(Deferred::Log(log_record));
        }
        if state.machine.has_measurements() {
            // Report first, so that a caller that has its outcome also sees the measurements.
            let measurements = state.machine.take_measurements();
            state.deferred.insert(0, Deferred::Report(measurements));
        }
        let next = state.machine.poll_timeout();
        if next < state.timer_at.unwrap_or(Moment::NEVER) {
            let start = state.timer_at.replace(next).is_none();
            state.deferred.push(if start { Deferred::StartTimer } else { Deferred::WakeTimer });
        }
        if state.machine.is_busy() != state.self_reference.is_some() {
            let before = match state.self_reference {
                None => state.self_reference.replace(self.clone()),
                Some(_) => state.self_reference.take(),
            };
            state.deferred.extend(before.map(Deferred::DropSelfReference));
        }
        if !state.deferred.is_empty() {
            let deferred = std::mem::take(&mut state.deferred);
            drop(state);
            for work in deferred {
                self.run_deferred(work, caller_kind);
            }
        }
        progress
    }

    /// As [`process_output`](Self::process_output), with a cheap check first. This is for steps
    /// that usually produce no output, such as taking a lingering lock.
    pub(crate) fn process_output_if_needed(self: &Arc<Self>, state: MutexGuard<'_, State>) {
        let is_idle = state.timer_at.is_some_and(|timer| state.machine.is_idle_until(timer));
        if !is_idle
            || !state.deferred.is_empty()
            || state.machine.is_busy() != state.self_reference.is_some()
        {
            self.process_output(state, CallerKind::Engine);
        }
    }

    /// Routes one action of the machine to the caller or to the engine.
    fn handle_action(
        self: &Arc<Self>,
        action: Action,
        state: &mut State,
        caller_kind: CallerKind<'_>,
        progress: &mut CallProgress,
    ) {
        let (request_id, reply_to, request, deadline) = match action {
            Action::Request { request_id, reply_to, request, deadline } => {
                (request_id, reply_to, request, deadline)
            }
            Action::Cancel { request_id, reply_to } => {
                state.cancelled_attempts.push(request_id);
                match (state.attempts.remove(&request_id), reply_to) {
                    (Some(handle), ReplyTo::Cancel { claim }) => {
                        state.deferred.push(Deferred::Cancel(handle, claim));
                    }
                    _ => progress.cancelled_own_attempt = true,
                }
                return;
            }
            Action::Shutdown { until } => return state.deferred.push(Deferred::Shutdown(until)),
        };
        state.requests_in_flight += 1;
        let is_sent_by_caller = match &reply_to {
            // The caller already has a request to send, so the engine sends this one. Replacing the
            // caller's request would drop it, and its `Drop` locks the state again.
            _ if progress.caller_request.is_some() => false,
            ReplyTo::Attempt { caller: Caller::Call(call), .. } => caller_kind.is_call(*call),
            ReplyTo::Release { .. } => {
                matches!(caller_kind, CallerKind::Call(_) | CallerKind::CallWithCallback(_))
            }
            ReplyTo::Token { call } => {
                caller_kind.is_call(*call) && matches!(request, Request::Release { .. })
            }
            _ => false,
        };
        let timed = state.machine.request_begun(&reply_to, &request);
        let mut pending_request = PendingRequest::new(self, request_id, reply_to, timed);
        if let (true, CallerKind::Call(call) | CallerKind::CallWithCallback(call)) =
            (is_sent_by_caller, caller_kind)
        {
            pending_request.sending_call = Some(call);
        }
        match request {
            Request::Attempt { claim, queue } if is_sent_by_caller => {
                progress.caller_request =
                    Some(CallerRequest { pending_request, claim, queue: Some(queue), deadline });
            }
            Request::Release { claim } if is_sent_by_caller => {
                progress.caller_request =
                    Some(CallerRequest { pending_request, claim, queue: None, deadline });
            }
            Request::Release { claim } if !matches!(caller_kind, CallerKind::Engine) => {
                state.deferred.push(Deferred::Release(CallerRequest {
                    pending_request,
                    claim,
                    queue: None,
                    deadline,
                }));
            }
            request => state.deferred.push(Deferred::Request(pending_request, request, deadline)),
        }
    }

    /// Routes one event of the machine to its receiver.
    fn handle_event(
        self: &Arc<Self>,
        event: Event,
        state: &mut State,
        caller_kind: CallerKind<'_>,
        progress: &mut CallProgress,
    ) {
        let (call, outcome) = match event {
            Event::Acquired { call, lease, grant } => {
                (call, Lease::new(self, &state.machine, lease, grant).map(Some))
            }
            Event::Done { call } | Event::Busy { call } => (call, Ok(None)),
            Event::Failed { call, error } => (call, Err(error)),
            Event::Held { call, valid } => {
                if let Some(OutcomeReceiver::Token(done)) = state.remove_receiver(call) {
                    state.deferred.push(Deferred::DeliverTokenResult(done, valid));
                }
                return;
            }
            Event::Changed { call, inspection } => {
                if let Some(OutcomeReceiver::Watch(done)) = state.remove_receiver(call) {
                    state.deferred.push(Deferred::DeliverChange(done, inspection));
                }
                return;
            }
            Event::Lost { lease, reason } => return state.notify_ended(lease, Some(reason)),
            Event::Soon { call } => {
                if let Some(OutcomeReceiver::Slot(slot)) = state.receivers.get(&call) {
                    let slot = slot.clone();
                    state.deferred.push(Deferred::WakeToSpin(slot));
                }
                return;
            }
        };
        state.end_call(call, outcome, caller_kind, progress);
    }

    fn run_deferred(self: &Arc<Self>, work: Deferred, caller_kind: CallerKind<'_>) {
        match work {
            Deferred::Request(pending_request, request, deadline) => {
                pending_request.send_by_engine(request, deadline);
            }
            Deferred::Cancel(handle, claim) => self.transport.cancel(handle, claim),
            Deferred::Release(caller_request) => {
                let event_loop = if let CallerKind::Detached(event_loop) = caller_kind {
                    event_loop
                } else {
                    None
                };
                caller_request.send(event_loop);
            }
            Deferred::Deliver(OutcomeReceiver::Slot(slot), outcome) => {
                slot.fill(outcome.and_then(|lease| lease.ok_or_else(busy_error)));
            }
            Deferred::Deliver(OutcomeReceiver::Call(call), outcome) => call(outcome.map(drop)),
            Deferred::Deliver(OutcomeReceiver::Token(done), outcome) => done(outcome.map(|_| None)),
            Deferred::DeliverTokenResult(done, valid) => done(Ok(valid)),
            Deferred::Deliver(OutcomeReceiver::Watch(done), outcome) => {
                done(Err(outcome.err().unwrap_or_else(Error::closed)));
            }
            Deferred::DeliverChange(done, inspection) => done(Ok(*inspection)),
            Deferred::DropOutcome(outcome) => drop(outcome),
            Deferred::WakeToSpin(slot) => slot.wake_to_spin(),
            Deferred::NotifyEnded(end_callbacks, reason) => {
                for (_, callback) in end_callbacks {
                    callback(reason);
                }
            }
            Deferred::Log(log_record) => log_record.log(),
            Deferred::Report(measurements) => measuring::report(measurements),
            Deferred::WakeTimer => self.timer.notify_one(),
            Deferred::StartTimer => timer::start(self),
            Deferred::Shutdown(until) => {
                let session = self.clone();
                engine::spawn(async move { session.shut_down(until).await });
            }
            Deferred::DropSelfReference(session) => drop(session),
        }
    }

    /// Starts a call on the machine, and returns a future for its outcome.
    pub(crate) fn begin(
        self: &Arc<Self>,
        begin: &dyn Fn(&mut Machine, u32, Moment),
    ) -> impl Future<Output = Result<()>> + Send + 'static + use<> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state();
        // The caller may have dropped the receiver.
        let call =
            state.begin_call(OutcomeReceiver::Call(Box::new(|outcome| drop(sender.send(outcome)))));
        begin(&mut state.machine, call, Moment::now());
        self.process_output(state, CallerKind::Engine);
        async move { receiver.await.unwrap_or_else(|_| Err(Error::closed())) }
    }

    /// Rejects new calls, ends every wait, and lets leases continue for `grace`. Then it releases
    /// the remaining leases and closes the connections, within 1 s. With several calls, the
    /// earliest end applies.
    async fn close_within(self: Arc<Self>, grace: Duration) {
        let closed = self.begin(&|machine, call, now| machine.close(call, grace, now));
        let Some(driver) = self.transport.driver() else { return drop(closed.await) };
        tokio::select! {
            _ = closed => {}
            // The caller may block its event loop while it waits, so drive that loop's connections
            // here.
            () = driver.poll_caller_lanes() => {}
        }
    }

    async fn shut_down(self: Arc<Self>, until: Moment) {
        self.transport.close(until).await;
        let mut state = self.state();
        state.machine.handle_shutdown();
        self.process_output(state, CallerKind::Engine);
    }
}

impl ProcessClient for Session {
    fn close(self: Arc<Self>) -> Boxed<'static, ()> {
        Box::pin(self.close_within(Duration::ZERO))
    }

    fn release_all_without_waiting(self: Arc<Self>) {
        let mut state = self.state();
        let call = state.next_call();
        state.machine.close(call, Duration::ZERO, Moment::now());
        self.process_output(state, CallerKind::Detached(None));
        if let Some(driver) = self.transport.driver() {
            driver.flush();
        }
    }

    fn confirm_leases_after_suspend(self: Arc<Self>) {
        self.handle_signal(Signal::Suspect(Scope::All));
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // Wake the timer task, so that it exits.
        self.timer.notify_one();
    }
}

#[cfg(all(test, unix))]
mod sessions_tests;
#[cfg(test)]
mod tests;
