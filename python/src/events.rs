//! The queue of events, which one thread of Python reads.

use fencelock::fork_generation;
use fencelock_bridge::{Event, Outcome, log, queue};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::port::{Custom, Port};
use tracing::Level;
use tracing::level_filters::LevelFilter;

/// Waits for the next event: `("lost", id)` or `("log", level, message, fields)`. Returns `None`
/// after the queue was stopped.
#[pyfunction]
pub(crate) fn next_event(py: Python<'_>) -> PyResult<Option<Py<PyAny>>> {
    py.detach(|| queue().next()).map(|event| to_python(py, event)).transpose()
}

/// Sends the result of `next_event` to `port`, without blocking.
#[pyfunction]
#[pyo3(signature = (port, number, /))]
pub(crate) fn begin_next_event(port: &Port, number: u64) {
    let send = port.outcomes.callback(number, |event: Option<Event>| {
        event.map(Custom::Event).map_or(Outcome::Done, Outcome::Custom)
    });
    queue().next_then(move |event| send(Ok(event)));
}

pub(crate) fn to_python(py: Python<'_>, event: Event) -> PyResult<Py<PyAny>> {
    match event {
        Event::Lost(id) => ("lost", id).into_py_any(py),
        Event::Log(record) => {
            let level = match record.level {
                Level::ERROR => 40,
                Level::WARN => 30,
                Level::INFO => 20,
                _ => 10,
            };
            ("log", level, record.message, record.fields).into_py_any(py)
        }
    }
}

/// Returns the fork generation, which differs between a process and its forked child.
#[pyfunction]
#[pyo3(name = "fork_generation")]
pub(crate) fn generation() -> u64 {
    fork_generation()
}

/// Stops the queue: the reader gets the remaining events, and then `None`.
#[pyfunction]
pub(crate) fn stop_events() {
    queue().stop();
}

/// Forwards log records of at least this level of Python's `logging`.
#[pyfunction]
#[pyo3(signature = (level, /))]
pub(crate) fn forward_log(level: i32) {
    log::set_level(match level {
        ..=10 => LevelFilter::DEBUG,
        11..=20 => LevelFilter::INFO,
        21..=30 => LevelFilter::WARN,
        31..=40 => LevelFilter::ERROR,
        _ => LevelFilter::OFF,
    });
}
