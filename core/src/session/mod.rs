//! A client's state in one process: the [`Machine`] that decides about its locks, and what acts for it.
//!
//! Whoever wants something locks the [`State`], has the machine do it, and lets the session [follow](Session::follow) what
//! comes of it. Callbacks and log lines run when nothing is locked. A caller's own connection carries its first attempt
//! and its release ([`Own`]), as a hop to the engine would cost more than all else; the engine does the rest.

mod asked;
pub(crate) mod by_token;
pub(crate) mod calls;
mod description;
#[cfg(test)]
pub(crate) mod fake;
pub(crate) mod lease;
pub(crate) mod several;
mod shared;
mod slot;
mod timer;

use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::sync::{Notify, oneshot};

use self::asked::{Asked, Own};
use self::calls::busy;
pub(crate) use self::description::LockDescription;
use self::lease::Lease;
pub(crate) use self::shared::Shared;
use self::slot::Slot;
use crate::backend::{Backend, Scope, Signal, SignalSink};
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::base::measurement::Measurement;
use crate::base::remark::Remark;
use crate::base::sync::{Mutex, MutexGuard};
use crate::decisions::machine::numbered::Numbered;
use crate::decisions::machine::{Ask, Caller, Event, Machine, Order, Purpose, Servers, Tokens};
use crate::process::event_loop::EventLoop;
use crate::process::exit::Closes;
use crate::process::{engine, exit, fork, measuring};

/// A client's state in one process: everything that a fork ends.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) backend: Box<dyn Backend>,
    pub(crate) response_timeout: Duration,
    state: Mutex<State>,
    /// Wakes the timer when something is due earlier than it knows.
    timer: Arc<Notify>,
}

/// What is locked while the machine decides.
pub(crate) struct State {
    pub(crate) machine: Machine,
    last_call: u32,
    callers: Numbered<u32, Waiting>,
    /// Those who want to hear of the end of a lease.
    listeners: FxHashMap<u32, Vec<(u64, EndCallback)>>,
    last_listener: u64,
    /// What ends the attempts that the engine makes.
    attempts: FxHashMap<u64, Arc<Notify>>,
    /// Attempts under way that the machine has given up.
    unwanted: Vec<u64>,
    /// How many requests were not answered yet.
    awaited: usize,
    /// When the timer wakes by itself; `None` before it runs.
    timer_at: Option<Moment>,
    /// The session itself, while there is something to do for nobody who has it.
    busy: Option<Arc<Session>>,
    /// What is done when nothing is locked any more.
    tasks: Vec<Task>,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State").finish_non_exhaustive()
    }
}

/// Called with why a lease was lost; `None` if it ended otherwise.
pub(crate) type EndCallback = Box<dyn FnOnce(Option<LossReason>) + Send>;

/// Called at the end of a call by token, with how long the lock is held.
pub(crate) type TokenCallback = Box<dyn FnOnce(Result<Option<Duration>>) + Send>;

/// How a call ends: without a lease if somebody else has the lock, or if it was about something else.
pub(crate) type Outcome = Result<Option<Lease>>;

/// Where somebody waits for the end of a call.
pub(crate) enum Waiting {
    Slot(Arc<Slot>),
    Call(Box<dyn FnOnce(Result<()>) + Send>),
    Token(TokenCallback),
}

/// What is done when nothing is locked.
enum Task {
    /// The engine asks this.
    Ask(Asked, Ask, Moment),
    /// A release that nobody waits for.
    Release(Own),
    End(Waiting, Outcome),
    Held(TokenCallback, Option<Duration>),
    /// An outcome that nobody waits for: its lease is released.
    Nobody(Outcome),
    Soon(Arc<Slot>),
    Tell(Vec<(u64, EndCallback)>, Option<LossReason>),
    Log(Remark),
    Report(Vec<Measurement>),
    WakeTimer,
    StartTimer,
    /// Closes the connections; until then the backend may end what it does by itself.
    Shut(Moment),
    /// Nothing is left to do for nobody.
    Rest(Arc<Session>),
}

/// The caller that has had the machine do something, and what it does itself of what follows.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Manner<'a> {
    /// Nobody in particular.
    Engine,
    /// A call that carries its own request, and waits for its outcome here.
    Call(u32),
    /// A call that carries its own request.
    Carrier(u32),
    /// Somebody who waits for nothing. A release goes out on the connection that it, or its event loop, uses next.
    Leaving(Option<&'a EventLoop>),
}

impl Manner<'_> {
    fn is_of(self, call: u32) -> bool {
        matches!(self, Self::Call(of) | Self::Carrier(of) if of == call)
    }
}

