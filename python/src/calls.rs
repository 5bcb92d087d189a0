//! Blocking calls. They run without the GIL, and an exception in their thread ends a wait.
//!
//! A thread whose call returns during finalization can't re-enter the interpreter. `PyO3` parks
//! such a thread, as the interpreter would otherwise terminate it in the middle of Rust's frames.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fencelock::completion::oneshot;
use fencelock::{Error, ErrorKind, fork_generation};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyDict;

use crate::client::Client;
use crate::error::{make_exception, to_exception};
use crate::hooks::call_hook;
use crate::lease::Lease;

/// Whether the interpreter is about to exit, after which no new operation may start.
static EXITING: AtomicBool = AtomicBool::new(false);
/// The fork generation whose main thread has ended (0: none).
static MAIN_ENDED: AtomicU64 = AtomicU64::new(0);

/// How often a wait is checked after the main thread has ended.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The least time between a waiting thread's checks for a pending exception, each of which takes
/// the GIL. The engine polls every 50 ms, so every second poll checks.
const EXCEPTION_INTERVAL: Duration = Duration::from_millis(75);

/// A Python function that does nothing. Python raises an exception that another thread has set
/// (`PyThreadState_SetAsyncExc`) only while it runs bytecode.
static EMPTY_FUNCTION: PyOnceLock<Py<PyAny>> = PyOnceLock::new();

thread_local! {
    /// Whether this is Python's main thread, for a fork generation (0: not known).
    static IS_MAIN_THREAD: Cell<(u64, bool)> = const { Cell::new((0, false)) };
    /// Whether this thread is running signal handlers from within a wait.
    static IN_SIGNAL_HANDLER: Cell<bool> = const { Cell::new(false) };
}

/// Compiles [`EMPTY_FUNCTION`]. This runs at the module's import: at a later first use, a fork by
/// another thread could leave the child with a half-initialised cell.
pub(crate) fn prepare_waits(py: Python<'_>) -> PyResult<()> {
    let compile = || py.eval(c"lambda: None", Some(&PyDict::new(py)), None).map(Bound::unbind);
    EMPTY_FUNCTION.get_or_try_init(py, compile).map(drop)
}

/// Raises the exception that another thread has set for this one, as a task's time limit does.
fn raise_pending_exception(py: Python<'_>) -> PyResult<()> {
    EMPTY_FUNCTION.get(py).map_or(Ok(()), |function| function.call0(py).map(drop))
}

/// Runs work without the GIL, even during the interpreter's exit. This is for releases and closing.
pub(crate) fn run_detached<T: Send>(
    py: Python<'_>,
    work: impl FnOnce() -> Result<T, Error> + Send,
) -> PyResult<T> {
    py.detach(work).map_err(|error| to_exception(py, &error))
}

/// Runs work without the GIL. Fails if the interpreter is exiting.
pub(crate) fn run_unless_exiting<T: Send>(
    py: Python<'_>,
    work: impl FnOnce() -> Result<T, Error> + Send,
) -> PyResult<T> {
    check_running(py)?;
    run_detached(py, work)
}

pub(crate) fn is_exiting() -> bool {
    EXITING.load(Ordering::Relaxed)
}

/// Refuses to begin an operation when the interpreter is about to exit.
pub(crate) fn check_running(py: Python<'_>) -> PyResult<()> {
    if is_exiting() {
        let what = "the interpreter is exiting; acquire locks before";
        return Err(make_exception(py, ErrorKind::Closed, what, None, [false, false], None));
    }
    Ok(())
}

/// A callback that a wait polls; returning true cancels the wait.
pub(crate) type Interrupt<'a> = Option<&'a mut (dyn FnMut() -> bool + Send)>;

