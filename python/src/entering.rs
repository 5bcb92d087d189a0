//! Protects the start of `with lock.acquire():`. The caller owns the lease when `acquire` returns,
//! but the `with` statement releases it only once it has entered. If a signal handler raises an
//! exception between the two, the lock would stay taken for its TTL.

use pyo3::intern;
use pyo3::prelude::*;

use crate::leaving::release_held_leases;

/// Decorates the `__enter__` of leases. If it is interrupted, the leases are released.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct Entering {
    function: Py<PyAny>,
}

#[pymethods]
impl Entering {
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
            EnteringMethod { entering: slf.clone().unbind(), instance: instance.clone().unbind() };
        Ok(Bound::new(slf.py(), method)?.into_any())
    }

    #[pyo3(signature = (instance, /))]
    fn __call__<'py>(&self, instance: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        let py = instance.py();
        let entered = self.function.bind(py).call1((instance,));
        if let Err(error) = &entered
            // After an error of fencelock, which has this attribute, no lease is held.
            && !error.value(py).hasattr(intern!(py, "ambiguous"))?
        {
            release_held_leases(instance)?;
        }
        entered
    }
}

/// An [`Entering`] that is bound to an instance.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct EnteringMethod {
    entering: Py<Entering>,
    instance: Py<PyAny>,
}

#[pymethods]
impl EnteringMethod {
    #[getter]
    fn __doc__(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.entering.get().__doc__(py)
    }

    fn __call__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.entering.get().__call__(self.instance.bind(py))
    }
}