/// What is left to a caller.
#[derive(Debug, Default)]
pub(crate) struct Turned {
    pub(crate) outcome: Option<Outcome>,
    pub(crate) own: Option<Own>,
    /// Whether the call has ended.
    pub(crate) ended: bool,
    /// Whether an attempt was given up that is under way on somebody's own connection.
    pub(crate) gave_up: bool,
}

/// What the machine has to know of the servers.
struct Known<'a>(&'a dyn Backend);

impl Servers for Known<'_> {
    fn is_in(&self, lock: &str, scope: &Scope) -> bool {
        match scope {
            Scope::Lock(name) => lock == name,
            Scope::Server(server) => self.0.server_of(lock) == *server,
            Scope::All => true,
        }
    }

    fn why_refused(&self, lock: &str, confirmed: Moment) -> LossReason {
        self.0.why_refused(lock, confirmed)
    }
}

impl State {
    fn new(machine: Machine) -> Self {
        Self {
            machine,
            last_call: 0,
            callers: Numbered::default(),
            listeners: FxHashMap::default(),
            last_listener: 0,
            attempts: FxHashMap::default(),
            unwanted: Vec::new(),
            awaited: 0,
            timer_at: None,
            busy: None,
            tasks: Vec::new(),
        }
    }

    /// A number that no call has which somebody waits for.
    pub(crate) fn next_call(&mut self) -> u32 {
        loop {
            self.last_call = self.last_call.wrapping_add(1);
            if !self.callers.contains_key(&self.last_call) {
                return self.last_call;
            }
        }
    }

    /// The same, for somebody who waits for it.
    pub(crate) fn begin_call(&mut self, waiting: Waiting) -> u32 {
        let call = self.next_call();
        self.callers.insert(call, waiting);
        call
    }

    /// Somebody waits for the end of this call from here on.
    pub(crate) fn await_call(&mut self, call: u32, waiting: Waiting) {
        self.callers.insert(call, waiting);
    }

    /// Nobody waits for this call any more.
    fn forget_call(&mut self, call: u32) -> Option<Waiting> {
        self.callers.remove(&call)
    }

    /// Calls this when a lease ends; the number serves to forget that.
    pub(crate) fn listen(&mut self, lease: u32, callback: EndCallback) -> u64 {
        self.last_listener += 1;
        self.listeners.entry(lease).or_default().push((self.last_listener, callback));
        self.last_listener
    }

    /// Nobody is to be called back any more by this number.
    pub(crate) fn forget_listener(&mut self, lease: u32, listener: u64) -> Option<EndCallback> {
        let listeners = self.listeners.get_mut(&lease)?;
        let at = listeners.iter().position(|(known, _)| *known == listener)?;
        let (_, callback) = listeners.swap_remove(at);
        if listeners.is_empty() {
            self.listeners.remove(&lease);
        }
        Some(callback)
    }

    /// A lease has ended: those who listen hear why.
    pub(crate) fn tell(&mut self, lease: u32, reason: Option<LossReason>) {
        if !self.listeners.is_empty()
            && let Some(listeners) = self.listeners.remove(&lease)
        {
            self.tasks.push(Task::Tell(listeners, reason));
        }
    }

    fn end_call(&mut self, call: u32, outcome: Outcome, manner: Manner<'_>, turned: &mut Turned) {
        turned.ended |= manner.is_of(call);
        let waiting = self.callers.remove(&call);
        if matches!(manner, Manner::Call(of) if of == call) {
            turned.outcome = Some(outcome);
            return;
        }
        self.tasks.push(match waiting {
            Some(waiting) => Task::End(waiting, outcome),
            None => Task::Nobody(outcome),
        });
    }
}

impl Session {
    /// A session with a backend. The backend gets the function that takes its signals.
    pub(crate) fn over(
        response_timeout: Duration,
        backend: impl FnOnce(SignalSink) -> Box<dyn Backend>,
    ) -> Arc<Self> {
        fork::watch();
        let session = Arc::new_cyclic(|session: &std::sync::Weak<Self>| {
            let session = session.clone();
            let sink: SignalSink = Arc::new(move |signal| {
                if let Some(session) = session.upgrade() {
                    session.signalled(signal);
                }
            });
            let backend = backend(sink);
            let (lingers, expiries) = (backend.lets_linger(), backend.expiry_support());
            let machine =
                Machine::new(response_timeout, lingers, expiries, Tokens::draw(), Moment::now());
            let state = Mutex::new(State::new(machine));
            Self { backend, response_timeout, state, timer: Arc::default() }
        });
        exit::close_at_exit(&session);
        session
    }

