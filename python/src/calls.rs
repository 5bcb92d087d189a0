//! Calls that block. They run without the GIL, and signals can end them in the main thread.
//!
//! A thread whose call ends during the interpreter's end can't enter it any more. `PyO3` parks such
//! a thread. Otherwise the interpreter would end the thread in the middle of Rust's frames.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fencelock::{Error, ErrorKind, fork_generation};
use pyo3::prelude::*;

use crate::client::Client;
use crate::error::{failed, make};

/// Whether the interpreter is about to exit. Then no operation begins any more.
static EXITING: AtomicBool = AtomicBool::new(false);
/// The fork generation whose main thread has ended (0: none).
static MAIN_ENDED: AtomicU64 = AtomicU64::new(0);

/// How often a wait is checked after the main thread has ended.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

thread_local! {
    /// Whether this is Python's main thread, for a fork generation (0: not known).
    static MAIN: Cell<(u64, bool)> = const { Cell::new((0, false)) };
    /// Whether signal handlers run, in the middle of a wait.
    static HANDLING: Cell<bool> = const { Cell::new(false) };
}

/// Runs work that ends something, without the GIL.
pub(crate) fn finishing<T: Send>(
    py: Python<'_>,
    work: impl FnOnce() -> Result<T, Error> + Send,
) -> PyResult<T> {
    py.detach(work).map_err(|error| failed(py, &error))
}

/// Runs work that begins something, without the GIL. It is refused at the interpreter's exit.
pub(crate) fn calling<T: Send>(
    py: Python<'_>,
    work: impl FnOnce() -> Result<T, Error> + Send,
) -> PyResult<T> {
    check_running(py)?;
    finishing(py, work)
}

/// Refuses to begin an operation when the interpreter is about to exit.
pub(crate) fn check_running(py: Python<'_>) -> PyResult<()> {
    if EXITING.load(Ordering::Relaxed) {
        let what = "the interpreter is exiting; acquire locks before";
        return Err(make(py, ErrorKind::Closed, what, None, [false, false], None));
    }
    Ok(())
}

/// A function that a wait calls to ask whether to end.
pub(crate) type Interrupt<'a> = Option<&'a mut (dyn FnMut() -> bool + Send)>;

/// As [`calling`], for a wait that signal handlers can end, such as that of Ctrl-C.
pub(crate) fn waiting<T: Send>(
    py: Python<'_>,
    work: impl FnOnce(Interrupt<'_>) -> Result<T, Error> + Send,
) -> PyResult<T> {
    interruptible(py, |interrupt| calling(py, || work(interrupt)))
}

/// As [`waiting`]. After the main thread has ended, `_ending.check_wait` is called with `lock` at
/// intervals, and its exception ends the wait. Until then, the wait does not need the GIL.
pub(crate) fn waiting_checked<T: Send>(
    py: Python<'_>,
    lock: Option<Py<PyAny>>,
    work: impl FnOnce(Interrupt<'_>) -> Result<T, Error> + Send,
) -> PyResult<T> {
    let lock = match lock {
        Some(lock) if !on_main_thread(py)? => lock,
        _ => return waiting(py, work),
    };
    let (mut raised, mut checked_at) = (None, None::<Instant>);
    let mut interrupt = || {
        let is_due = MAIN_ENDED.load(Ordering::Relaxed) == fork_generation()
            && !EXITING.load(Ordering::Relaxed)
            && checked_at.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL);
        if is_due && raised.is_none() {
            raised = Python::attach(|py| {
                let ending = py.import("fencelock._ending");
                ending.and_then(|ending| ending.call_method1("check_wait", (&lock,))).err()
            });
            checked_at = Some(Instant::now());
        }
        raised.is_some()
    };
    let outcome = calling(py, || work(Some(&mut interrupt)));
    if checked_at.is_some() {
        py.import("fencelock._ending")?.call_method0("end_wait")?;
    }
    // A lease that arrived in spite of the exception is dropped, which releases it.
    raised.map_or(outcome, Err)
}

/// Has the waits of [`waiting_checked`] checked from now on.
#[pyfunction]
pub(crate) fn note_main_thread_ended() {
    MAIN_ENDED.store(fork_generation(), Ordering::Relaxed);
}

/// Makes a call that signal handlers can end. They run only in the main thread, so they never
/// interrupt the waits of other threads.
pub(crate) fn interruptible<T>(
    py: Python<'_>,
    call: impl FnOnce(Interrupt<'_>) -> PyResult<T>,
) -> PyResult<T> {
    if !on_main_thread(py)? {
        return call(None);
    }
    let mut raised = None;
    let mut interrupt = || {
        raised = Python::attach(|py| handle_signals(py).err());
        raised.is_some()
    };
    let answer = call(Some(&mut interrupt));
    // A lease that arrived in spite of the signal is dropped, which releases it.
    raised.map_or(answer, Err)
}

/// Runs the handlers of signals that came during a wait.
fn handle_signals(py: Python<'_>) -> PyResult<()> {
    if HANDLING.get() {
        // A signal handler makes this wait.
        py.import("fencelock._own_waits")?.call_method0("refuse_behind_interrupted")?;
    }
    let before = HANDLING.replace(true);
    let answer = py.check_signals();
    HANDLING.set(before);
    answer
}

fn on_main_thread(py: Python<'_>) -> PyResult<bool> {
    let generation = fork_generation();
    let (known, main) = MAIN.get();
    if known == generation {
        return Ok(main);
    }
    let threading = py.import("threading")?;
    let main = threading.call_method0("main_thread")?.getattr("ident")?;
    let main = main.eq(threading.call_method0("get_ident")?)?;
    MAIN.set((generation, main));
    Ok(main)
}

/// Begins the exit: no operation begins any more, and all clients are closed at the same time.
#[pyfunction]
pub(crate) fn close_all(py: Python<'_>, clients: Vec<Bound<'_, Client>>) {
    EXITING.store(true, Ordering::Relaxed);
    let clients: Vec<_> = clients.into_iter().map(|client| client.get().inner.clone()).collect();
    py.detach(|| {
        std::thread::scope(|scope| {
            for client in &clients {
                scope.spawn(|| client.close());
            }
        });
    });
}
