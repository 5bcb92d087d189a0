//! Polls tasks in the order in which they were woken.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use super::stream::Streams;
use super::time::Timers;
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::log::log;
use crate::base::panics::caught;
use crate::base::sync::{Mutex, MutexGuard};
use crate::protocol::{Event, RequestId, Response, Signal};

pub(super) type TaskId = u64;

thread_local! {
    /// The executor that is polling a task on this thread.
    static CURRENT: RefCell<Option<Arc<Shared>>> = const { RefCell::new(None) };
}

/// What tasks share with their executor. Only one thread uses it at a time; the mutexes make it
/// `Send`. None of them is held while a task is polled or dropped.
#[derive(Default)]
pub(super) struct Shared {
    state: Mutex<State>,
    pub(super) timers: Mutex<Timers>,
    pub(super) streams: Mutex<Streams>,
}

#[derive(Default)]
struct State {
    /// The time of the driver's current call, in ns.
    now: u64,
    last_task: TaskId,
    spawned: Vec<(TaskId, Boxed<'static, ()>)>,
    events: VecDeque<Event>,
}

impl Shared {
    fn spawn(&self, task: Boxed<'static, ()>) -> TaskId {
        let mut state = self.state.lock();
        state.last_task += 1;
        let id = state.last_task;
        state.spawned.push((id, task));
        id
    }

    pub(super) fn now(&self) -> Moment {
        Moment::from_nanos(self.state.lock().now)
    }

    fn respond(&self, id: RequestId, response: Result<Response>, is_last: bool) {
        self.state.lock().events.push_back(Event::Response { id, response, is_last });
    }
}

/// The executor of the task that is running.
///
/// # Panics
///
/// Outside of a task.
#[expect(clippy::expect_used, reason = "a call outside of a task is a bug, whatever the input")]
pub(super) fn current() -> Arc<Shared> {
    CURRENT.with_borrow(Clone::clone).expect("only a task of a protocol may call this")
}

/// Returns the time of the driver's current call. Bytes that are written now leave no earlier, so
/// a lease may count from this time.
pub(crate) fn now() -> Moment {
    current().now()
}

/// Starts a task in the background. It is dropped when the protocol shuts down.
pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    current().spawn(Box::pin(log_panic(task)));
}

/// Runs a task that has no caller to report a panic to.
pub(super) async fn log_panic(task: impl Future<Output = ()>) {
    if let Err(error) = caught(task).await {
        log!(error, "{error}");
    }
}

/// Sends a signal to the client.
pub(crate) fn signal(signal: Signal) {
    current().state.lock().events.push_back(Event::Signal(signal));
}

pub(super) fn respond(id: RequestId, response: Result<Response>, is_last: bool) {
    current().respond(id, response, is_last);
}

type ReadyQueue = Arc<Mutex<VecDeque<TaskId>>>;

struct TaskWaker(TaskId, ReadyQueue);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.1.lock().push_back(self.0);
    }
}

/// Makes an executor the current one until this is dropped.
struct Entered(Option<Arc<Shared>>);

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

#[derive(Default)]
pub(super) struct Executor {
    shared: Arc<Shared>,
    tasks: BTreeMap<TaskId, (Boxed<'static, ()>, Waker)>,
    ready: ReadyQueue,
}

impl std::fmt::Debug for Executor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Executor").finish_non_exhaustive()
    }
}

impl Executor {
    fn enter(&self) -> Entered {
        Entered(CURRENT.replace(Some(self.shared.clone())))
    }

    /// Adds a task, which starts at the next [`run`](Self::run).
    pub(super) fn spawn(&mut self, task: Boxed<'static, ()>) -> TaskId {
        self.shared.spawn(task)
    }

    /// Polls tasks until all of them wait.
    pub(super) fn run(&mut self, now: Moment) {
        self.shared.state.lock().now = now.nanos();
        let _entered = self.enter();
        loop {
            for (id, task) in std::mem::take(&mut self.shared.state.lock().spawned) {
                // Tokio's channels would otherwise count against the budget of the driver's task,
                // and have the runtime wake ours when no call of the driver is running.
                #[cfg(not(target_family = "wasm"))]
                let task = Box::pin(tokio::task::unconstrained(task));
                let waker = Waker::from(Arc::new(TaskWaker(id, self.ready.clone())));
                self.tasks.insert(id, (task, waker));
                self.ready.lock().push_back(id);
            }
            let Some(id) = self.ready.lock().pop_front() else { return };
            if let Some((task, waker)) = self.tasks.get_mut(&id)
                && task.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
            {
                self.tasks.remove(&id);
            }
        }
    }

    pub(super) fn is_running(&self, task: TaskId) -> bool {
        self.tasks.contains_key(&task)
    }

    /// Drops a task; returns whether it was still running.
    pub(super) fn abort(&mut self, task: TaskId, now: Moment) -> bool {
        self.shared.state.lock().now = now.nanos();
        let _entered = self.enter();
        self.tasks.remove(&task).is_some()
    }

    /// Drops every task, and those that their destructors spawn.
    pub(super) fn abort_all(&mut self) {
        let _entered = self.enter();
        self.tasks.clear();
        loop {
            let spawned = std::mem::take(&mut self.shared.state.lock().spawned);
            if spawned.is_empty() {
                return;
            }
        }
    }

    pub(super) fn respond(&mut self, id: RequestId, response: Result<Response>) {
        self.shared.respond(id, response, true);
    }

    pub(super) fn next_event(&mut self) -> Option<Event> {
        let event = self.shared.state.lock().events.pop_front();
        event.or_else(|| self.streams().next_event())
    }

    pub(super) fn streams(&self) -> MutexGuard<'_, Streams> {
        self.shared.streams.lock()
    }

    pub(super) fn fire_timers(&mut self, now: Moment) {
        self.shared.timers.lock().fire(now);
    }

    pub(super) fn next_timer(&self) -> Moment {
        self.shared.timers.lock().next()
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        self.abort_all();
    }
}