    /// What is locked while the machine decides. Give it to [`follow`](Self::follow).
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.machine.set_measuring(measuring::is_on());
        state
    }

    pub(crate) fn signalled(self: &Arc<Self>, signal: Signal) {
        let mut state = self.state();
        state.machine.signalled(signal, &Known(&*self.backend), Moment::now());
        self.follow(state, Manner::Engine);
    }

    /// Sees to what follows from what the machine has done.
    pub(crate) fn follow(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        manner: Manner<'_>,
    ) -> Turned {
        let mut turned = Turned::default();
        loop {
            let is_awaited = state.awaited > 0;
            state.machine.tend(is_awaited);
            let Some(order) = state.machine.next_order() else { break };
            self.take(order, &mut state, manner, &mut turned);
            while let Some(order) = state.machine.next_order() {
                self.take(order, &mut state, manner, &mut turned);
            }
            if !state.machine.is_closing() {
                break;
            }
        }
        while let Some(event) = state.machine.next_event() {
            self.hear(event, &mut state, manner, &mut turned);
        }
        while let Some(remark) = state.machine.next_remark() {
            state.tasks.push(Task::Log(remark));
        }
        if state.machine.has_measurements() {
            // A caller that learns of its outcome finds it measured already.
            let measurements = state.machine.take_measurements();
            state.tasks.insert(0, Task::Report(measurements));
        }
        let next = state.machine.wake_at();
        if next < state.timer_at.unwrap_or(Moment::NEVER) {
            let start = state.timer_at.replace(next).is_none();
            state.tasks.push(if start { Task::StartTimer } else { Task::WakeTimer });
        }
        if state.machine.is_busy() != state.busy.is_some() {
            let before = match state.busy {
                None => state.busy.replace(self.clone()),
                Some(_) => state.busy.take(),
            };
            state.tasks.extend(before.map(Task::Rest));
        }
        if !state.tasks.is_empty() {
            let tasks = std::mem::take(&mut state.tasks);
            drop(state);
            for task in tasks {
                self.run(task, manner);
            }
        }
        turned
    }

    /// The same after a step that leaves nothing to do as a rule, as with a lock that lingers. To see that is cheaper.
    pub(crate) fn follow_if_needed(self: &Arc<Self>, state: MutexGuard<'_, State>) {
        let rests = state.timer_at.is_some_and(|timer| state.machine.rests_until(timer));
        if !rests || !state.tasks.is_empty() || state.machine.is_busy() != state.busy.is_some() {
            self.follow(state, Manner::Engine);
        }
    }

    /// Takes an order of the machine's.
    fn take(
        self: &Arc<Self>,
        order: Order,
        state: &mut State,
        manner: Manner<'_>,
        turned: &mut Turned,
    ) {
        let (request, purpose, ask, deadline) = match order {
            Order::Ask { request, purpose, ask, deadline } => (request, purpose, ask, deadline),
            // The answer finds nobody.
            Order::Forget(_) => return,
            Order::GiveUp { request, .. } => {
                state.unwanted.push(request);
                match state.attempts.remove(&request) {
                    Some(attempt) => attempt.notify_one(),
                    None => turned.gave_up = true,
                }
                return;
            }
            Order::Shut { until } => return state.tasks.push(Task::Shut(until)),
        };
        state.awaited += 1;
        let is_own = match &purpose {
            // A caller carries one request. To drop another here would lock the state again.
            _ if turned.own.is_some() => false,
            Purpose::Attempt { caller: Caller::Call(call), .. } => manner.is_of(*call),
            Purpose::Release { .. } => matches!(manner, Manner::Call(_) | Manner::Carrier(_)),
            Purpose::Token { call } => manner.is_of(*call) && matches!(ask, Ask::Release { .. }),
            _ => false,
        };
        let timed = state.machine.request_begun(&purpose, &ask);
        let mut asked = Asked::new(self, request, purpose, timed);
        if let (true, Manner::Call(call) | Manner::Carrier(call)) = (is_own, manner) {
            asked.carrier = Some(call);
        }
        match ask {
            Ask::Attempt { claim, queue } if is_own => {
                turned.own = Some(Own { asked, claim, queue, deadline });
            }
            Ask::Release { claim } if is_own => {
                turned.own = Some(Own { asked, claim, queue: false, deadline });
            }
            Ask::Release { claim } if !matches!(manner, Manner::Engine) => {
                state.tasks.push(Task::Release(Own { asked, claim, queue: false, deadline }));
            }
            ask => state.tasks.push(Task::Ask(asked, ask, deadline)),
        }
    }

    /// Hears what has become of a call or a lease.
    fn hear(
        self: &Arc<Self>,
        event: Event,
        state: &mut State,
        manner: Manner<'_>,
        turned: &mut Turned,
    ) {
        let (call, outcome) = match event {
            Event::Acquired { call, lease, grant } => {
                (call, Lease::new(self, &state.machine, lease, grant).map(Some))
            }
            Event::Done { call } | Event::Busy { call } => (call, Ok(None)),
            Event::Failed { call, error } => (call, Err(error)),
            Event::Held { call, valid } => {
                if let Some(Waiting::Token(done)) = state.forget_call(call) {
                    state.tasks.push(Task::Held(done, valid));
                }
                return;
            }
            Event::Lost { lease, reason } => return state.tell(lease, Some(reason)),
            Event::Soon { call } => {
                if let Some(Waiting::Slot(slot)) = state.callers.get(&call) {
                    let slot = slot.clone();
                    state.tasks.push(Task::Soon(slot));
                }
                return;
            }
        };
        state.end_call(call, outcome, manner, turned);
    }

    fn run(self: &Arc<Self>, task: Task, manner: Manner<'_>) {
        match task {
            Task::Ask(asked, ask, deadline) => asked.by_engine(ask, deadline),
            Task::Release(own) => {
                let event_loop = if let Manner::Leaving(of) = manner { of } else { None };
                own.send(event_loop);
            }
            Task::End(Waiting::Slot(slot), outcome) => {
                slot.fill(outcome.and_then(|lease| lease.ok_or_else(busy)));
            }
            Task::End(Waiting::Call(call), outcome) => call(outcome.map(drop)),
            Task::End(Waiting::Token(done), outcome) => done(outcome.map(|_| None)),
            Task::Held(done, valid) => done(Ok(valid)),
            Task::Nobody(outcome) => drop(outcome),
            Task::Soon(slot) => slot.expect_soon(),
            Task::Tell(listeners, reason) => {
                for (_, callback) in listeners {
                    callback(reason);
                }
            }
            Task::Log(remark) => remark.log(),
            Task::Report(measurements) => measuring::report(measurements),
            Task::WakeTimer => self.timer.notify_one(),
            Task::StartTimer => timer::start(self),
            Task::Shut(until) => {
                let session = self.clone();
                engine::spawn(async move { session.shut(until).await });
            }
            Task::Rest(session) => drop(session),
        }
    }

    /// Begins something that ends a call. The future that it returns waits for the end.
    pub(crate) fn begin(
        self: &Arc<Self>,
        begin: &dyn Fn(&mut Machine, u32, Moment),
    ) -> impl Future<Output = Result<()>> + Send + 'static + use<> {
        let (tell, told) = oneshot::channel();
        let mut state = self.state();
        // The caller may have gone.
        let call = state.begin_call(Waiting::Call(Box::new(|outcome| drop(tell.send(outcome)))));
        begin(&mut state.machine, call, Moment::now());
        self.follow(state, Manner::Engine);
        async move { told.await.unwrap_or_else(|_| Err(Error::closed())) }
    }

    /// Begins nothing new from here on, ends every wait, and lets leases end by themselves for the time of grace; then
    /// releases what is left and closes the connections, in at most 1 s. Of several calls the shortest grace counts.
    async fn close_within(self: Arc<Self>, grace: Duration) {
        let closed = self.begin(&|machine, call, now| machine.close(call, grace, now));
        tokio::select! {
            _ = closed => {}
            // The caller may block its event loop while it waits for this, so we take the loop's turns.
            () = self.backend.turn_for_callers() => {}
        }
    }

    async fn shut(self: Arc<Self>, until: Moment) {
        // It may still be withdrawing attempts that were given up.
        let _ = tokio::time::timeout_at(until.for_timer(), self.backend.until_withdrawn()).await;
        self.backend.close();
        let mut state = self.state();
        state.machine.has_shut();
        self.follow(state, Manner::Engine);
    }
}

impl Closes for Session {
    fn close(self: Arc<Self>) -> Boxed<'static, ()> {
        Box::pin(self.close_within(Duration::ZERO))
    }

    fn release_all_without_waiting(self: Arc<Self>) {
        let mut state = self.state();
        let call = state.next_call();
        state.machine.close(call, Duration::ZERO, Moment::now());
        self.follow(state, Manner::Leaving(None));
    }

    fn doubt(self: Arc<Self>) {
        self.signalled(Signal::Suspect(Scope::All));
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // The timer ends.
        self.timer.notify_one();
    }
}

#[cfg(test)]
mod tests;
