//! Errors, and their handles for C.

use std::borrow::Cow;
use std::ffi::{CString, c_char};

use fencelock::{Error, ErrorDetail, ErrorKind, Inspection, LossReason};

use crate::boundary::{Out, run_export, run_value_export};
use crate::codes::{FENCELOCK_DETAIL_NONE, FENCELOCK_INVALID_ARGUMENT, FENCELOCK_LOSS_NONE};
use crate::handle::{self, Kind, Registry};
use crate::inspection::fencelock_inspection;

/// An error: what happened, to which lock, and what to do. It never shows a password or an owner
/// token.
#[derive(Debug)]
pub struct fencelock_error {
    _opaque: [u8; 0],
}

/// An error that has not been handed to C yet.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The kind of error.
    pub kind: ErrorKind,
    /// What happened, to which lock, and what to do.
    pub message: Cow<'static, str>,
    /// The lock that the error is about, if any.
    pub lock: Option<String>,
    /// Whether the same call may succeed later.
    pub retryable: bool,
    /// Whether the server may have executed the command.
    pub ambiguous: bool,
    /// Whether Redis has refused the call because it is at its `maxmemory`.
    pub is_server_full: bool,
    /// Why the lease was lost.
    pub loss: Option<LossReason>,
    /// What distinguishes the error from others of its kind.
    pub detail: Option<ErrorDetail>,
    /// The holders of the lock at a timeout.
    pub inspection: Option<Box<Inspection>>,
}

/// The value behind a `fencelock_error` handle.
pub(crate) struct ErrorState {
    pub(crate) failure: Failure,
    message: CString,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self {
            kind: error.kind(),
            message: error.to_string().into(),
            lock: error.lock().map(ToOwned::to_owned),
            retryable: error.is_retryable(),
            ambiguous: error.is_ambiguous(),
            is_server_full: error.outage_code() == Some("OOM"),
            loss: error.loss(),
            detail: error.detail(),
            inspection: error.inspection().cloned().map(Box::new),
        }
    }
}

impl Failure {
    fn new(kind: ErrorKind, message: impl Into<Cow<'static, str>>) -> Self {
        let message = message.into();
        Self {
            kind,
            message,
            lock: None,
            retryable: false,
            ambiguous: false,
            is_server_full: false,
            loss: None,
            detail: None,
            inspection: None,
        }
    }

    pub(crate) fn invalid(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(ErrorKind::InvalidArgument, message)
    }

    pub(crate) fn internal(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(ErrorKind::Internal, message)
    }

    pub(crate) fn would_deadlock(message: &'static str) -> Self {
        Self::new(ErrorKind::WouldDeadlock, message)
    }

    pub(crate) fn unsupported(message: &'static str) -> Self {
        Self::new(ErrorKind::Unsupported, message)
    }

    pub(crate) fn closed(message: &'static str) -> Self {
        Self::new(ErrorKind::Closed, message)
    }

    /// Builds the error for the loss of a lease that has since been released or freed.
    pub(crate) fn lost(lock: &str, reason: LossReason) -> Self {
        let message = format!(
            "lock {lock:?}: the lease was lost ({}); stop the protected work",
            reason.name()
        );
        Self { loss: Some(reason), lock: Some(lock.into()), ..Self::new(ErrorKind::Lost, message) }
    }

    /// `lock` is `None` for an acquire of several locks, which may have waited for any of them.
    pub(crate) fn cancelled(lock: Option<&str>) -> Self {
        let prefix = lock.map_or_default(|lock| format!("lock {lock:?}: "));
        let message = format!("{prefix}the wait was cancelled; nothing is left behind");
        Self { lock: lock.map(str::to_owned), ..Self::new(ErrorKind::Cancelled, message) }
    }

    /// Stores a handle for this error in `error`, unless that is NULL, and returns the status code.
    pub(crate) fn report(self, error: *mut *mut fencelock_error) -> i32 {
        let code = self.kind.code();
        if let Ok(error) = Out::new(error, "error") {
            let text = self.message.replace('\0', "\\0");
            let message = CString::new(text).unwrap_or_default();
            // If no handle is available, the caller gets only the status code.
            if let Ok(handle) = handle::hand_out(ErrorState { failure: self, message }) {
                error.set(handle);
            }
        }
        code
    }
}

impl Kind for ErrorState {
    type Opaque = fencelock_error;
    const NUMBER: u64 = 1;
    const NAME: &'static str = "fencelock_error";

    fn registry() -> &'static Registry<Self> {
        static ERRORS: Registry<ErrorState> = Registry::new();
        &ERRORS
    }
}

/// The status of an error: one of the numbers from `FENCELOCK_ACQUIRE_TIMEOUT` on. For an invalid
/// handle, `FENCELOCK_INVALID_ARGUMENT`. Any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_error_code(error: *const fencelock_error) -> i32 {
    run_value_export("fencelock_error_code", ErrorKind::Internal.code(), || {
        handle::find::<ErrorState>(error)
            .map_or(FENCELOCK_INVALID_ARGUMENT, |error| error.failure.kind.code())
    })
}

