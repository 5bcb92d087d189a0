//! The leases that a database transaction keeps. `fencelock::Transaction` has the rules.

use std::sync::Arc;

use fencelock::blocking;
use pyo3::prelude::*;

use crate::calls::run_wait;
use crate::error::to_exception;
use crate::lease::Lease;
use crate::lock::Lock;
use crate::port::{Operation, Port, begin_operation};

type Inner = fencelock::Transaction<KeptLease>;

/// A native lease, and the object by which the program knows it.
#[derive(Debug)]
struct KeptLease {
    native: Py<Lease>,
    object: Py<PyAny>,
}

impl AsRef<blocking::Lease> for KeptLease {
    fn as_ref(&self) -> &blocking::Lease {
        &self.native.get().inner
    }
}

/// The leases of one transaction. Dropping it releases them without waiting.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug, Default)]
pub(crate) struct Transaction(Inner);

fn inner(open: &[Py<Transaction>]) -> Vec<&Inner> {
    open.iter().map(|transaction| &transaction.get().0).collect()
}

#[pymethods]
#[expect(clippy::needless_pass_by_value, reason = "PyO3 extracts a list only as a `Vec`")]
impl Transaction {
    #[new]
    fn new() -> Self {
        Self::default()
    }

    /// Call this before a release inside the `open` transactions. Returns true if they keep the
    /// lease held, so that the caller must not release it. `object` is the lease's Python object,
    /// which `lend` and `end` return later.
    #[staticmethod]
    #[pyo3(signature = (open, native, object, /))]
    fn keep(
        py: Python<'_>,
        open: Vec<Py<Self>>,
        native: Py<Lease>,
        object: Py<PyAny>,
    ) -> PyResult<bool> {
        let lease = Arc::new(KeptLease { native, object });
        Inner::keep(&inner(&open), &lease).map_err(|error| to_exception(py, &error))
    }

    /// Returns the lease of `lock` that one of the `open` transactions keeps, if there is one. The
    /// caller then uses it instead of acquiring. `lock` must not be a set of locks.
    #[staticmethod]
    #[pyo3(signature = (open, lock, /))]
    fn lend(py: Python<'_>, open: Vec<Py<Self>>, lock: &Lock) -> PyResult<Option<Py<PyAny>>> {
        let lent = Inner::lend(&inner(&open), &lock.inner);
        Ok(lent.map_err(|error| to_exception(py, &error))?.map(|kept| kept.object.clone_ref(py)))
    }

    /// The advice to append to the error of a wait that timed out inside the `open` transactions.
    #[staticmethod]
    #[pyo3(signature = (open, /))]
    fn timeout_note(open: Vec<Py<Self>>) -> String {
        Inner::timeout_note(&inner(&open))
    }

    /// Reports that a lock's block has ended by an exception. Call it after `keep`. If the
    /// transaction is then idle for 30 s, its leases are left to expire.
    fn note_failure(&self) {
        self.0.note_failure();
    }

    /// Reports the start of a statement, which `note_idle` must follow. Only needed after a failure.
    fn note_busy(&self) {
        self.0.note_busy();
    }

    /// Reports the end of a statement, or any other use. Only needed after a failure.
    fn note_idle(&self) {
        self.0.note_idle();
    }

    /// Raises unless the transaction may commit. It asks the servers to confirm the kept leases.
    fn check(&self, py: Python<'_>) -> PyResult<()> {
        run_wait(py, |interrupt| self.0.check_with(interrupt))
    }

    /// Starts `check`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, /))]
    fn begin_check(&self, py: Python<'_>, port: &Port, number: u64) -> PyResult<Operation> {
        begin_operation(py, || self.0.begin_check(port.outcomes.done_callback(number)))
    }

    /// Ends the transaction, and returns the leases that the caller has to release.
    fn end(&self, py: Python<'_>) -> Vec<Py<PyAny>> {
        self.0.end().iter().map(|kept| kept.object.clone_ref(py)).collect()
    }
}
