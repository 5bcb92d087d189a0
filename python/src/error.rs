//! The core's errors as Python's exceptions, which `fencelock/errors.py` defines.

use fencelock::{Error, ErrorKind, LossReason};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyDict, PyType};

use crate::client::holder_parts;

/// The exception classes by error code, and the loss reasons by name.
static ERROR_TABLES: PyOnceLock<(Py<PyDict>, Py<PyDict>)> = PyOnceLock::new();

/// Registers the exception classes. `fencelock/errors.py` calls this when it is imported.
#[pyfunction]
#[pyo3(signature = (by_code, reasons, /))]
pub(crate) fn use_errors(by_code: &Bound<'_, PyDict>, reasons: &Bound<'_, PyDict>) -> PyResult<()> {
    let py = by_code.py();
    let tables =
        ERROR_TABLES.get_or_init(py, || (PyDict::new(py).unbind(), PyDict::new(py).unbind()));
    // Coverage tools import a package, remove it from `sys.modules`, and let the program import it
    // again. The program's `except` then names the classes of the last import.
    tables.0.bind(py).update(by_code.as_mapping())?;
    tables.1.bind(py).update(reasons.as_mapping())
}

/// Makes the exception for an error of the core.
pub(crate) fn to_exception(py: Python<'_>, error: &Error) -> PyErr {
    let flags = [error.is_retryable(), error.is_ambiguous()];
    let exception =
        make_exception(py, error.kind(), &error.to_string(), error.lock(), flags, error.loss());
    add_details(exception.value(py), error).err().unwrap_or(exception)
}

/// Sets the attributes that only some errors have.
fn add_details(exception: &Bound<'_, PyAny>, error: &Error) -> PyResult<()> {
    if let Some(detail) = error.detail() {
        exception.setattr("detail", detail.name())?;
    }
    if let Some(code) = error.outage_code() {
        exception.setattr("_outage_code", code)?;
    }
    // The exception makes its `Holder` at first use, as no Python code may run here (see `build`).
    if let Some(holder) = error.holder() {
        exception.setattr("_holder_parts", holder_parts(holder.clone()))?;
    }
    Ok(())
}

/// Makes an exception of the given kind. `flags` is `[retryable, ambiguous]`.
pub(crate) fn make_exception(
    py: Python<'_>,
    kind: ErrorKind,
    message: &str,
    lock: Option<&str>,
    flags: [bool; 2],
    reason: Option<LossReason>,
) -> PyErr {
    build(py, kind, message, lock, flags, reason)
        .map_or_else(|error| error, |exception| PyErr::from_value(exception))
}

/// Makes an exception without calling its class, which would run Python code below Rust's frames.
/// The interpreter's exit may stop a daemon thread in such code for good.
fn build<'py>(
    py: Python<'py>,
    kind: ErrorKind,
    message: &str,
    lock: Option<&str>,
    [retryable, ambiguous]: [bool; 2],
    reason: Option<LossReason>,
) -> PyResult<Bound<'py, PyAny>> {
    let known = ERROR_TABLES.get(py).ok_or_else(|| not_imported(message))?;
    let (classes, reasons) = (known.0.bind(py), known.1.bind(py));
    let class = classes.as_any().get_item(kind.code())?;
    let reason = reason.map(|reason| reasons.as_any().get_item(reason.name())).transpose()?;
    let exception = class.cast::<PyType>()?.call_method1("__new__", (&class, message))?;
    exception.setattr("args", (message,))?;
    exception.setattr("lock", lock)?;
    exception.setattr("retryable", retryable)?;
    exception.setattr("ambiguous", ambiguous)?;
    exception.setattr("reason", reason)?;
    Ok(exception)
}

fn not_imported(message: &str) -> PyErr {
    pyo3::exceptions::PyRuntimeError::new_err(format!("import fencelock first: {message}"))
}

/// Makes the exception for an error of the core with these parts. For tests.
#[pyfunction]
#[pyo3(signature = (code, message, lock, retryable, ambiguous, reason, /))]
pub(crate) fn make_error<'py>(
    py: Python<'py>,
    code: i32,
    message: &str,
    lock: Option<&str>,
    retryable: bool,
    ambiguous: bool,
    reason: Option<&str>,
) -> PyResult<Bound<'py, PyAny>> {
    let kind = ErrorKind::ALL.into_iter().find(|kind| kind.code() == code);
    let kind = kind.ok_or_else(|| invalid_argument(py, "there is no such kind of error"))?;
    let reason = LossReason::ALL.into_iter().find(|known| Some(known.name()) == reason);
    build(py, kind, message, lock, [retryable, ambiguous], reason)
}

/// Makes the error for an argument that this crate refuses.
pub(crate) fn invalid_argument(py: Python<'_>, message: &str) -> PyErr {
    make_exception(py, ErrorKind::InvalidArgument, message, None, [false, false], None)
}

/// Every kind of error: number and name.
#[pyfunction]
pub(crate) fn error_kinds() -> Vec<(i32, &'static str)> {
    ErrorKind::ALL.map(|kind| (kind.code(), kind.name())).to_vec()
}

/// Every reason for which a lease can be lost.
#[pyfunction]
pub(crate) fn loss_reasons() -> Vec<&'static str> {
    LossReason::ALL.map(LossReason::name).to_vec()
}