/// As [`run_unless_exiting`], for a wait that an exception cancels: that of a signal handler, as
/// with Ctrl-C, or one that another thread sets for this one.
pub(crate) fn run_wait<T: Send>(
    py: Python<'_>,
    work: impl FnOnce(Interrupt<'_>) -> Result<T, Error> + Send,
) -> PyResult<T> {
    if is_main_thread(py)? {
        return with_signal_checks(py, |interrupt| run_unless_exiting(py, || work(interrupt)));
    }
    let mut raised = None;
    let mut checked_at = None::<Instant>;
    let mut interrupt = || {
        let is_due = checked_at.is_none_or(|at| at.elapsed() >= EXCEPTION_INTERVAL);
        if is_due && raised.is_none() && !is_exiting() {
            raised = Python::try_attach(raise_pending_exception).and_then(Result::err);
            checked_at = Some(Instant::now());
        }
        raised.is_some()
    };
    let outcome = run_unless_exiting(py, || work(Some(&mut interrupt)));
    // A lease that arrived in spite of the exception is dropped, which releases it.
    raised.map_or(outcome, Err)
}

/// As [`run_wait`]. After the main thread has ended, `_ending.check_wait` is called with `lock` at
/// intervals, and its exception ends the wait.
pub(crate) fn run_checked_wait<T: Send>(
    py: Python<'_>,
    lock: Option<Py<PyAny>>,
    work: impl FnOnce(Interrupt<'_>) -> Result<T, Error> + Send,
) -> PyResult<T> {
    let Some(lock) = lock else { return run_wait(py, work) };
    let (mut raised, mut checked_at) = (None, None::<Instant>);
    let mut is_stalled = || {
        let is_due = MAIN_ENDED.load(Ordering::Relaxed) == fork_generation()
            && !is_exiting()
            && checked_at.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL);
        if is_due && raised.is_none() {
            raised = Python::attach(|py| call_hook(py, "check_wait", (&lock,)).err());
            checked_at = Some(Instant::now());
        }
        raised.is_some()
    };
    let outcome = run_wait(py, |mut interrupt| {
        work(Some(&mut || is_stalled() || interrupt.as_mut().is_some_and(|interrupt| interrupt())))
    });
    if checked_at.is_some() {
        call_hook(py, "end_wait", ())?;
    }
    // A lease that arrived in spite of the exception is dropped, which releases it.
    raised.map_or(outcome, Err)
}

/// Enables the periodic checks of [`run_checked_wait`].
#[pyfunction]
pub(crate) fn note_main_thread_ended() {
    MAIN_ENDED.store(fork_generation(), Ordering::Relaxed);
}

/// Runs a call that signal handlers can interrupt. Handlers run only in the main thread, so
/// another thread finishes the call, such as a release, before it raises anything.
pub(crate) fn with_signal_checks<T>(
    py: Python<'_>,
    call: impl FnOnce(Interrupt<'_>) -> PyResult<T>,
) -> PyResult<T> {
    if !is_main_thread(py)? {
        return call(None);
    }
    let mut raised = None;
    let mut interrupt = || {
        // A destructor may release a lease during finalization, when no thread can attach.
        raised = Python::try_attach(handle_signals).and_then(Result::err);
        raised.is_some()
    };
    let result = call(Some(&mut interrupt));
    // A lease that arrived in spite of the signal is dropped, which releases it.
    raised.map_or(result, Err)
}

/// Runs the handlers of signals that came during a wait.
fn handle_signals(py: Python<'_>) -> PyResult<()> {
    if IN_SIGNAL_HANDLER.get() {
        // This wait was started by a signal handler.
        call_hook(py, "refuse_behind_interrupted", ())?;
    }
    let before = IN_SIGNAL_HANDLER.replace(true);
    let result = py.check_signals().and_then(|()| raise_pending_exception(py));
    IN_SIGNAL_HANDLER.set(before);
    result
}

fn is_main_thread(py: Python<'_>) -> PyResult<bool> {
    let generation = fork_generation();
    let (known, main) = IS_MAIN_THREAD.get();
    if known == generation {
        return Ok(main);
    }
    let threading = py.import("threading")?;
    let main = threading.call_method0("main_thread")?.getattr("ident")?;
    let main = main.eq(threading.call_method0("get_ident")?)?;
    IS_MAIN_THREAD.set((generation, main));
    Ok(main)
}

/// Begins the exit: no operation begins any more. The `held` leases are never collected, so that
/// the interpreter's last collection doesn't treat them as discarded.
#[pyfunction]
pub(crate) fn begin_exit(held: Vec<Py<Lease>>) {
    EXITING.store(true, Ordering::Relaxed);
    std::mem::forget(held);
}

/// Closes all clients at the same time. Leases that are held stay held.
#[pyfunction]
pub(crate) fn close_at_exit(py: Python<'_>, clients: Vec<Bound<'_, Client>>) {
    let clients: Vec<_> = clients.into_iter().map(|client| client.get().inner.clone()).collect();
    py.detach(|| {
        // The engine closes the clients: a process at its limits could start no thread for that.
        let mut closing = Vec::new();
        for client in &clients {
            let (sender, closed) = oneshot();
            client.begin_close_at_exit(move |()| sender.send(()));
            closing.push(closed);
        }
        for closed in closing {
            // An error means that the engine has dropped the close, so no more can be done.
            let _ = closed.recv();
        }
    });
}
