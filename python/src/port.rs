//! The queue of outcomes of an event loop (asyncio's, or a hub of greenlets), and its operations.

use std::sync::{Mutex, PoisonError};

use fencelock::{Descriptor, Error, EventLoop, LossReason, completion};
use fencelock_bridge::{Completions, Event, Outcome, Sender};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::calls::check_running;
use crate::client::{inspection_parts, listing_parts};
use crate::error::to_exception;
use crate::events;
use crate::fenced_file::FencedFile;
use crate::lease::Lease;
use crate::options::to_seconds;

/// An outcome with its operation's number.
type Numbered = fencelock_bridge::Numbered<u64, Custom>;

/// The outcomes that only Python has. `Debug` hides them, as some are secrets.
pub(crate) enum Custom {
    /// The process's next event.
    Event(Event),
    /// The text of a detached lease.
    Text(String),
    /// A fenced file that was opened.
    File(fencelock::FencedFile),
    /// The content of a fenced file.
    Content(Vec<u8>),
}

impl std::fmt::Debug for Custom {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Custom(..)")
    }
}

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

fn to_python(py: Python<'_>, outcome: Result<Outcome<Custom>, Error>) -> PyResult<Py<PyAny>> {
    match outcome {
        Ok(Outcome::Done | Outcome::Busy) => Ok(py.None()),
        Ok(Outcome::Granted(lease)) => Lease::from(lease).into_py_any(py),
        Ok(Outcome::Inspected(seen)) => inspection_parts(seen).into_py_any(py),
        Ok(Outcome::Listed(locks)) => listing_parts(locks).into_py_any(py),
        Ok(Outcome::WasHeld(was_held)) => was_held.into_py_any(py),
        Ok(Outcome::HeldFor(valid)) => valid.map(to_seconds).into_py_any(py),
        Ok(Outcome::Ended(reason)) => reason.map(LossReason::name).into_py_any(py),
        Ok(Outcome::Custom(Custom::Event(event))) => events::to_python(py, event),
        Ok(Outcome::Custom(Custom::Text(text))) => text.into_py_any(py),
        Ok(Outcome::Custom(Custom::File(file))) => FencedFile(file).into_py_any(py),
        Ok(Outcome::Custom(Custom::Content(content))) => content.into_py_any(py),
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

impl From<completion::Operation> for Operation {
    fn from(operation: completion::Operation) -> Self {
        Self(Mutex::new(Some(operation)))
    }
}

#[pymethods]
impl Operation {
    /// Cancels the operation. A lease that is already on the queue is released.
    fn cancel(&self) {
        let operation = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(operation) = operation {
            operation.cancel();
        }
    }
}

/// Begins an operation. It is refused when the interpreter is about to exit.
pub(crate) fn begin_operation(
    py: Python<'_>,
    begin: impl FnOnce() -> Result<completion::Operation, Error>,
) -> PyResult<Operation> {
    check_running(py)?;
    begin().map(Operation::from).map_err(|error| to_exception(py, &error))
}
