//! Calls a Python function when a blocking acquire has waited for long, without another thread.

use std::time::{Duration, Instant};

use pyo3::prelude::*;

use crate::calls::{Interrupt, is_exiting};
use crate::options::from_seconds;

/// A function that the waiting thread calls. It returns the seconds until its next call, or
/// `None`. Its exception ends the wait.
#[derive(Default)]
pub(crate) struct LongWait {
    pending: Option<(Instant, Py<PyAny>)>,
    raised: Option<PyErr>,
}

impl LongWait {
    pub(crate) fn after(delay: Duration, function: Py<PyAny>) -> Self {
        Self { pending: Instant::now().checked_add(delay).map(|due| (due, function)), raised: None }
    }

    /// Runs a wait, whose polls of `interrupt` also call the function when it is due.
    pub(crate) fn watch<T>(
        &mut self,
        mut interrupt: Interrupt<'_>,
        wait: impl FnOnce(Interrupt<'_>) -> T,
    ) -> T {
        if self.pending.is_none() {
            return wait(interrupt);
        }
        wait(Some(&mut || {
            let due = self.pending.take_if(|(due, _)| *due <= Instant::now() && !is_exiting());
            if let Some((_, function)) = due {
                self.raised = Python::attach(|py| self.call(py, function).err());
            }
            self.raised.is_some() || interrupt.as_mut().is_some_and(|interrupt| interrupt())
        }))
    }

    fn call(&mut self, py: Python<'_>, function: Py<PyAny>) -> PyResult<()> {
        if let Some(delay) = function.bind(py).call0()?.extract::<Option<f64>>()? {
            *self = Self::after(from_seconds(py, delay)?, function);
        }
        Ok(())
    }

    /// Returns the function's exception, if any. A lease that arrived in spite of it is dropped.
    pub(crate) fn finish<T>(&mut self, outcome: PyResult<T>) -> PyResult<T> {
        self.raised.take().map_or(outcome, Err)
    }
}
