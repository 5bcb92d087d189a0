//! Passes the core's requests for credentials to `fencelock/_process/_credentials.py`.
//!
//! The program's function runs on a daemon thread of Python, while the core's thread waits for it.
//! So the interpreter's exit never stops a thread of the core in that function.

use std::convert::Infallible;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, PoisonError, RwLock};

use fencelock::Credentials;
use fencelock_bridge::PerProcess;
use pyo3::prelude::*;

use crate::hooks::call_hook;

/// Whether the exit has begun. A thread keeps a read lock while it is in the interpreter, so that
/// the exit can wait for it.
static IS_STOPPED: PerProcess<RwLock<bool>> = PerProcess::new();

/// Receives the outcome of one call of the program's function.
#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct CredentialsRequest(Sender<Result<Credentials, String>>);

// Sending fails only after an earlier outcome, which then counts.
#[pymethods]
impl CredentialsRequest {
    #[pyo3(signature = (user, password, /))]
    fn succeed(&self, user: &str, password: &str) {
        let _ = self.0.send(Ok(Credentials::new(user, password)));
    }

    #[pyo3(signature = (why, /))]
    fn fail(&self, why: String) {
        let _ = self.0.send(Err(why));
    }
}

/// Calls the function with this id, and blocks until it has returned.
pub(crate) fn fetch(id: u64) -> Result<Credentials, String> {
    let (sender, outcome) = channel();
    {
        let flag = stop_flag();
        let is_stopped = flag.read().unwrap_or_else(PoisonError::into_inner);
        if *is_stopped {
            return Err("the interpreter is exiting".to_owned());
        }
        Python::try_attach(|py| {
            call_hook(py, "start_credentials_call", (id, CredentialsRequest(sender)))
                .map_err(|error| format!("it could not be started: {error}"))
        })
        .unwrap_or_else(|| Err("the interpreter has exited".to_owned()))?;
    }
    outcome.recv().unwrap_or_else(|_| Err("its thread ended without a result".to_owned()))
}

/// Keeps the core's threads out of the interpreter from now on.
#[pyfunction]
pub(crate) fn stop_credentials(py: Python<'_>) {
    py.detach(|| *stop_flag().write().unwrap_or_else(PoisonError::into_inner) = true);
}

fn stop_flag() -> Arc<RwLock<bool>> {
    let Ok(flag) = IS_STOPPED.get_or_try(|| Ok::<_, Infallible>(RwLock::default()));
    flag
}
