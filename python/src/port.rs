//! The queue of outcomes of an event loop (asyncio's, or a hub of greenlets), and its operations.

use std::sync::{Mutex, PoisonError};

use fencelock::{Descriptor, Error, EventLoop, LossReason, completion};
use fencelock_bridge::{Completions, Event, Outcome, Sender};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::calls::check_running;
use crate::client::inspection_parts;
use crate::error::failed;
use crate::events;
use crate::lease::Lease;
use crate::options::to_seconds;

/// An outcome with its number. Python has one more kind: the next event of the process.
type Numbered = fencelock_bridge::Numbered<u64, Option<Event>>;

/// The outcomes that wait for their loop. A closed loop drops its reader, and the port with it.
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

    /// Takes the loop's turn, and returns the outcomes: the operation's number, whether it failed,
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

    /// Sends the gathered requests.
    fn flush(&self) {
        self.queue.event_loop().flush();
    }
}

fn to_python(
    py: Python<'_>,
    outcome: Result<Outcome<Option<Event>>, Error>,
) -> PyResult<Py<PyAny>> {
    match outcome {
        Ok(Outcome::Done | Outcome::Busy | Outcome::Own(None)) => Ok(py.None()),
        Ok(Outcome::Granted(lease)) => Lease::from(lease).into_py_any(py),
        Ok(Outcome::Seen(seen)) => inspection_parts(seen).into_py_any(py),
        Ok(Outcome::Forced(was_held)) => was_held.into_py_any(py),
        Ok(Outcome::Held(valid)) => valid.map(to_seconds).into_py_any(py),
        Ok(Outcome::Ended(reason)) => reason.map(LossReason::name).into_py_any(py),
        Ok(Outcome::Own(Some(event))) => events::to_python(py, event),
        Err(error) => Ok(failed(py, &error).into_value(py).into_any()),
    }
}

impl Port {
    pub(crate) fn event_loop(&self) -> &EventLoop {
        self.queue.event_loop()
    }
}

/// An operation that is under way for a loop. Collecting this object cancels it.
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
pub(crate) fn begun(
    py: Python<'_>,
    begin: impl FnOnce() -> Result<completion::Operation, Error>,
) -> PyResult<Operation> {
    check_running(py)?;
    let operation = begin().map_err(|error| failed(py, &error))?;
    Ok(Operation(Mutex::new(Some(operation))))
}
