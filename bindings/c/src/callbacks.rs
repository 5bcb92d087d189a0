//! The thread that runs the program's callbacks, so that engine threads never wait for its code.
//! The thread ends when it is idle and no lease has a callback, as it would keep a process alive
//! after `pthread_exit` in `main`. The next line for the log starts it again.

use std::cell::Cell;
use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::ffi::{c_char, c_void};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fencelock::completion::oneshot;
use fencelock::{
    LossReason, SignalMask, forward_raised_signals, process_is_ending, run_without_program_code,
    spawn_thread,
};
use fencelock_bridge::{Event, PerProcess, Record, queue};

use crate::error::{Failure, loss_code};
use crate::log::Writer;

/// How long the thread waits for another event before it ends.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Called when a lease is lost, with one of `FENCELOCK_LOSS_…`.
pub type fencelock_lost_callback = Option<unsafe extern "C" fn(userdata: *mut c_void, reason: i32)>;

/// Called for each lock that is lost, with one of `FENCELOCK_LOSS_…`. Its name has `name_len` bytes
/// of UTF-8, ends in NUL, and is valid during the call.
pub type fencelock_each_lost_callback = Option<
    unsafe extern "C" fn(userdata: *mut c_void, name: *const c_char, name_len: usize, reason: i32),
>;

/// Called for each line of the log, with one of `FENCELOCK_LOG_…`. The message ends in NUL, and is
/// valid during the call.
pub type fencelock_log_callback =
    Option<unsafe extern "C" fn(userdata: *mut c_void, level: i32, message: *const c_char)>;

/// A C function, and the opaque `userdata` address that is passed to it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Callback<F = LossFunction> {
    pub(crate) function: F,
    pub(crate) userdata: usize,
}

/// The two signatures of a loss callback.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LossFunction {
    Plain(unsafe extern "C" fn(*mut c_void, i32)),
    WithName(unsafe extern "C" fn(*mut c_void, *const c_char, usize, i32)),
}

/// A registered loss callback.
#[derive(Debug)]
struct LossListener {
    callback: Callback,
    mask: SignalMask,
    /// The losses for which the callback has yet to run, each as the lock's name and the reason.
    pending: VecDeque<(Arc<str>, LossReason)>,
}

/// The callbacks that are registered in this process.
#[derive(Debug, Default)]
pub(crate) struct Callbacks {
    state: Mutex<State>,
    callback_returned: Condvar,
    event_delivered: Condvar,
}

