//! A client in one process: the mutex around it, and the routing of its outputs.
//!
//! Every operation locks the [`State`], calls the client, and turns its outputs into
//! [deferred work](Deferred). So no socket is used, and no callback or logger runs, under the mutex.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::task::{Wake, Waker};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::call::{Call, CallSlot, Outcome};
use super::connection::Dialer;
use super::deferred::{Deferred, Errand, Work};
use super::lanes::Sockets;
use super::lease::{EndCallbacks, LeaseHandle};
use super::lease_set::LossCallbacks;
use super::store::Execution;
use super::task::{self, Connections};
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::{ErrorKind, Result};
use crate::base::ids::{CallId, Id};
use crate::base::label::default_label;
use crate::base::log;
use crate::base::numbered::Numbered;
use crate::base::sync::{Mutex, MutexGuard};
use crate::client::{self, Client, Command, LaneUser, Output, Route, Sender, Settings, Tokens};
use crate::embedded::Store;
use crate::process::event_loop::EventLoop;
use crate::process::exit::{HeldLeases, ProcessClient};
use crate::process::platform::NATIVE;
use crate::process::{engine, exit, fork, measuring, runtimes};
use crate::protocol::factory::AnyProtocol;
use crate::protocol::{Protocol, Scope, Signal, SignalSink};

/// A client's state in one process. A forked child creates a new one.
pub(crate) struct Session {
    pub(crate) settings: Arc<Settings>,
    has_lanes: bool,
    /// Locked before `state`, as is the socket of an event loop's lane.
    pub(super) connections: Mutex<Connections>,
    state: Mutex<State>,
    pub(super) store: Option<Store>,
    pub(super) dialer: Dialer,
    /// Makes the engine's task run a pass.
    pub(super) wake: Arc<Notify>,
    /// Whether that task was started. A client that is never used starts no engine.
    is_running: AtomicBool,
    /// Counts the task's passes, so that a blocked caller can tell whether the engine is stalled.
    pub(super) passes: AtomicU32,
}

/// The part of a session that its mutex protects.
pub(super) struct State {
    pub(super) client: Client,
    last_call: CallId,
    /// Where the outcome of each call goes.
    pub(super) slots: Numbered<CallId, Arc<CallSlot>>,
    pub(super) end_callbacks: EndCallbacks,
    pub(super) loss_callbacks: LossCallbacks,
    pub(super) sockets: Sockets,
    /// The task runs a pass by this moment.
    pub(super) timer_at: Moment,
    /// Whether the program has dropped its client. Leases and calls may outlive that.
    pub(super) is_dropped: bool,
}

