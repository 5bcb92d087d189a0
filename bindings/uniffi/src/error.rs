//! Errors, as the generated bindings see them.

use std::fmt;

use fencelock::ErrorKind;
use fencelock_c::error::{Failure, loss_code};

use crate::inspection::HolderDetails;

/// An error: what happened, to which lock, and what to do.
#[derive(Debug, uniffi::Record)]
pub struct ErrorDetails {
    /// The number of the kind of error, the same in every language.
    pub code: i32,
    /// What happened, to which lock, and what to do.
    pub reason: String,
    /// The lock that the error is about, if it is about one.
    pub lock: Option<String>,
    /// The numeric reason for the loss of the lease; 0 if no lease was lost.
    pub loss: i32,
    /// Whether the same call may succeed later.
    pub retryable: bool,
    /// Whether the server may have executed the command, although no response arrived.
    pub ambiguous: bool,
    /// The lock's holder at a timeout.
    #[uniffi(default = None)]
    pub holder: Option<HolderDetails>,
    /// Whether Redis has refused the call because it is at its `maxmemory`.
    #[uniffi(default = false)]
    pub server_full: bool,
}

/// The error of every exported call.
#[derive(Debug, uniffi::Error)]
pub enum CallFailed {
    /// The only variant, as uniffi needs an enum for an error.
    Failed {
        /// The details of the error.
        details: ErrorDetails,
    },
}

impl fmt::Display for CallFailed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Failed { details } = self;
        f.write_str(&details.reason)
    }
}

impl std::error::Error for CallFailed {}

impl From<Failure> for ErrorDetails {
    fn from(failure: Failure) -> Self {
        Self {
            code: failure.kind.code(),
            loss: loss_code(failure.loss),
            reason: failure.message.into_owned(),
            lock: failure.lock,
            retryable: failure.retryable,
            ambiguous: failure.ambiguous,
            holder: failure.inspection.and_then(|seen| seen.holder).map(HolderDetails::from),
            server_full: failure.is_server_full,
        }
    }
}

impl<T: Into<Failure>> From<T> for CallFailed {
    fn from(error: T) -> Self {
        Self::Failed { details: error.into().into() }
    }
}

/// Reads an error handle that a function of the C library returned, and frees it.
#[uniffi::export]
pub fn take_error(error: i64) -> Result<ErrorDetails, CallFailed> {
    Ok(fencelock_c::shared::take_error(error)?.into())
}

/// Returns the error for a call on a lease that has already been released.
#[uniffi::export]
pub fn released_before(lock: String) -> ErrorDetails {
    Failure::from(fencelock::completion::released(&lock)).into()
}

/// Returns the name that an error code has in measurements and spans.
#[uniffi::export]
pub fn error_name(code: i32) -> String {
    let kind = ErrorKind::ALL.into_iter().find(|kind| kind.code() == code);
    kind.unwrap_or(ErrorKind::Internal).name().into()
}
