//! Several leases as one, and the reports of their losses.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use fencelock::{LossReason, SetEnd};
use fencelock_bridge::{Event, Outcome, queue};
use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::error::to_exception;
use crate::fenced::build_call;
use crate::lease::{Lease, run_release};
use crate::options::from_seconds;
use crate::port::Port;

/// Several leases as one. It only refers to them, so dropping it releases nothing.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct LeaseSet {
    inner: fencelock::LeaseSet,
}

#[pymethods]
impl LeaseSet {
    #[new]
    #[pyo3(signature = (leases, /))]
    #[expect(clippy::needless_pass_by_value, reason = "PyO3 extracts a list only as a `Vec`")]
    fn new(leases: Vec<Py<Lease>>) -> Self {
        Self { inner: fencelock::LeaseSet::new(leases.iter().map(|lease| &lease.get().inner)) }
    }

    fn is_held(&self) -> bool {
        self.inner.is_held()
    }

    /// The time until the first lease ends if none is renewed, in seconds.
    fn remaining(&self) -> f64 {
        self.inner.remaining().as_secs_f64()
    }

    /// The reason of the first loss.
    fn lost_reason(&self) -> Option<&'static str> {
        self.inner.check().err()?.loss().map(LossReason::name)
    }

    /// The indexes of the lost leases.
    fn lost_indexes(&self) -> Vec<usize> {
        self.inner.losses().into_iter().map(|(index, _)| index).collect()
    }

    fn check(&self, py: Python<'_>) -> PyResult<()> {
        self.inner.check().map_err(|error| to_exception(py, &error))
    }

    /// Releases the leases that are left. If that succeeds, it returns the log events that the caller
    /// has to write.
    #[pyo3(signature = (is_scope_end, /))]
    fn release(&self, py: Python<'_>, is_scope_end: bool) -> PyResult<Option<Vec<Py<PyAny>>>> {
        let end = if is_scope_end { SetEnd::Leave } else { SetEnd::Release };
        run_release(py, |interrupt| self.inner.release_with(end, interrupt))
    }

    /// Starts `release`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, /))]
    fn begin_release(&self, port: &Port, number: u64) {
        let done = || port.outcomes.done_callback(number);
        let event_loop = Some(port.event_loop());
        if let Some(result) = self.inner.begin_release(event_loop, SetEnd::Release, None, done()) {
            done()(result);
        }
    }

    /// Starts the release at the end of a `with`. If no server's response is needed, it returns
    /// true or raises at once. Otherwise it returns false, and sends the outcome to `port`, within
    /// `limit` seconds if that is given.
    #[pyo3(signature = (port, number, limit=None, /))]
    fn begin_leave(
        &self,
        py: Python<'_>,
        port: &Port,
        number: u64,
        limit: Option<f64>,
    ) -> PyResult<bool> {
        let limit = limit.map(|time| from_seconds(py, time)).transpose()?;
        let done = port.outcomes.done_callback(number);
        let event_loop = port.event_loop();
        let Some(result) = self.inner.begin_release(Some(event_loop), SetEnd::Leave, limit, done)
        else {
            return Ok(false);
        };
        // The Python caller will not await this release, so it won't schedule a flush of the loop's
        // queued requests. Send them now.
        if event_loop.take_unsent() {
            event_loop.flush();
        }
        result.map(|()| true).map_err(|error| to_exception(py, &error))
    }

    /// Releases the leases that are left in the background. No outcome is sent.
    pub(crate) fn give_back(&self) {
        self.inner.give_back(None);
    }

    /// Records this set's losses in `watch`, which must be unused. Pushes `Event::Lost(id)` for
    /// Python's event thread when [`LossWatch::take`] has something new to return: a loss, or the
    /// end of the reports.
    #[pyo3(signature = (id, watch, /))]
    fn watch(&self, id: u64, watch: &LossWatch) {
        watch.start(&self.inner, move || queue().push(Event::Lost(id)));
    }

    /// Records this set's losses in `watch`, which must be unused. Sends an outcome with this
    /// `number` to `port` when [`LossWatch::take`] has something new to return: a loss, or the end
    /// of the reports.
    #[pyo3(signature = (port, number, watch, /))]
    fn begin_watch(&self, port: &Port, number: u64, watch: &LossWatch) {
        let outcomes = port.outcomes.clone();
        watch.start(&self.inner, move || outcomes.send((number, Ok(Outcome::Done))));
    }

    /// Checks the set, and returns the words that follow the fenced script in `EVALSHA`.
    #[pyo3(signature = (mark, commands, /))]
    fn fenced_call<'py>(
        &self,
        mark: Option<&Bound<'py, PyAny>>,
        commands: &Bound<'py, PyTuple>,
    ) -> PyResult<Bound<'py, PyTuple>> {
        build_call(mark, commands, |mark, commands| self.inner.fenced_call(mark, commands))
    }

    /// Raises the error that the status in the script's reply stands for, if any.
    #[pyo3(signature = (status, failure, /))]
    fn check_fenced_status(&self, py: Python<'_>, status: i64, failure: &[u8]) -> PyResult<()> {
        self.inner
            .fenced_status(status, &String::from_utf8_lossy(failure))
            .map_err(|error| to_exception(py, &error))
    }
}

/// What has happened to a set since Python last asked.
#[derive(Debug, Default)]
struct News {
    lost_indexes: Vec<usize>,
    /// Whether no further loss will be reported, as the set was released or dropped.
    has_ended: bool,
}

fn lock(news: &Mutex<News>) -> MutexGuard<'_, News> {
    news.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The engine's side of a [`LossWatch`]. The engine drops it when the reports end.
struct Reporter<F: Fn()> {
    news: Arc<Mutex<News>>,
    wake: F,
}

impl<F: Fn()> Reporter<F> {
    /// Applies `change` to the news, and wakes Python. If earlier losses are still waiting to be
    /// taken, Python has been woken already, and is not woken again.
    fn report(&self, change: impl FnOnce(&mut News)) {
        let mut news = lock(&self.news);
        let is_first = news.lost_indexes.is_empty();
        change(&mut news);
        drop(news);
        if is_first {
            (self.wake)();
        }
    }
}

impl<F: Fn()> Drop for Reporter<F> {
    fn drop(&mut self) {
        self.report(|news| news.has_ended = true);
    }
}

/// Stores the losses of one set until Python takes them. The reports end when this object is
/// garbage-collected.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug, Default)]
pub(crate) struct LossWatch {
    news: Arc<Mutex<News>>,
    registration: OnceLock<fencelock::LossWatch>,
}

#[pymethods]
impl LossWatch {
    #[new]
    fn new() -> Self {
        Self::default()
    }

    /// Returns the indexes of the leases that were lost since the last call, and whether the reports
    /// have ended.
    fn take(&self) -> (Vec<usize>, bool) {
        let mut news = lock(&self.news);
        (std::mem::take(&mut news.lost_indexes), news.has_ended)
    }
}

impl LossWatch {
    fn start(&self, set: &fencelock::LeaseSet, wake: impl Fn() + Send + Sync + 'static) {
        self.registration.get_or_init(|| {
            let reporter = Reporter { news: self.news.clone(), wake };
            set.watch(move |index, _| reporter.report(|news| news.lost_indexes.push(index)))
        });
    }
}
