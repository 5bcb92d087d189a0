//! A lease: a lock that is held.

use std::ffi::c_ulong;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use fencelock::{Error, LossReason, blocking};
use fencelock_bridge::{Event, Outcome, log, queue};
use pyo3::exceptions::PyResourceWarning;
use pyo3::prelude::*;

use crate::calls::{Interrupt, run_detached, run_wait, with_signal_checks};
use crate::error::to_exception;
use crate::events::to_python;
use crate::hooks::call_hook;
use crate::interpreter::Thread;
use crate::options::from_seconds;
use crate::port::{Custom, Operation, Port, begin_operation};

#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) inner: blocking::Lease,
    /// Whether the lease has reached the caller. If not, as after Ctrl-C, dropping it releases the
    /// lock.
    has_reached_caller: AtomicBool,
    /// The thread that acquired the lock.
    thread: Thread,
    /// The task, request or thread that acquired the lock, as `_scopes/_work.py` describes it.
    work: Mutex<Option<Py<PyAny>>>,
}

impl From<blocking::Lease> for Lease {
    fn from(inner: blocking::Lease) -> Self {
        Self {
            inner,
            has_reached_caller: AtomicBool::new(false),
            thread: Thread::current(),
            work: Mutex::default(),
        }
    }
}

impl Lease {
    fn locked_work(&self) -> MutexGuard<'_, Option<Py<PyAny>>> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[pymethods]
impl Lease {
    #[getter]
    fn name(&self) -> &str {
        self.inner.name()
    }

    #[getter]
    fn replicas(&self) -> u32 {
        self.inner.replicas()
    }

    #[getter]
    fn slot(&self) -> u16 {
        self.inner.slot()
    }

    #[getter]
    fn fence(&self) -> u64 {
        self.inner.fence()
    }

    /// The time that the acquire spent in the queue, in seconds.
    #[getter]
    fn waited(&self) -> f64 {
        self.inner.waited().as_secs_f64()
    }

    /// Whether an acquire on a port may return this lease. Call it when the acquire's caller runs
    /// again. If it is false, the lease is only an offer or has ended: call `begin_resume`.
    fn accept(&self) -> bool {
        self.inner.accept()
    }

    /// Continues the acquire whose lease was not accepted. The outcome is that of the acquire.
    #[pyo3(signature = (port, number, /))]
    fn begin_resume(&self, py: Python<'_>, port: &Port, number: u64) -> PyResult<Operation> {
        begin_operation(py, || self.inner.begin_resume(port.outcomes.try_acquire_callback(number)))
    }

    /// The lease of the next lock that was acquired together with this one.
    fn take_other(&self) -> Option<Self> {
        self.inner.take_other().map(Self::from)
    }

    /// Whether the job of this lease was done before.
    #[getter]
    fn is_done(&self) -> bool {
        self.inner.is_done()
    }

    /// Records that the job is done.
    fn mark_done(&self, py: Python<'_>) -> PyResult<()> {
        run_wait(py, |interrupt| self.inner.mark_done_with(interrupt))
    }

    /// Starts `mark_done`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, /))]
    fn begin_mark_done(&self, py: Python<'_>, port: &Port, number: u64) -> PyResult<Operation> {
        begin_operation(py, || self.inner.begin_mark_done(port.outcomes.done_callback(number)))
    }

    fn is_held(&self) -> bool {
        self.inner.is_held()
    }

    /// The time until the lease ends if it is not renewed, in seconds.
    fn remaining(&self) -> f64 {
        self.inner.remaining().as_secs_f64()
    }

    fn lost_reason(&self) -> Option<&'static str> {
        self.inner.loss().map(LossReason::name)
    }

    fn check(&self, py: Python<'_>) -> PyResult<()> {
        self.inner.check().map_err(|error| to_exception(py, &error))
    }

    fn renew(&self, py: Python<'_>) -> PyResult<()> {
        run_wait(py, |interrupt| self.inner.renew_with(interrupt))
    }

