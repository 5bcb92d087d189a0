//! The interpreter and the thread of a call.

#![expect(unsafe_code, reason = "PyO3 has no safe interface for interpreters")]

use std::ffi::c_ulong;
use std::sync::{Arc, Weak};

use pyo3::exceptions::PyImportError;
use pyo3::{Bound, PyAny, PyResult, Python, ffi};

/// Rejects subinterpreters, with the message that Python itself uses for isolated ones. `PyO3`
/// caches types and strings of one interpreter, which no other may use.
pub(crate) fn reject_subinterpreter() -> PyResult<()> {
    // SAFETY: we are attached to the interpreter that imports us.
    let number = unsafe { ffi::PyInterpreterState_GetID(ffi::PyInterpreterState_Get()) };
    if number == 0 {
        return Ok(());
    }
    Err(PyImportError::new_err(
        "module fencelock._native does not support loading in subinterpreters",
    ))
}

/// The frame of the Python code that has called native code.
pub(crate) fn calling_frame(py: Python<'_>) -> Option<Bound<'_, PyAny>> {
    // SAFETY: we are attached, and the result is a borrowed frame or null.
    unsafe { Bound::from_borrowed_ptr_or_opt(py, ffi::PyEval_GetFrame().cast()) }
}

/// Identifies a thread, and tracks whether it still runs. Its ID alone can't, as IDs are reused.
#[derive(Debug)]
pub(crate) struct Thread {
    number: c_ulong,
    running: Weak<()>,
}

thread_local! {
    static RUNNING: Arc<()> = Arc::new(());
}

impl Thread {
    /// The calling thread.
    pub(crate) fn current() -> Self {
        // SAFETY: any thread may call this function at any time.
        let number = unsafe { ffi::PyThread_get_thread_ident() };
        Self { number, running: RUNNING.try_with(Arc::downgrade).unwrap_or_default() }
    }

    /// The thread's number, as in `threading.get_ident`; `None` if the thread has ended.
    pub(crate) fn number(&self) -> Option<c_ulong> {
        (self.running.strong_count() > 0).then_some(self.number)
    }
}
