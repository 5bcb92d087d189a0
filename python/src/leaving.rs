//! Protects the end of a `with` statement. A signal handler (a time limit, Ctrl-C) may raise an
//! exception between any two steps of Python code. If that happens in `__exit__` before the
//! release, Python code would never release the lock. Native code can't be interrupted there.

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyTuple};

use crate::interpreter::calling_frame;
use crate::lease::Lease;
use crate::lease_set::LeaseSet;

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

    /// Binds the decorator to an instance, as Python binds functions.
    fn __get__<'py>(
        slf: &Bound<'py, Self>,
        instance: &Bound<'py, PyAny>,
        _owner: &Bound<'py, PyAny>,
    ) -> PyResult<Bound<'py, PyAny>> {
        if instance.is_none() {
            return Ok(slf.clone().into_any());
        }
        let method =
            LeavingMethod { leaving: slf.clone().unbind(), instance: instance.clone().unbind() };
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
            // An error of fencelock, which has this attribute, is raised only after the release.
            && !error.value(py).hasattr(intern!(py, "ambiguous"))?
        {
            // A lease that can't be found here expires after it is collected.
            let _ = release_held_leases(instance);
        }
        left
    }
}

/// A [`Leaving`] that is bound to an instance.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct LeavingMethod {
    leaving: Py<Leaving>,
    instance: Py<PyAny>,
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
        self.leaving.get().__call__(self.instance.bind(exc.py()), exc_type, exc, traceback)
    }
}

/// Releases the leases that the calling `with` statement holds through `instance`. That is a lease,
/// a `Leases`, or a lock whose entries record the frame that entered. No Python code runs, as the
/// stack may be full.
pub(crate) fn release_held_leases(instance: &Bound<'_, PyAny>) -> PyResult<()> {
    let py = instance.py();
    let native = |held: &Bound<'_, PyAny>| -> PyResult<()> {
        let native = intern!(py, "_native");
        if held.is_instance_of::<PyTuple>() {
            let set = held.getattr(intern!(py, "_set"))?;
            set.getattr(native)?.cast::<LeaseSet>()?.get().give_back();
        } else {
            held.getattr(native)?.cast::<Lease>()?.get().give_back();
        }
        Ok(())
    };
    let Some(entries) = instance.getattr_opt(intern!(py, "_entries"))? else {
        return native(instance);
    };
    let inside = entries.cast_into::<PyDict>()?;
    let Some(frame) = calling_frame(py) else { return Ok(()) };
    // This is a copy, as other threads may remove their entries meanwhile. Of the nested blocks of
    // one frame, the newest ends first.
    for item in inside.items().iter().rev() {
        let (key, entry) = (item.get_item(0)?, item.get_item(1)?.cast_into::<PyTuple>()?);
        if entry.get_borrowed_item(0)?.is(&frame) {
            inside.del_item(key)?;
            let held = entry.get_item(1)?;
            // The entry of a `DistributedLock` wraps its lease.
            let lease = held.getattr_opt(intern!(py, "lease"))?.unwrap_or(held);
            if !lease.is_none() {
                native(&lease)?;
            }
            return Ok(());
        }
    }
    Ok(())
}