    /// Releases the lease. If that succeeds, it returns the log events that the caller has to write.
    fn release(&self, py: Python<'_>) -> PyResult<Option<Vec<Py<PyAny>>>> {
        run_release(py, |interrupt| self.inner.release_with(interrupt))
    }

    /// Ends the lease, and returns the text that adopts it within `keep` seconds.
    #[pyo3(signature = (keep, /))]
    fn detach(&self, py: Python<'_>, keep: Option<f64>) -> PyResult<String> {
        let keep = keep.map(|time| from_seconds(py, time)).transpose()?;
        run_wait(py, |interrupt| self.inner.detach_with(keep, interrupt))
    }

    /// Starts `detach`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, keep, /))]
    fn begin_detach(
        &self,
        py: Python<'_>,
        port: &Port,
        number: u64,
        keep: Option<f64>,
    ) -> PyResult<Operation> {
        let keep = keep.map(|time| from_seconds(py, time)).transpose()?;
        let done = port.outcomes.callback(number, |text| Outcome::Custom(Custom::Text(text)));
        begin_operation(py, || self.inner.begin_detach(keep, done))
    }

    /// Checks the lease for a fenced call, and returns the lock's name with the client's prefix.
    #[pyo3(signature = (has_mark, /))]
    fn fenced_name(&self, py: Python<'_>, has_mark: bool) -> PyResult<String> {
        self.inner.fenced_name(has_mark).map_err(|error| to_exception(py, &error))
    }

    /// Has the server confirm the lease soon, as Redis has refused its fence.
    fn confirm(&self) {
        self.inner.confirm();
    }

    /// Releases the lease if the client keeps the lock for its next caller (`linger`). Otherwise it
    /// does nothing, and returns false.
    fn hand_on(&self, py: Python<'_>) -> PyResult<bool> {
        let released =
            self.inner.hand_on().transpose().map_err(|error| to_exception(py, &error))?;
        Ok(released.is_some())
    }

    /// Ends the lease's scope, if that needs no wait for a response. Otherwise it does nothing, and
    /// returns false. The release goes out on this port's connection, or on the thread's.
    #[pyo3(signature = (port, /))]
    fn leave_at_once(&self, port: Option<&Port>) -> bool {
        self.inner.leave_at_once(port.map(Port::event_loop))
    }

    /// Starts `renew`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, /))]
    fn begin_renew(&self, py: Python<'_>, port: &Port, number: u64) -> PyResult<Operation> {
        begin_operation(py, || self.inner.begin_renew(port.outcomes.done_callback(number)))
    }

    /// Starts `release`, and sends its outcome to `port`, within `limit` seconds if that is given.
    #[pyo3(signature = (port, number, limit=None, /))]
    fn begin_release(
        &self,
        py: Python<'_>,
        port: &Port,
        number: u64,
        limit: Option<f64>,
    ) -> PyResult<()> {
        let limit = limit.map(|time| from_seconds(py, time)).transpose()?;
        self.inner
            .begin_release(port.event_loop(), limit, port.outcomes.done_callback(number))
            .map_err(|error| to_exception(py, &error))
    }

    /// When the lease ends, sends the reason of the loss to `port`, or `None` after a release.
    #[pyo3(signature = (port, number, /))]
    fn begin_watch(&self, py: Python<'_>, port: &Port, number: u64) -> PyResult<Operation> {
        begin_operation(py, || Ok(self.inner.begin_watch(port.outcomes.lease_end_callback(number))))
    }

    /// Sends the reason of a loss to `port`. After a release, nothing is sent.
    #[pyo3(signature = (port, number, /))]
    fn watch_loss(&self, port: &Port, number: u64) {
        let lost = port.outcomes.lease_end_callback(number);
        self.inner.watch_loss(move |reason| lost(Some(reason)));
    }

    /// Releases the lease in the background. No outcome is sent.
    pub(crate) fn give_back(&self) {
        self.inner.give_back();
    }

    /// The value of the lock's key on Redis. It is a secret.
    fn owner_token(&self) -> String {
        self.inner.owner_token()
    }

