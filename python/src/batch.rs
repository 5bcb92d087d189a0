//! Renews several leases together. One native call starts all requests, so that no signal handler
//! or cancellation comes between them.

use std::sync::Arc;

use fencelock::blocking;
use pyo3::prelude::*;

use crate::calls::run_wait;
use crate::lease::Lease;
use crate::port::{Operation, Port};

/// Reports the end of a batch when it is dropped. The callbacks of all requests share it.
struct Completion(Option<Box<dyn FnOnce() + Send + Sync>>);

impl Drop for Completion {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done();
        }
    }
}

/// Leases whose renewals are sent together, in their order. The failure of a renewal does not fail
/// the call. A lease that the server refuses is lost.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct Batch {
    leases: Vec<Py<Lease>>,
}

#[pymethods]
impl Batch {
    #[new]
    #[pyo3(signature = (leases, /))]
    fn new(leases: Vec<Py<Lease>>) -> Self {
        Self { leases }
    }

    fn renew(&self, py: Python<'_>) -> PyResult<()> {
        let leases: Vec<_> = self.leases.iter().map(|lease| &lease.get().inner).collect();
        run_wait(py, |interrupt| blocking::Lease::renew_all(&leases, interrupt)).map(drop)
    }

    /// Starts `renew`, and reports its end to `port`. Keep the operations until then.
    #[pyo3(signature = (port, number, /))]
    fn begin_renew(&self, port: &Port, number: u64) -> Vec<Operation> {
        let done = port.outcomes.done_callback(number);
        let completion = Arc::new(Completion(Some(Box::new(|| done(Ok(()))))));
        let begin = |lease: &Py<Lease>| {
            let completion = completion.clone();
            lease.get().inner.begin_renew(move |_| drop(completion)).ok()
        };
        self.leases.iter().filter_map(begin).map(Operation::from).collect()
    }
}
