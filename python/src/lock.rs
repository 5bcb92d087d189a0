//! A lock: its name and options.

use fencelock::{ErrorKind, Expiry, LockSettings, OptionValue, blocking};
use pyo3::prelude::*;
use pyo3::types::{PyFloat, PyString};

use crate::calls::{check_running, run_checked_wait, run_wait};
use crate::client::Client;
use crate::error::to_exception;
use crate::lease::Lease;
use crate::options::{from_seconds, text};
use crate::port::{Operation, Port, begin_operation};

#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct Lock {
    pub(crate) inner: blocking::Lock,
}

/// The options of a lock, converted once for all locks that have them.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct Settings(LockSettings);

#[pymethods]
impl Settings {
    /// Converts pairs of an option's name and its value. A float is a time in seconds.
    #[new]
    #[pyo3(signature = (options, /))]
    fn new(py: Python<'_>, options: Vec<(String, Bound<'_, PyAny>)>) -> PyResult<Self> {
        let mut settings = LockSettings::default();
        for (name, value) in options {
            let done = if let Ok(value) = value.cast::<PyString>() {
                settings.set(&name, OptionValue::Bytes(text(value)?.as_bytes()))
            } else {
                let scale = if value.is_instance_of::<PyFloat>() { 1000.0 } else { 1.0 };
                settings.set(&name, OptionValue::Number(value.extract::<f64>()? * scale))
            };
            done.map_err(|error| to_exception(py, &error))?;
        }
        Ok(Self(settings))
    }

    /// Creates a lock with these options, and validates it.
    #[pyo3(signature = (client, name, /))]
    fn lock(&self, py: Python<'_>, client: &Client, name: &Bound<'_, PyString>) -> PyResult<Lock> {
        let inner = client.inner.lock(text(name)?).settings(&self.0);
        inner.check().map_err(|error| to_exception(py, &error))?;
        Ok(Lock { inner })
    }
}

#[pymethods]
impl Lock {
    /// Returns this lock with the options that drop-ins need. An infinite `expiry` means no expiry.
    #[pyo3(signature = (expiry, token, outage, replaces, poll_interval=None, /))]
    fn for_drop_in(
        &self,
        py: Python<'_>,
        expiry: Option<f64>,
        token: Option<&[u8]>,
        outage: Option<f64>,
        replaces: Option<String>,
        poll_interval: Option<f64>,
    ) -> PyResult<Self> {
        let settings = LockSettings {
            drop_in: true,
            expiry: expiry.map(|time| Expiry::from_millis(time * 1000.0)),
            token: token.map(Into::into),
            outage: outage.map(|time| from_seconds(py, time)).transpose()?,
            replaces,
            poll_interval: poll_interval.map(|time| from_seconds(py, time)).transpose()?,
            ..LockSettings::default()
        };
        let inner = self.inner.clone().settings(&settings);
        inner.check().map_err(|error| to_exception(py, &error))?;
        Ok(Self { inner })
    }

    /// Returns the lock whose acquire takes over the detached lease with this text.
    #[pyo3(signature = (text, /))]
    fn adopting(&self, py: Python<'_>, text: &str) -> PyResult<Self> {
        let adopt = Some(text.as_bytes().into());
        let inner = self.inner.clone().settings(&LockSettings { adopt, ..LockSettings::default() });
        inner.check().map_err(|error| to_exception(py, &error))?;
        Ok(Self { inner })
    }

    /// Joins this lock with others. An acquire returns the lease of this one, which has the others.
    #[pyo3(signature = (others, /))]
    fn with_others(&self, py: Python<'_>, others: Vec<Bound<'_, Self>>) -> PyResult<Self> {
        let inner =
            self.inner.clone().and(others.into_iter().map(|other| other.get().inner.clone()));
        inner.check().map_err(|error| to_exception(py, &error))?;
        Ok(Self { inner })
    }