/// What happened, to which lock, and what to do: one line of UTF-8 that ends in NUL. The error owns
/// the text, which is valid until the error is freed. Never NULL: for an invalid handle, the text
/// says so. Any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_error_message(error: *const fencelock_error) -> *const c_char {
    run_value_export("fencelock_error_message", c"a bug in fencelock".as_ptr(), || {
        handle::find::<ErrorState>(error)
            .map_or(c"not a fencelock_error".as_ptr(), |error| error.message.as_ptr())
    })
}

/// Gets the name of the lock that the error is about: `*name_len` bytes of UTF-8, without a NUL at
/// the end. For an error without a lock, NULL and 0. The error owns the text, which is valid until
/// the error is freed. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_error_lock(
    error: *const fencelock_error,
    name: *mut *const c_char,
    name_len: *mut usize,
) -> i32 {
    run_export("fencelock_error_lock", std::ptr::null_mut(), || {
        let (name, length) = (Out::new(name, "name")?, Out::new(name_len, "name_len")?);
        let error = handle::find::<ErrorState>(error)?;
        let lock = error.failure.lock.as_deref();
        name.set(lock.map_or(std::ptr::null(), |lock| lock.as_ptr().cast()));
        length.set(lock.map_or(0, str::len));
        Ok(())
    })
}

/// Whether the same call may succeed later: 1 or 0. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_error_retryable(
    error: *const fencelock_error,
    retryable: *mut i32,
) -> i32 {
    run_export("fencelock_error_retryable", std::ptr::null_mut(), || {
        let retryable = Out::new(retryable, "retryable")?;
        retryable.set(i32::from(handle::find::<ErrorState>(error)?.failure.retryable));
        Ok(())
    })
}

/// Whether the server may have executed the command, although no response arrived: 1 or 0. Any
/// thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_error_ambiguous(
    error: *const fencelock_error,
    ambiguous: *mut i32,
) -> i32 {
    run_export("fencelock_error_ambiguous", std::ptr::null_mut(), || {
        let ambiguous = Out::new(ambiguous, "ambiguous")?;
        ambiguous.set(i32::from(handle::find::<ErrorState>(error)?.failure.ambiguous));
        Ok(())
    })
}

/// Whether Redis has refused the call because it is at its `maxmemory`: 1 or 0. Only Go's drop-ins
/// need this, so the header leaves it out.
///
/// cbindgen:ignore
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_internal_error_server_full(
    error: *const fencelock_error,
    is_full: *mut i32,
) -> i32 {
    run_export("fencelock_internal_error_server_full", std::ptr::null_mut(), || {
        let is_full = Out::new(is_full, "is_full")?;
        is_full.set(i32::from(handle::find::<ErrorState>(error)?.failure.is_server_full));
        Ok(())
    })
}

/// Why the lease was lost: one of `FENCELOCK_LOSS_…`; `FENCELOCK_LOSS_NONE` unless the code is
/// `FENCELOCK_LOST`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_error_loss(
    error: *const fencelock_error,
    loss: *mut i32,
) -> i32 {
    run_export("fencelock_error_loss", std::ptr::null_mut(), || {
        let loss = Out::new(loss, "loss")?;
        loss.set(loss_code(handle::find::<ErrorState>(error)?.failure.loss));
        Ok(())
    })
}

/// What sets the error apart from others with its code: one of `FENCELOCK_DETAIL_…`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_error_detail(
    error: *const fencelock_error,
    detail: *mut i32,
) -> i32 {
    run_export("fencelock_error_detail", std::ptr::null_mut(), || {
        let detail = Out::new(detail, "detail")?;
        let found = handle::find::<ErrorState>(error)?.failure.detail;
        detail.set(found.map_or(FENCELOCK_DETAIL_NONE, |found| found as i32));
        Ok(())
    })
}

/// Gets who held the lock when an acquire timed out: the holder with index 0 of `*inspection`, which
/// also has any other holders and the number of waiters. Free it with `fencelock_inspection_free`;
/// it may outlive the error. Sends no request. Any thread.
///
/// `*inspection` is NULL unless the code is `FENCELOCK_ACQUIRE_TIMEOUT`. It is also NULL if the lock
/// had just become free, or the server did not name the holder within 200 ms.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_error_holder(
    error: *const fencelock_error,
    inspection: *mut *mut fencelock_inspection,
) -> i32 {
    run_export("fencelock_error_holder", std::ptr::null_mut(), || {
        let inspection = Out::new(inspection, "inspection")?;
        let seen = handle::find::<ErrorState>(error)?.failure.inspection.as_deref().cloned();
        inspection.set(seen.map_or(Ok(std::ptr::null_mut()), handle::hand_out)?);
        Ok(())
    })
}

/// Frees an error; NULL does nothing. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_error_free(error: *mut fencelock_error) -> i32 {
    run_export("fencelock_error_free", std::ptr::null_mut(), || handle::free::<ErrorState>(error))
}

/// Returns the `FENCELOCK_LOSS_…` constant for a reason, or `FENCELOCK_LOSS_NONE`.
pub fn loss_code(reason: Option<LossReason>) -> i32 {
    reason.map_or(FENCELOCK_LOSS_NONE, |reason| reason as i32)
}