/// The kind of a caller, which decides whether it sends requests on a connection of its own.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Caller<'a> {
    /// The engine sends every request.
    Background,
    /// A thread that blocks for its response. If it `stays`, it also waits for the grant.
    Thread {
        stays: bool,
    },
    /// A future, on the current Tokio runtime if there is one.
    Task,
    Loop(&'a EventLoop),
    /// A caller that waits for no response: on this event loop, or else on the current runtime or
    /// thread.
    Leaving(Option<&'a EventLoop>),
}

/// The parts of a session that depend on its URL.
pub(super) struct Backend {
    pub(super) settings: Settings,
    pub(super) protocol: AnyProtocol,
    pub(super) store: Option<Store>,
    pub(super) dialer: Dialer,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}

struct NotifyWaker(Arc<Notify>);

impl Wake for NotifyWaker {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl State {
    /// Returns a call id that has no slot.
    pub(super) fn next_call(&mut self) -> CallId {
        loop {
            self.last_call.advance();
            if !self.slots.contains_key(&self.last_call) {
                return self.last_call;
            }
        }
    }

    /// Starts a call whose outcome is dropped.
    pub(super) fn start_unawaited(&mut self, command: Command<'_>, route: Route, now: Moment) {
        let call = self.next_call();
        drop(self.client.start(call, command, route, now));
    }
}

impl Session {
    /// Creates a session. A protocol that can change from outside keeps the waker, and the file
    /// store sends its signals to the sink.
    pub(super) fn new(backend: impl FnOnce(Waker, SignalSink) -> Backend) -> Arc<Self> {
        fork::watch();
        let session = Arc::new_cyclic(|session: &std::sync::Weak<Self>| {
            let (wake, session) = (Arc::new(Notify::new()), session.clone());
            let sink =
                move |signal| session.upgrade().map_or((), |session| session.handle_signal(signal));
            let Backend { settings, mut protocol, store, dialer } =
                backend(Arc::new(NotifyWaker(wake.clone())).into(), Arc::new(sink));
            let (settings, has_lanes) = (Arc::new(settings), protocol.lanes().is_some());
            // A forked child opens a session of its own, and so gets its own process id.
            let (label, now) = (default_label(&NATIVE), Moment::now());
            let state = State {
                client: Client::new(settings.clone(), protocol, Tokens::draw(), label, now),
                last_call: CallId::default(),
                slots: Numbered::default(),
                end_callbacks: EndCallbacks::default(),
                loss_callbacks: LossCallbacks::default(),
                sockets: Sockets::default(),
                timer_at: Moment::NEVER,
                is_dropped: false,
            };
            Self {
                settings,
                has_lanes,
                connections: Mutex::default(),
                state: Mutex::new(state),
                store,
                dialer,
                wake,
                is_running: AtomicBool::new(false),
                passes: AtomicU32::new(0),
            }
        });
        exit::close_at_exit(&session);
        session
    }

    /// Whether a thread can send its own requests, without the engine.
    pub(crate) fn serves_threads(&self) -> bool {
        self.has_lanes || self.store.is_some()
    }

    /// Starts the engine's task, unless it runs. Without it, nothing would retry or end a call.
    pub(super) fn start_task(self: &Arc<Self>) -> Result<()> {
        if !self.is_running.load(Ordering::Acquire) {
            let engine = engine::handle()?;
            if !self.is_running.swap(true, Ordering::AcqRel) {
                drop(engine.spawn(task::run(self.clone())));
            }
        }
        Ok(())
    }

    /// Locks the state for a look, or for a change that has no output.
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.client.set_measuring(measuring::is_on());
        state
    }

    /// Changes the client for a caller, and runs the work that follows. Also returns what a calling
    /// thread has to do for its call.
    pub(super) fn update_for<T>(
        self: &Arc<Self>,
        caller: Caller<'_>,
        change: impl FnOnce(&mut State, Route, Moment) -> T,
    ) -> (T, Option<Errand>) {
        let runtime = match caller {
            Caller::Task if self.has_lanes => runtimes::here(),
            Caller::Leaving(None) if self.has_lanes => runtimes::current_if_exists(),
            _ => None,
        };
        let event_loop = match caller {
            Caller::Loop(event_loop) | Caller::Leaving(Some(event_loop)) => Some(event_loop),
            _ => runtime.as_deref().filter(|event_loop| !event_loop.is_engine_loop),
        };
        let id = event_loop.map(|event_loop| event_loop.shared.id);
        let route = match caller {
            Caller::Background => Route::Background,
            Caller::Thread { stays } => Route::Thread { stays },
            Caller::Task | Caller::Loop(_) => Route::Loop(id),
            Caller::Leaving(_) => {
                let thread = || Handle::try_current().is_err().then_some(LaneUser::Thread);
                Route::Leaving(id.map(LaneUser::Loop).or_else(thread))
            }
        };
        let mut deferred = Deferred::default();
        let mut state = self.state();
        let result = change(&mut state, route, Moment::now());
        self.collect(&mut state, &mut deferred, caller, event_loop);
        drop(state);
        (result, deferred.run(self))
    }

    /// As [`update_for`](Self::update_for), for a change that starts no call on a thread.
    pub(super) fn update<T>(
        self: &Arc<Self>,
        caller: Caller<'_>,
        change: impl FnOnce(&mut State, Route, Moment) -> T,
    ) -> T {
        self.update_for(caller, change).0
    }

    /// Runs `work`, which uses sockets between its [steps](Self::step), and then what it has deferred.
    pub(super) fn serve<T>(self: &Arc<Self>, work: impl FnOnce(&mut Deferred) -> T) -> T {
        let mut deferred = Deferred::default();
        let result = log::deferred(|| work(&mut deferred));
        deferred.run(self);
        result
    }

    /// Reports I/O to the client, within [`serve`](Self::serve).
    pub(super) fn step<T>(
        self: &Arc<Self>,
        deferred: &mut Deferred,
        change: impl FnOnce(&mut State, Moment) -> T,
    ) -> T {
        let mut state = self.state();
        let result = change(&mut state, Moment::now());
        self.collect(&mut state, deferred, Caller::Background, None);
        result
    }

    /// Turns the client's outputs into deferred work, and decides whether the task has to run.
    fn collect(
        self: &Arc<Self>,
        state: &mut State,
        deferred: &mut Deferred,
        caller: Caller<'_>,
        event_loop: Option<&EventLoop>,
    ) {
        // Report first, so that a caller that has its outcome also sees the measurements.
        if let Some(measurements) = state.client.take_measurements() {
            deferred.push(Work::Report(measurements));
        }
        while let Some(output) = state.client.poll_output() {
            self.route(output, state, deferred, (caller, event_loop));
        }
        if state.is_dropped
            && !state.client.is_closing()
            && state.slots.is_empty()
            && state.client.is_unused()
        {
            state.start_unawaited(Command::Close(Duration::ZERO), Route::Background, Moment::now());
            // The program may look for the store's files right after it has dropped everything.
            deferred.push(Work::CloseStore);
        }
        let next = state.client.next_deadline();
        deferred.wakes_task |= state.client.needs_poll() || next < state.timer_at;
        state.timer_at = state.timer_at.min(next);
    }

    fn route(
        self: &Arc<Self>,
        output: Output,
        state: &mut State,
        deferred: &mut Deferred,
        (caller, event_loop): (Caller<'_>, Option<&EventLoop>),
    ) {
        match output {
            Output::Ended(call, outcome) => {
                let slot = state.slots.remove(&call);
                if let (Some(slot), Ok(client::Outcome::Lease(lease))) = (&slot, &outcome) {
                    slot.lease.store(lease.0, Ordering::Relaxed);
                }
                let outcome = outcome.and_then(|outcome| self.with_handle(outcome, &state.client));
                // A close's warnings are not this caller's, whose thread may not outlive the close.
                let is_closed = matches!(&outcome, Err(error) if error.kind() == ErrorKind::Closed);
                if let Some(logs) = slot.as_ref().and_then(|slot| slot.logs.as_ref())
                    && !is_closed
                {
                    deferred.move_last_logs(logs);
                }
                deferred.push(Work::End(slot, outcome));
            }
            Output::Soon(call) => deferred.extend(state.slots.get(&call).cloned().map(Work::Spin)),
            Output::Continues(call) => {
                deferred.extend(state.slots.get(&call).cloned().map(Work::Unblock));
            }
            Output::LeaseEnded(lease, reason) => {
                let callbacks = state.end_callbacks.take(lease);
                deferred.extend(callbacks.map(|callbacks| Work::Notify(callbacks, reason)));
            }
            Output::MemberLost(set, index, reason) => {
                for callback in state.loss_callbacks.of(set) {
                    deferred.push(Work::NotifyLoss(callback.clone(), index, reason));
                }
            }
            Output::SetEnded(set) => {
                deferred.extend(state.loss_callbacks.take(set).map(Work::Forget));
            }
            Output::Log(record) => deferred.push(Work::Log(record)),
            Output::Lane(connection, output) => {
                state.route_lane(connection, output, deferred, event_loop);
            }
            Output::Execute { id, request, deadline, sender } => {
                let execution = Execution { id, request, deadline };
                match (sender, caller) {
                    (Sender::Caller(_), Caller::Thread { .. }) => {
                        deferred.errand = Some(Errand::Store(execution));
                    }
                    (Sender::Caller(_), Caller::Task) | (Sender::Unawaited, _) => {
                        deferred.push(Work::Execute { execution, begins_here: true });
                    }
                    _ => deferred.push(Work::Execute { execution, begins_here: false }),
                }
            }
            Output::Flush => deferred.push(Work::Flush),
            Output::Closed => deferred.push(Work::CloseStore),
        }
    }

    /// Gives an outcome's lease a handle, which releases it when it is dropped.
    fn with_handle(self: &Arc<Self>, outcome: client::Outcome, owner: &Client) -> Result<Outcome> {
        Ok(match outcome {
            client::Outcome::Lease(lease) => Outcome::Lease(LeaseHandle::new(self, owner, lease)?),
            client::Outcome::Busy => Outcome::Busy,
            client::Outcome::Done => Outcome::Done,
            client::Outcome::Held(time) => Outcome::Held(time),
            client::Outcome::HeldLocks(held) => Outcome::HeldLocks(held),
            client::Outcome::Inspection(seen) => Outcome::Inspection(seen),
            client::Outcome::Inspections(locks) => Outcome::Inspections(locks),
            client::Outcome::Response(response) => Outcome::Response(response),
        })
    }

    pub(super) fn handle_signal(self: &Arc<Self>, signal: Signal) {
        self.update(Caller::Background, |state, _, now| state.client.handle_signal(signal, now));
    }

    /// Runs a [`Command::Close`], or another command that closes the client, to its end.
    pub(super) async fn close_by(self: Arc<Self>, close: Command<'static>) {
        if let Ok(closed) = Call::start(self, close, Caller::Background) {
            drop(closed.await);
        }
    }

    /// Closes the client once its leases, calls and background work have ended.
    pub(super) fn close_when_unused(self: &Arc<Self>) {
        if self.is_running.load(Ordering::Acquire) {
            self.update(Caller::Background, |state, _, _| state.is_dropped = true);
            self.wake.notify_one();
        }
    }

    /// Writes the queued requests of the shared connections on the calling thread.
    pub(crate) fn flush(self: &Arc<Self>) {
        task::flush(self);
    }
}

impl ProcessClient for Session {
    fn close(self: Arc<Self>, held: HeldLeases, timeout: Duration) -> Boxed<'static, usize> {
        let close = match held {
            HeldLeases::Keep => Command::CloseAtExit,
            HeldLeases::Release => Command::Close(Duration::ZERO),
        };
        Box::pin(async move {
            let was_closed = self.state().client.is_closed();
            // The count below covers a close that has not ended.
            let _ = tokio::time::timeout(timeout, self.clone().close_by(close)).await;
            if was_closed { 0 } else { self.state().client.unreleased_count() }
        })
    }

    fn close_without_waiting(self: Arc<Self>) {
        self.update(Caller::Leaving(None), |state, route, now| {
            state.start_unawaited(Command::CloseAtExit, route, now);
        });
        self.flush();
    }

    fn fail_waits_for_kept_locks(self: Arc<Self>) {
        self.fail_overdue_waits();
    }

    fn confirm_leases_after_suspend(self: Arc<Self>) {
        self.handle_signal(Signal::Suspect(Scope::All));
    }
}
