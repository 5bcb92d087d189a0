//! The client.

use fencelock::{ClientOptions, Holder, Inspection, TokenAction, blocking};
use pyo3::prelude::*;
use pyo3::types::PyString;

use crate::calls::{run_detached, run_wait, with_signal_checks};
use crate::error::to_exception;
use crate::options::{TlsParts, from_seconds, text, tls, to_seconds};
use crate::port::{Operation, Port, begin_operation};

#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) inner: blocking::Client,
}

/// ID, foreign, fence, TTL and remaining time in seconds, label, slot.
pub(crate) type HolderParts = (String, bool, Option<u64>, Option<f64>, Option<f64>, String, u16);

/// The holders, and the number of waiters.
pub(crate) type InspectionParts = (Vec<HolderParts>, u64);

#[pymethods]
impl Client {
    /// Connects. A lazy client connects at its first use. `credentials` is the id of a function in
    /// `fencelock/_process/_credentials.py`.
    #[new]
    #[pyo3(signature = (
        url, prefix, connect_timeout, response_timeout, tls, lazy, credentials=None,
        recovery_pause=None, danger_accept_unsafe_server=false, /
    ))]
    #[expect(clippy::too_many_arguments, reason = "each is an argument of Python's")]
    fn new(
        py: Python<'_>,
        url: &Bound<'_, PyString>,
        prefix: Option<&Bound<'_, PyString>>,
        connect_timeout: Option<f64>,
        response_timeout: Option<f64>,
        tls: Option<TlsParts<'_>>,
        lazy: bool,
        credentials: Option<u64>,
        recovery_pause: Option<f64>,
        danger_accept_unsafe_server: bool,
    ) -> PyResult<Self> {
        let url = text(url)?;
        let mut options = options(py, prefix, connect_timeout, response_timeout, tls)?
            .danger_accept_unsafe_server(danger_accept_unsafe_server);
        if let Some(time) = recovery_pause {
            options = options.recovery_pause(from_seconds(py, time)?);
        }
        if let Some(id) = credentials {
            options = options.credentials(move || crate::credentials::fetch(id));
        }
        let inner = run_wait(py, |interrupt| match interrupt {
            _ if lazy => blocking::Client::lazy(&url, options),
            Some(interrupt) => blocking::Client::connect_interruptible(&url, options, interrupt),
            None => blocking::Client::connect_with(&url, options),
        })?;
        Ok(Self { inner })
    }

    /// Whether the client has a lease that is not released.
    fn has_leases(&self) -> bool {
        self.inner.as_ref().has_leases()
    }

    /// The server's URL, without password.
    #[getter]
    fn server(&self) -> String {
        self.inner.server()
    }

    /// The TTL in seconds of a lock that sets none.
    #[getter]
    fn default_ttl(&self) -> f64 {
        self.inner.default_ttl().as_secs_f64()
    }

    /// The text before every lock's name.
    #[getter]
    fn prefix(&self) -> &str {
        self.inner.prefix()
    }

    /// The holders, and the number of waiters.
    #[pyo3(signature = (name, /))]
    fn inspect(&self, py: Python<'_>, name: &Bound<'_, PyString>) -> PyResult<InspectionParts> {
        let name = text(name)?;
        let seen = run_wait(py, |interrupt| self.inner.inspect_with(&name, interrupt))?;
        Ok(inspection_parts(seen))
    }

    /// The name and the inspection of each lock in use that matches the pattern.
    #[pyo3(signature = (pattern, limit, /))]
    fn list_locks(
        &self,
        py: Python<'_>,
        pattern: &Bound<'_, PyString>,
        limit: usize,
    ) -> PyResult<Vec<(String, InspectionParts)>> {
        let pattern = text(pattern)?;
        run_wait(py, |interrupt| self.inner.list_with(&pattern, limit, interrupt))
            .map(listing_parts)
    }

    /// Waits until the id of the lock's first holder differs from `known`, which is empty for a free
    /// lock. Returns the same as `inspect`.
    #[pyo3(signature = (name, known, /))]
    fn await_change(
        &self,
        py: Python<'_>,
        name: &str,
        known: Option<&str>,
    ) -> PyResult<InspectionParts> {
        let seen = run_wait(py, |interrupt| self.inner.await_change_with(name, known, interrupt))?;
        Ok(inspection_parts(seen))
    }

    /// Starts `await_change`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, name, known, /))]
    fn begin_await_change(
        &self,
        py: Python<'_>,
        port: &Port,
        number: u64,
        name: &str,
        known: Option<&str>,
    ) -> PyResult<Operation> {
        begin_operation(py, || {
            self.inner.begin_await_change(name, known, port.outcomes.inspect_callback(number))
        })
    }

    /// Releases a lock by force. Returns whether it was held.
    #[pyo3(signature = (name, /))]
    fn force_release(&self, py: Python<'_>, name: &Bound<'_, PyString>) -> PyResult<bool> {
        let name = text(name)?;
        run_wait(py, |interrupt| self.inner.force_release_with(&name, interrupt))
    }

    /// Acts on a lock if this token holds it. Returns for how many seconds the lock is held from the
    /// start of the call, or `None` if the token does not hold it.
    #[pyo3(signature = (name, token, action, time, outage, /))]
    fn token_action(
        &self,
        py: Python<'_>,
        name: &str,
        token: &[u8],
        action: u32,
        time: f64,
        outage: Option<f64>,
    ) -> PyResult<Option<f64>> {
        let outage = outage.map(|time| from_seconds(py, time)).transpose()?;
        let valid = run_wait(py, |interrupt| {
            let action = TokenAction::from_number(action, time * 1000.0)?;
            self.inner.token_action(name, token, action, outage, interrupt)
        })?;
        Ok(valid.map(to_seconds))
    }

    /// Starts `token_action`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, name, token, action, time, outage, /))]
    #[expect(clippy::too_many_arguments, reason = "each is an argument of Python's")]
    fn begin_token_action(
        &self,
        py: Python<'_>,
        port: &Port,
        number: u64,
        name: &str,
        token: &[u8],
        action: u32,
        time: f64,
        outage: Option<f64>,
    ) -> PyResult<Operation> {
        let outage = outage.map(|time| from_seconds(py, time)).transpose()?;
        begin_operation(py, || {
            let action = TokenAction::from_number(action, time * 1000.0)?;
            let done = port.outcomes.held_for_callback(number);
            self.inner.begin_token_action(port.event_loop(), name, token, action, outage, done)
        })
    }

    /// Releases the lease that has this owner token. Returns whether it was held.
    #[pyo3(signature = (name, token, /))]
    fn release_by_token(&self, py: Python<'_>, name: &str, token: &str) -> PyResult<bool> {
        run_wait(py, |interrupt| self.inner.release_by_token(name, token, interrupt))
    }

    /// Keeps the lease that has this owner token for at least `ttl` seconds. Returns whether it was
    /// held.
    #[pyo3(signature = (name, token, ttl, /))]
    fn renew_by_token(&self, py: Python<'_>, name: &str, token: &str, ttl: f64) -> PyResult<bool> {
        let ttl = from_seconds(py, ttl)?;
        run_wait(py, |interrupt| self.inner.renew_by_token(name, token, ttl, interrupt))
    }

    /// Starts `release_by_token`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, name, token, /))]
    fn begin_release_by_token(
        &self,
        py: Python<'_>,
        port: &Port,
        number: u64,
        name: &str,
        token: &str,
    ) -> PyResult<Operation> {
        let done = port.outcomes.was_held_callback(number);
        begin_operation(py, || {
            self.inner.begin_by_token(port.event_loop(), name, token, None, done)
        })
    }

    /// Starts `renew_by_token`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, name, token, ttl, /))]
    fn begin_renew_by_token(
        &self,
        py: Python<'_>,
        port: &Port,
        number: u64,
        name: &str,
        token: &str,
        ttl: f64,
    ) -> PyResult<Operation> {
        let (ttl, done) = (from_seconds(py, ttl)?, port.outcomes.was_held_callback(number));
        begin_operation(py, || {
            self.inner.begin_by_token(port.event_loop(), name, token, Some(ttl), done)
        })
    }

    /// Connects a lazy client.
    #[pyo3(signature = (port, number, /))]
    fn begin_connect(&self, py: Python<'_>, port: &Port, number: u64) -> PyResult<Operation> {
        begin_operation(py, || {
            self.inner.begin_connect(port.event_loop(), port.outcomes.done_callback(number))
        })
    }

    /// Starts `inspect`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, name, /))]
    fn begin_inspect(
        &self,
        py: Python<'_>,
        port: &Port,
        number: u64,
        name: &Bound<'_, PyString>,
    ) -> PyResult<Operation> {
        let name = text(name)?;
        begin_operation(py, || {
            self.inner.begin_inspect(&name, port.outcomes.inspect_callback(number))
        })
    }

    /// Starts `list_locks`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, pattern, limit, /))]
    fn begin_list_locks(
        &self,
        py: Python<'_>,
        port: &Port,
        number: u64,
        pattern: &Bound<'_, PyString>,
        limit: usize,
    ) -> PyResult<Operation> {
        let (pattern, done) = (text(pattern)?, port.outcomes.list_callback(number));
        begin_operation(py, || self.inner.begin_list(&pattern, limit, done))
    }

    /// Starts `force_release`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, name, /))]
    fn begin_force_release(
        &self,
        py: Python<'_>,
        port: &Port,
        number: u64,
        name: &Bound<'_, PyString>,
    ) -> PyResult<Operation> {
        let name = text(name)?;
        begin_operation(py, || {
            self.inner.begin_force_release(&name, port.outcomes.was_held_callback(number))
        })
    }

    /// Starts `close`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, grace=0.0, /))]
    fn begin_close(&self, py: Python<'_>, port: &Port, number: u64, grace: f64) -> PyResult<()> {
        let (grace, done) = (from_seconds(py, grace)?, port.outcomes.done_callback(number));
        self.inner.begin_close(grace, move |()| done(Ok(())));
        Ok(())
    }

    /// As `begin_close`, for the interpreter's exit: leases that are held stay held.
    #[pyo3(signature = (port, number, /))]
    fn begin_close_at_exit(&self, port: &Port, number: u64) {
        let done = port.outcomes.done_callback(number);
        self.inner.begin_close_at_exit(move |()| done(Ok(())));
    }

    /// Ends every wait, releases every lease and closes the connections. Holders have `grace`
    /// seconds to release their leases first.
    #[pyo3(signature = (grace=0.0, /))]
    fn close(&self, py: Python<'_>, grace: f64) -> PyResult<()> {
        let grace = from_seconds(py, grace)?;
        with_signal_checks(py, |interrupt| {
            run_detached(py, || self.inner.close_with(grace, interrupt))
        })
    }
}

