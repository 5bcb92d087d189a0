//! The Python functions that the extension calls. The extension is in the package's bottom layer,
//! so it imports none of the package's modules: each registers its functions when it is imported.

use pyo3::call::PyCallArgs;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyDict;

/// The registered functions by their names.
static HOOKS: PyOnceLock<Py<PyDict>> = PyOnceLock::new();

/// Registers a function under a name. If the package is imported again, as by a coverage tool, the
/// new function replaces the old one.
#[pyfunction]
#[pyo3(signature = (name, function, /))]
pub(crate) fn use_hook(name: &str, function: &Bound<'_, PyAny>) -> PyResult<()> {
    let py = function.py();
    HOOKS.get_or_init(py, || PyDict::new(py).unbind()).bind(py).set_item(name, function)
}

/// Calls the function with this name, and returns its exception if it raises one.
pub(crate) fn call_hook<'py>(
    py: Python<'py>,
    name: &str,
    arguments: impl PyCallArgs<'py>,
) -> PyResult<()> {
    let hook = HOOKS.get(py).map_or(Ok(None), |hooks| hooks.bind(py).get_item(name))?;
    let missing = || PyRuntimeError::new_err(format!("a bug in fencelock: no hook for {name}"));
    hook.ok_or_else(missing)?.call1(arguments).map(drop)
}