    /// Makes the lock of a job that runs once for each tick. The end of the job is remembered for
    /// `keep` seconds.
    #[pyo3(signature = (tick, keep, /))]
    fn once(
        &self,
        py: Python<'_>,
        tick: &Bound<'_, PyString>,
        keep: Option<f64>,
    ) -> PyResult<Self> {
        let keep = keep.map(|time| from_seconds(py, time)).transpose()?;
        let inner = self.inner.clone().once(&text(tick)?, keep);
        inner.check().map_err(|error| to_exception(py, &error))?;
        Ok(Self { inner })
    }

    /// Makes the lock of a job that runs once in each `period` of seconds.
    #[pyo3(signature = (period, /))]
    fn every(&self, py: Python<'_>, period: f64) -> PyResult<Self> {
        let every = Some(from_seconds(py, period)?);
        let inner = self.inner.clone().settings(&LockSettings { every, ..LockSettings::default() });
        inner.check().map_err(|error| to_exception(py, &error))?;
        Ok(Self { inner })
    }

    /// The timeout in seconds of a wait inside a transaction, if the program gives none.
    #[getter]
    fn timeout_in_transaction(&self) -> Option<f64> {
        self.inner.timeout_in_transaction().map(|time| time.as_secs_f64())
    }

    #[getter]
    fn name(&self) -> &str {
        self.inner.name()
    }

    /// Acquires the lock, and waits up to `timeout` seconds, or without limit. `checked` is the
    /// Python-level lock object, if this wait could prevent the program from exiting.
    #[pyo3(signature = (timeout, checked, /))]
    fn acquire(
        &self,
        py: Python<'_>,
        timeout: Option<f64>,
        checked: Option<Py<PyAny>>,
    ) -> PyResult<Lease> {
        let timeout = timeout.map(|time| from_seconds(py, time)).transpose()?;
        let checked = move || checked.as_ref().map(|lock| lock.clone_ref(py));
        let mut lease = run_checked_wait(py, checked(), |interrupt| {
            self.inner.acquire_with(timeout, interrupt)
        })?;
        // Another thread may have held the GIL for so long since the grant that the lease has
        // ended.
        while !lease.accept() {
            lease = run_checked_wait(py, checked(), |interrupt| lease.resume_with(interrupt))?;
        }
        Ok(lease.into())
    }

    /// Acquires the lock if it is free. The server has `within` seconds to respond.
    #[pyo3(signature = (within, /))]
    fn try_acquire(&self, py: Python<'_>, within: Option<f64>) -> PyResult<Option<Lease>> {
        let within = within.map(|time| from_seconds(py, time)).transpose()?;
        let mut lease = run_wait(py, |interrupt| self.inner.try_acquire_with(within, interrupt))?;
        // Another thread may have held the GIL for so long since the grant that the lease has
        // ended.
        while let Some(ended) = lease.take_if(|lease| !lease.accept()) {
            lease = run_wait(py, |interrupt| match ended.resume_with(interrupt) {
                Err(error) if error.kind() == ErrorKind::AcquireTimeout => Ok(None),
                resumed => resumed.map(Some),
            })?;
        }
        Ok(lease.map(Lease::from))
    }

    /// Acquires the lock if this client keeps it and no caller holds it.
    fn take_lingering(&self, py: Python<'_>) -> PyResult<Option<Lease>> {
        check_running(py)?;
        Ok(self.inner.take_lingering().map(Lease::from))
    }

    /// Starts `acquire`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, timeout, /))]
    fn begin_acquire(
        &self,
        py: Python<'_>,
        port: &Port,
        number: u64,
        timeout: Option<f64>,
    ) -> PyResult<Operation> {
        let timeout = timeout.map(|time| from_seconds(py, time)).transpose()?;
        begin_operation(py, || {
            self.inner.begin_acquire(
                port.event_loop(),
                timeout,
                port.outcomes.acquire_callback(number),
            )
        })
    }

    /// Starts `try_acquire`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, within, /))]
    fn begin_try_acquire(
        &self,
        py: Python<'_>,
        port: &Port,
        number: u64,
        within: Option<f64>,
    ) -> PyResult<Operation> {
        let within = within.map(|time| from_seconds(py, time)).transpose()?;
        begin_operation(py, || {
            self.inner.begin_try_acquire(
                port.event_loop(),
                within,
                port.outcomes.try_acquire_callback(number),
            )
        })
    }
}