fn options(
    py: Python<'_>,
    prefix: Option<&Bound<'_, PyString>>,
    connect_timeout: Option<f64>,
    response_timeout: Option<f64>,
    parts: Option<TlsParts<'_>>,
) -> PyResult<ClientOptions> {
    let mut options = ClientOptions::new();
    if let Some(prefix) = prefix {
        options = options.prefix(text(prefix)?);
    }
    if let Some(time) = connect_timeout {
        options = options.connect_timeout(from_seconds(py, time)?);
    }
    if let Some(time) = response_timeout {
        options = options.response_timeout(from_seconds(py, time)?);
    }
    match parts {
        Some(parts) => tls(py, options, parts),
        None => Ok(options),
    }
}

pub(crate) fn inspection_parts(seen: Inspection) -> InspectionParts {
    (seen.holders.into_iter().map(holder_parts).collect(), seen.waiters)
}

pub(crate) fn listing_parts(locks: Vec<Inspection>) -> Vec<(String, InspectionParts)> {
    locks.into_iter().map(|lock| (lock.name.clone(), inspection_parts(lock))).collect()
}

pub(crate) fn holder_parts(holder: Holder) -> HolderParts {
    let ttl = holder.ttl.map(|time| time.as_secs_f64());
    let remaining = holder.remaining.map(|time| time.as_secs_f64());
    (holder.id, holder.foreign, holder.fence, ttl, remaining, holder.label, holder.slot)
}

/// Returns the name of the lock whose lease a text of `detach` stands for.
#[pyfunction]
#[pyo3(signature = (detached, /))]
pub(crate) fn detached_name(py: Python<'_>, detached: &Bound<'_, PyString>) -> PyResult<String> {
    fencelock::detached_name(&text(detached)?).map_err(|error| to_exception(py, &error))
}

/// Returns the URL to use: the argument, otherwise `FENCELOCK_URL`.
#[pyfunction]
#[pyo3(signature = (url, /))]
pub(crate) fn resolve_url(py: Python<'_>, url: Option<&Bound<'_, PyString>>) -> PyResult<String> {
    let url = url.map(text).transpose()?;
    fencelock::resolve_url(url.as_deref()).map_err(|error| to_exception(py, &error))
}
