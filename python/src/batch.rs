//! Releases or renews several leases together. One native call starts all requests, so that no
//! signal handler or cancellation comes between them.

use std::sync::{Arc, Mutex, PoisonError};

use fencelock::{Error, blocking};
use pyo3::exceptions::PyBaseException;
use pyo3::prelude::*;

use crate::calls::{run_detached, run_wait, with_signal_checks};
use crate::error::to_exception;
use crate::lease::Lease;
use crate::options::from_seconds;
use crate::port::{Operation, Port};

type Callback = Box<dyn FnOnce(Result<(), Error>) + Send>;

/// The errors of a batch, each with the index of its lease.
#[derive(Clone, Debug, Default)]
struct Failures(Arc<Mutex<Vec<(usize, Error)>>>);

impl Failures {
    fn note(&self, index: usize, result: Result<(), Error>) {
        if let Err(error) = result {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).push((index, error));
        }
    }

    fn note_all(&self, results: Vec<Result<(), Error>>) {
        for (index, result) in results.into_iter().enumerate() {
            self.note(index, result);
        }
    }
}

/// Reports the end of a batch when it is dropped. The callbacks of all requests share it.
struct Completion(Option<Box<dyn FnOnce() + Send + Sync>>);

impl Drop for Completion {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done();
        }
    }
}

/// Leases whose requests are sent together, in their order. The failure of a request does not fail
/// the call: see `take_failures`.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct Batch {
    leases: Vec<Py<Lease>>,
    failures: Failures,
}

#[pymethods]
impl Batch {
    #[new]
    #[pyo3(signature = (leases, /))]
    fn new(leases: Vec<Py<Lease>>) -> Self {
        Self { leases, failures: Failures::default() }
    }

    fn release(&self, py: Python<'_>) -> PyResult<()> {
        self.failures.note_all(with_signal_checks(py, |interrupt| {
            run_detached(py, || blocking::Lease::release_all(&self.leases(), interrupt))
        })?);
        Ok(())
    }

    fn renew(&self, py: Python<'_>) -> PyResult<()> {
        run_wait(py, |interrupt| blocking::Lease::renew_all(&self.leases(), interrupt))
            .map(|results| self.failures.note_all(results))
    }

    /// Starts `release`, and reports its end to `port`, within `limit` seconds if that is given.
    #[pyo3(signature = (port, number, limit=None, /))]
    fn begin_release(
        &self,
        py: Python<'_>,
        port: &Port,
        number: u64,
        limit: Option<f64>,
    ) -> PyResult<()> {
        let limit = limit.map(|time| from_seconds(py, time)).transpose()?;
        self.begin(port, number, |lease, done| lease.begin_release(port.event_loop(), limit, done));
        Ok(())
    }

    /// Starts `renew`, and reports its end to `port`. Keep the operations until then.
    #[pyo3(signature = (port, number, /))]
    fn begin_renew(&self, port: &Port, number: u64) -> Vec<Operation> {
        let mut operations = Vec::new();
        self.begin(port, number, |lease, done| {
            lease.begin_renew(done).map(|operation| operations.push(operation.into()))
        });
        operations
    }

    /// Returns the errors so far, each with the index of its lease.
    fn take_failures(&self, py: Python<'_>) -> Vec<(usize, Py<PyBaseException>)> {
        let failures =
            std::mem::take(&mut *self.failures.0.lock().unwrap_or_else(PoisonError::into_inner));
        let convert = |(index, error)| (index, to_exception(py, &error).into_value(py));
        failures.into_iter().map(convert).collect()
    }
}

impl Batch {
    fn leases(&self) -> Vec<&blocking::Lease> {
        self.leases.iter().map(|lease| &lease.get().inner).collect()
    }

    fn begin(
        &self,
        port: &Port,
        number: u64,
        mut begin: impl FnMut(&blocking::Lease, Callback) -> Result<(), Error>,
    ) {
        let done = port.outcomes.done_callback(number);
        let completion = Arc::new(Completion(Some(Box::new(|| done(Ok(()))))));
        for (index, lease) in self.leases().into_iter().enumerate() {
            let failures = self.failures.clone();
            let completion = completion.clone();
            let note = move |result| {
                failures.note(index, result);
                drop(completion);
            };
            self.failures.note(index, begin(lease, Box::new(note)));
        }
    }
}
