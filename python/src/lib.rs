//! fencelock for Python: thin classes over the blocking API, and over its completions for asyncio.
//! The idioms (`with`, decorators, exceptions) are in `python/fencelock/`, the locks in the core.

mod calls;
mod client;
mod credentials;
mod entering;
mod error;
mod events;
mod fenced;
mod fenced_file;
mod hooks;
mod interpreter;
mod lease;
mod lease_set;
mod leaving;
mod lock;
mod measurements;
mod options;
mod port;
mod transaction;

fencelock_bridge::use_mimalloc!();

/// The native part of `fencelock`. Programs must not use it.
// Every class is frozen and `Sync`, so a free-threaded Python leaves the GIL off.
#[pyo3::pymodule(gil_used = false)]
mod _native {
    use pyo3::prelude::*;

    #[pymodule_export]
    use super::calls::{begin_exit, close_at_exit, note_main_thread_ended};
    #[pymodule_export]
    use super::client::{Client, detached_name, resolve_url};
    #[pymodule_export]
    use super::credentials::{CredentialsRequest, stop_credentials};
    #[pymodule_export]
    use super::entering::Entering;
    #[pymodule_export]
    use super::error::{error_kinds, loss_reasons, make_error, use_errors};
    #[pymodule_export]
    use super::events::{begin_next_event, forward_log, generation, next_event, stop_events};
    #[pymodule_export]
    use super::fenced::{check_fenced_status, fenced_call, fenced_script};
    #[pymodule_export]
    use super::fenced_file::FencedFile;
    #[pymodule_export]
    use super::hooks::use_hook;
    #[pymodule_export]
    use super::lease::{ForgottenLease, Lease};
    #[pymodule_export]
    use super::lease_set::{LeaseSet, LossWatch};
    #[pymodule_export]
    use super::leaving::Leaving;
    #[pymodule_export]
    use super::lock::{Lock, Settings};
    #[pymodule_export]
    use super::measurements::{instruments, keep_measurements, take_measurements};
    #[pymodule_export]
    use super::port::{Operation, Port};
    #[pymodule_export]
    use super::transaction::Transaction;

    #[pymodule_init]
    fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
        super::interpreter::reject_subinterpreter()?;
        super::calls::prepare_waits(module.py())?;
        module.add("DEFAULT_TTL", fencelock::DEFAULT_TTL.as_secs_f64())?;
        module.add("URL_VARIABLE", fencelock::URL_VARIABLE)?;
        module.add("__version__", env!("CARGO_PKG_VERSION"))
    }
}