#[derive(Debug, Default)]
struct State {
    has_thread: bool,
    /// Whether the queue was asked for an event that the thread has not yet taken from `delivered`.
    has_asked: bool,
    delivered: Option<Event>,
    last: u64,
    lost: HashMap<u64, LossListener>,
    log: Option<(Callback<Writer>, SignalMask)>,
    running: Option<Running>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Running {
    Lost(u64),
    Log,
}

thread_local! {
    static IS_CALLBACK_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Fails on the callback thread. Blocking there would delay every other callback, and deadlock if
/// the call waits for one of them.
pub(crate) fn refuse_in_callback() -> Result<(), Failure> {
    if IS_CALLBACK_THREAD.get() {
        return Err(Failure::would_deadlock(
            "called from a callback, which must not block; call it from another thread",
        ));
    }
    Ok(())
}

/// Returns the callback registry of this process.
pub(crate) fn callbacks() -> Arc<Callbacks> {
    static CALLBACKS: PerProcess<Callbacks> = PerProcess::new();
    let Ok(callbacks) = CALLBACKS.get_or_try(|| Ok::<_, Infallible>(Callbacks::default()));
    callbacks
}

impl Callbacks {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the callback thread, unless it is already running.
    pub(crate) fn start(self: &Arc<Self>) -> Result<(), Failure> {
        let mut state = self.state();
        if state.has_thread {
            return Ok(());
        }
        let callbacks = self.clone();
        let (idle, is_idle) = oneshot();
        let serve = move || callbacks.serve(move || idle.send(()));
        spawn_thread("fencelock-calls", serve).map_err(|error| {
            Failure::internal(format!("can't start a thread for callbacks: {error}"))
        })?;
        // Until the thread is idle, an exit would take it for one of the program's.
        state.has_thread = is_idle.recv().is_ok();
        Ok(())
    }

    fn serve(self: &Arc<Self>, report_idle: impl FnOnce()) {
        IS_CALLBACK_THREAD.set(true);
        let mut next = run_without_program_code(|| {
            report_idle();
            self.next_event()
        });
        while let Some(event) = next {
            match event {
                // The exit has begun since `next_event`, and may have taken this thread for idle.
                _ if process_is_ending() => {}
                Event::Lost(number) => forward_raised_signals(|| self.call_lost(number)),
                Event::Log(record) => forward_raised_signals(|| self.call_log(&record)),
            }
            next = run_without_program_code(|| self.next_event());
        }
        // The last thread of a process runs the exit handlers as it ends.
        IS_CALLBACK_THREAD.set(false);
    }

    /// Waits for the next event. Returns `None` if the thread is to end.
    fn next_event(self: &Arc<Self>) -> Option<Event> {
        loop {
            if !std::mem::replace(&mut self.state().has_asked, true) {
                let callbacks = self.clone();
                queue().next_then(move |event| callbacks.deliver(event));
            }
            let is_empty = |state: &mut State| state.delivered.is_none();
            let waited =
                self.event_delivered.wait_timeout_while(self.state(), IDLE_TIMEOUT, is_empty);
            let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
            if let Some(event) = state.delivered.take() {
                state.has_asked = false;
                // During exit, the program's `userdata` may already be destroyed.
                if !process_is_ending() {
                    return Some(event);
                }
            } else if state.lost.is_empty() {
                state.has_thread = false;
                return None;
            }
        }
    }

    fn deliver(self: &Arc<Self>, event: Option<Event>) {
        self.state().delivered = event;
        self.event_delivered.notify_one();
        // Without a thread, the log's lines stay queued until the program next sets a callback.
        drop(self.start());
    }

    /// Registers a loss callback, to run with the calling thread's signal mask. Such callbacks raise
    /// signals or run scripts, and a shell that inherits a blocked SIGCHLD can hang.
    pub(crate) fn register(&self, callback: Callback) -> u64 {
        let mut state = self.state();
        state.last += 1;
        let number = state.last;
        let mask = SignalMask::current();
        state.lost.insert(number, LossListener { callback, mask, pending: VecDeque::new() });
        number
    }

    /// Schedules a call of a loss callback, unless it was unregistered.
    pub(crate) fn schedule(&self, number: u64, lock: Arc<str>, reason: LossReason) {
        let mut state = self.state();
        if let Some(listener) = state.lost.get_mut(&number) {
            listener.pending.push_back((lock, reason));
            drop(state);
            queue().push(Event::Lost(number));
        }
    }

    /// Unregisters a loss callback, and waits for it to return if it is running.
    pub(crate) fn unregister(&self, number: u64) {
        let mut state = self.state();
        state.lost.remove(&number);
        self.wait_for(state, Running::Lost(number));
    }

    /// Replaces or removes the log callback, and waits for the old one to return if it is running.
    pub(crate) fn set_log_callback(&self, log: Option<Callback<Writer>>) {
        let mut state = self.state();
        state.log = log.map(|log| (log, SignalMask::current()));
        self.wait_for(state, Running::Log);
    }

    fn wait_for(&self, mut state: MutexGuard<'_, State>, running: Running) {
        while state.running == Some(running) && !IS_CALLBACK_THREAD.get() {
            state = self.callback_returned.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn call_lost(&self, number: u64) {
        let mut state = self.state();
        let Some(listener) = state.lost.get_mut(&number) else { return };
        let Some((lock, reason)) = listener.pending.pop_front() else { return };
        let LossListener { callback, mask, .. } = *listener;
        state.running = Some(Running::Lost(number));
        drop(state);
        let userdata = pointer(callback.userdata);
        let reason = loss_code(Some(reason));
        let name = [lock.as_bytes(), &[0]].concat();
        // SAFETY: the program registered this function with this `userdata`, and no call that frees
        // the lease has returned. `name` outlives the call.
        mask.run(|| unsafe {
            match callback.function {
                LossFunction::Plain(function) => function(userdata, reason),
                LossFunction::WithName(function) => {
                    function(userdata, name.as_ptr().cast(), lock.len(), reason);
                }
            }
        });
        self.finish_callback();
    }

    fn call_log(&self, record: &Record) {
        let mut state = self.state();
        let Some((log, mask)) = state.log else { return };
        state.running = Some(Running::Log);
        drop(state);
        // SAFETY: the program registered this function with this `userdata`, and no call that
        // replaces them has returned.
        mask.run_without_sigpipe(|| unsafe { log.function.write(pointer(log.userdata), record) });
        self.finish_callback();
    }

    fn finish_callback(&self) {
        self.state().running = None;
        self.callback_returned.notify_all();
    }
}

/// Restores the program's `userdata` pointer, which this library never dereferences.
pub(crate) fn pointer(userdata: usize) -> *mut c_void {
    std::ptr::with_exposed_provenance_mut(userdata)
}
