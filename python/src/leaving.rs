//! The end of a `with` statement. A signal handler (a time limit, Ctrl-C) may raise an exception
//! between any two steps of Python code. If that happens in `__exit__` before the release, Python
//! code would never release the lock. Native code can't be interrupted there.

use std::sync::atomic::{AtomicBool, Ordering};

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyList, PyTuple};

use crate::entering::may_skip_exit;
use crate::interpreter::calling_frame;
use crate::lease::Lease;

/// Decorates an `__exit__`. If it raises, the leases that the `with` statement still holds are
/// released.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct Leaving {
    function: Py<PyAny>,
}

#[pymethods]
impl Leaving {
    #[new]
    #[pyo3(signature = (function, /))]
    fn new(function: Py<PyAny>) -> Self {
        Self { function }
    }

    #[getter]
    fn __doc__(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.function.getattr(py, intern!(py, "__doc__"))
    }

    #[getter]
    fn __wrapped__(&self, py: Python<'_>) -> Py<PyAny> {
        self.function.clone_ref(py)
    }

    /// Binds it, as a function would be.
    fn __get__<'py>(
        slf: &Bound<'py, Self>,
        instance: &Bound<'py, PyAny>,
        _owner: &Bound<'py, PyAny>,
    ) -> PyResult<Bound<'py, PyAny>> {
        if instance.is_none() {
            return Ok(slf.clone().into_any());
        }
        let method = LeavingMethod {
            leaving: slf.clone().unbind(),
            of: instance.clone().unbind(),
            is_owed: AtomicBool::new(may_skip_exit(instance)?),
        };
        Ok(Bound::new(slf.py(), method)?.into_any())
    }

    #[pyo3(signature = (instance, exc_type, exc, traceback, /))]
    fn __call__<'py>(
        &self,
        instance: &Bound<'py, PyAny>,
        exc_type: &Bound<'py, PyAny>,
        exc: &Bound<'py, PyAny>,
        traceback: &Bound<'py, PyAny>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let py = instance.py();
        let left = self.function.bind(py).call1((instance, exc_type, exc, traceback));
        if let Err(error) = &left
            // Errors of fencelock come after the release.
            && !error.value(py).hasattr(intern!(py, "ambiguous"))?
        {
            // A lease that can't be found here expires after it is collected.
            let _ = give_back(instance);
        }
        left
    }
}

/// A [`Leaving`] with the object that is left.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct LeavingMethod {
    leaving: Py<Leaving>,
    of: Py<PyAny>,
    /// Whether a `with` statement has yet to call this, and may drop it instead.
    is_owed: AtomicBool,
}

#[pymethods]
impl LeavingMethod {
    #[getter]
    fn __doc__(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.leaving.get().__doc__(py)
    }

    #[pyo3(signature = (exc_type, exc, traceback, /))]
    fn __call__<'py>(
        &self,
        exc_type: &Bound<'py, PyAny>,
        exc: &Bound<'py, PyAny>,
        traceback: &Bound<'py, PyAny>,
    ) -> PyResult<Bound<'py, PyAny>> {
        self.is_owed.store(false, Ordering::Relaxed);
        self.leaving.get().__call__(self.of.bind(exc.py()), exc_type, exc, traceback)
    }
}

impl Drop for LeavingMethod {
    fn drop(&mut self) {
        if *self.is_owed.get_mut() {
            Python::attach(|py| {
                let Some(under_way) = PyErr::take(py) else { return };
                // Errors of fencelock come from `__enter__` itself.
                if !under_way.value(py).hasattr(intern!(py, "ambiguous")).unwrap_or(false) {
                    let _ = give_back(self.of.bind(py));
                }
                under_way.restore(py);
            });
        }
    }
}

/// Releases the leases that the caller's `with` statement holds by this object: a lease, or a lock
/// whose entries have the frame that entered. It runs no Python code, as the stack may be full.
pub(crate) fn give_back(instance: &Bound<'_, PyAny>) -> PyResult<()> {
    let py = instance.py();
    let native = |held: &Bound<'_, PyAny>| -> PyResult<()> {
        let leases = match held.cast::<PyTuple>() {
            Ok(several) => several.iter().collect(),
            Err(_) => vec![held.clone()],
        };
        for lease in leases {
            lease.getattr(intern!(py, "_native"))?.cast::<Lease>()?.get().give_back();
        }
        Ok(())
    };
    let Some(entries) = instance.getattr_opt(intern!(py, "_entries"))? else {
        return native(instance);
    };
    let inside = entries.getattr(intern!(py, "inside"))?.cast_into::<PyList>()?;
    let Some(frame) = calling_frame(py) else { return Ok(()) };
    // This is a copy, as other threads may remove their entries meanwhile.
    for entry in inside.to_tuple() {
        let entry = entry.cast_into::<PyTuple>()?;
        if entry.get_borrowed_item(0)?.is(&frame) {
            inside.call_method1(intern!(py, "remove"), (&entry,))?;
            let held = entry.get_item(1)?;
            // The entry of a `DistributedLock` has more than the lease.
            let lease = held.getattr_opt(intern!(py, "lease"))?.unwrap_or(held);
            if !lease.is_none() {
                native(&lease)?;
            }
            return Ok(());
        }
    }
    Ok(())
}
