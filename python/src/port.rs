//! The queue of outcomes of an event loop (asyncio's, or a hub of greenlets), and its operations.

use std::sync::{Mutex, PoisonError};

use fencelock::{Descriptor, Error, EventLoop, LossReason, completion};
use fencelock_bridge::{Completions, Event, Outcome, Sender};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::calls::check_running;
use crate::client::inspection_parts;
use crate::error::to_exception;
use crate::events;
use crate::lease::Lease;
use crate::options::to_seconds;

/// An outcome with its operation's number. Python's extra variant is the process's next event.
type Numbered = fencelock_bridge::Numbered<u64, Option<Event>>;

/// The queue of outcomes of one event loop. A closed loop drops its reader, and with it the port.
/// Leases that arrive later are released.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct Port {
    queue: Completions<Numbered>,
    /// The sender for the operations' outcomes.
    pub(crate) outcomes: Sender<Numbered>,
}

#[pymethods]
impl Port {
    #[new]
    fn new() -> PyResult<Self> {
        let queue = Completions::new()?;
        let outcomes = queue.sender();
        Ok(Self { queue, outcomes })
    }

    /// The descriptor that is readable when there is something to fetch.
    fn fileno(&self) -> Descriptor {
        self.queue.descriptor()
    }

    /// Processes pending I/O, and returns the outcomes: the operation's number, whether it failed,
    /// and its result or exception.
    fn fetch(&self, py: Python<'_>) -> PyResult<Vec<(u64, bool, Py<PyAny>)>> {
        let outcomes = self.queue.fetch().into_iter();
        outcomes
            .map(|(number, outcome)| {
                let failure = outcome.is_err();
                Ok((number, failure, to_python(py, outcome)?))
            })
            .collect()
    }

    /// Whether to call `flush` at the end of this iteration of the loop.
    fn take_unsent(&self) -> bool {
        self.queue.event_loop().take_unsent()
    }

    /// Sends the buffered requests.
    fn flush(&self) {
        self.queue.event_loop().flush();
    }
}

fn to_python(
    py: Python<'_>,
    outcome: Result<Outcome<Option<Event>>, Error>,
) -> PyResult<Py<PyAny>> {
    match outcome {
        Ok(Outcome::Done | Outcome::Busy | Outcome::Custom(None)) => Ok(py.None()),
        Ok(Outcome::Granted(lease)) => Lease::from(lease).into_py_any(py),
        Ok(Outcome::Inspected(seen)) => inspection_parts(seen).into_py_any(py),
        Ok(Outcome::WasHeld(was_held)) => was_held.into_py_any(py),
        Ok(Outcome::HeldFor(valid)) => valid.map(to_seconds).into_py_any(py),
        Ok(Outcome::Ended(reason)) => reason.map(LossReason::name).into_py_any(py),
        Ok(Outcome::Custom(Some(event))) => events::to_python(py, event),
        Err(error) => Ok(to_exception(py, &error).into_value(py).into_any()),
    }
}

impl Port {
    pub(crate) fn event_loop(&self) -> &EventLoop {
        self.queue.event_loop()
    }
}

/// A running operation of an event loop. It is cancelled when this object is collected.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct Operation(Mutex<Option<completion::Operation>>);

#[pymethods]
impl Operation {
    /// Cancels the operation, unless its outcome is already on the queue.
    fn cancel(&self) {
        drop(self.0.lock().unwrap_or_else(PoisonError::into_inner).take());
    }
}

/// Begins an operation. It is refused when the interpreter is about to exit.
pub(crate) fn begin_operation(
    py: Python<'_>,
    begin: impl FnOnce() -> Result<completion::Operation, Error>,
) -> PyResult<Operation> {
    check_running(py)?;
    let operation = begin().map_err(|error| to_exception(py, &error))?;
    Ok(Operation(Mutex::new(Some(operation))))
}