    /// Ends the lease without a release: the lock stays taken until it expires.
    fn abandon(&self) {
        self.inner.abandon();
    }

    /// Pushes an event with this number when the lease is lost.
    #[pyo3(signature = (id, /))]
    fn watch(&self, id: u64) {
        self.inner.on_lost(move |_| queue().push(Event::Lost(id)));
    }

    /// The thread that acquired the lock; `None` if it has ended.
    #[getter]
    fn thread(&self) -> Option<c_ulong> {
        self.thread.number()
    }

    /// Whether the calling thread acquired the lock. Its greenlets count as that thread.
    fn is_from_this_thread(&self) -> bool {
        self.thread.number() == Thread::current().number()
    }

    #[getter]
    fn has_reached_caller(&self) -> bool {
        self.has_reached_caller.load(Ordering::Relaxed)
    }

    #[setter]
    fn set_has_reached_caller(&self, value: bool) {
        self.has_reached_caller.store(value, Ordering::Relaxed);
    }

    #[getter]
    fn work(&self, py: Python<'_>) -> Option<Py<PyAny>> {
        self.locked_work().as_ref().map(|work| work.clone_ref(py))
    }

    #[setter]
    fn set_work(&self, work: Option<Py<PyAny>>) {
        *self.locked_work() = work;
    }

    /// Marks this lease and the others as the caller's, in one step that no signal can interrupt.
    #[setter]
    fn set_has_reached_caller_with(&self, others: Vec<Py<Self>>) {
        for lease in others {
            lease.get().set_has_reached_caller(true);
        }
        self.set_has_reached_caller(true);
    }
}

/// Runs a blocking release. If that succeeds, it returns the log events that the caller has to write.
pub(crate) fn run_release(
    py: Python<'_>,
    release: impl FnOnce(Interrupt<'_>) -> Result<(), Error> + Send,
) -> PyResult<Option<Vec<Py<PyAny>>>> {
    let (released, records) = log::collect(|| {
        with_signal_checks(py, |interrupt| run_detached(py, || release(interrupt)))
    });
    if released.is_ok() && !records.is_empty() {
        let events = records.into_iter().map(|record| to_python(py, Event::Log(record)));
        return events.collect::<PyResult<_>>().map(Some);
    }
    for record in records {
        queue().push(Event::Log(record));
    }
    released.map(|()| None)
}

/// A lease that was garbage-collected while it was held.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct ForgottenLease(fencelock::ForgottenLease);

#[pymethods]
impl ForgottenLease {
    fn awaits_end_of_work(&self) -> bool {
        self.0.awaits_end_of_work()
    }

    fn end_work(&self) {
        self.0.end_work();
    }
}

/// Garbage-collecting a lease that has reached the program does not release it, as the work under
/// it may go on. The package reports the end of that work, and a `ResourceWarning` names the lock.
impl Drop for Lease {
    fn drop(&mut self) {
        if !self.has_reached_caller() || !self.inner.is_held() {
            return;
        }
        let forgotten = self.inner.forget().filter(fencelock::ForgottenLease::awaits_end_of_work);
        let work = self.locked_work().take();
        Python::attach(|py| {
            // Python may collect at any moment, even while an exception is propagating.
            let pending_error = PyErr::take(py);
            let reported = work.zip(forgotten).map_or(Ok(()), |(work, forgotten)| {
                call_hook(py, "report_end_of_work", (work, ForgottenLease(forgotten)))
            });
            for result in [reported, warn_discarded(py, self.inner.name())] {
                result.unwrap_or_else(|error| error.write_unraisable(py, None));
            }
            if let Some(error) = pending_error {
                error.restore(py);
            }
        });
    }
}

fn warn_discarded(py: Python<'_>, name: &str) -> PyResult<()> {
    let text = format!(
        "the lease of lock {name:?} was discarded without release, so the lock stays taken for its \
         TTL or longer; use `with`, or call release()"
    );
    let category = py.get_type::<PyResourceWarning>();
    py.import("warnings")?.call_method1("warn", (text, category)).map(drop)
}
