//! The core's errors as plain objects, from which `lib/base/error.ts` makes its classes. An error
//! that napi throws itself has no class and no properties.

use fencelock::{Error, ErrorKind, LossReason};
use napi::Either;
use napi_derive::napi;

use crate::client::HolderParts;
use crate::port::Port;

/// An error of the core.
#[napi(object)]
#[derive(Debug)]
pub struct Failure {
    /// The error code.
    pub number: i32,
    /// What happened, to which lock, and what to do.
    pub message: String,
    /// The lock's name; none for an error without a lock.
    pub lock: Option<String>,
    /// Whether the same call may succeed later.
    pub retryable: bool,
    /// Whether the server may have executed the command.
    pub ambiguous: bool,
    /// The reason of a loss.
    pub reason: Option<String>,
    /// What sets the error apart from others of its kind.
    pub detail: Option<String>,
    /// The code by which Redis has said that it can't serve, such as `OOM`.
    pub outage_code: Option<String>,
    /// The lock's holder at a timeout.
    pub holder: Option<HolderParts>,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self {
            number: error.kind().code(),
            message: error.to_string(),
            lock: error.lock().map(str::to_owned),
            retryable: error.is_retryable(),
            ambiguous: error.is_ambiguous(),
            reason: error.loss().map(|reason| reason.name().to_owned()),
            detail: error.detail().map(|detail| detail.name().to_owned()),
            outage_code: error.outage_code().map(str::to_owned),
            holder: error.holder().cloned().map(HolderParts::from),
        }
    }
}

/// Converts a result to its value or its failure.
pub(crate) fn or_failure<T>(result: Result<T, Error>) -> Either<T, Failure> {
    result.map_or_else(|error| Either::B(error.into()), Either::A)
}

#[napi]
impl Port {
    /// Returns every kind of error: number and name. For tests.
    #[napi(catch_unwind)]
    pub fn error_kinds() -> Vec<(i32, &'static str)> {
        ErrorKind::ALL.map(|kind| (kind.code(), kind.name())).to_vec()
    }

    /// Returns every reason of a loss. For tests.
    #[napi(catch_unwind)]
    pub fn loss_reasons() -> Vec<&'static str> {
        LossReason::ALL.map(LossReason::name).to_vec()
    }
}
