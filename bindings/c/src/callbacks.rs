//! The thread that runs the program's callbacks, so that engine threads never wait for its code.

use std::cell::Cell;
use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::ffi::{c_char, c_void};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use fencelock::{LossReason, SignalMask, forward_raised_signals, process_is_ending, spawn_thread};
use fencelock_bridge::{Event, PerProcess, Record, queue};

use crate::error::{Failure, loss_code};
use crate::log::Writer;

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
}

#[derive(Debug, Default)]
struct State {
    started: bool,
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
        if state.started {
            return Ok(());
        }
        let callbacks = self.clone();
        spawn_thread("fencelock-calls", move || callbacks.serve()).map_err(|error| {
            Failure::internal(format!("can't start a thread for callbacks: {error}"))
        })?;
        state.started = true;
        Ok(())
    }

    fn serve(&self) {
        IS_CALLBACK_THREAD.set(true);
        // The queue is never stopped.
        while let Some(event) = queue().next() {
            match event {
                // During exit, the program's `userdata` may already be destroyed.
                _ if process_is_ending() => {}
                Event::Lost(number) => forward_raised_signals(|| self.call_lost(number)),
                Event::Log(record) => forward_raised_signals(|| self.call_log(&record)),
            }
        }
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
