//! The boundary to C: no panic or cancellation crosses it, and pointers are checked before they are
//! dereferenced. The top of the header states the requirements on pointer arguments.

use std::any::Any;
use std::ffi::c_char;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};

use fencelock::without_cancellation;

use crate::codes::FENCELOCK_OK;
use crate::error::{Failure, fencelock_error};
use crate::log::warn_of_misuse;

/// Runs the body of an export, and returns its status. A failure or a panic is stored in `error`,
/// unless that is NULL.
pub(crate) fn run_export(
    export: &str,
    error: *mut *mut fencelock_error,
    work: impl FnOnce() -> Result<(), Failure>,
) -> i32 {
    match catch_panic(export, work) {
        Ok(Ok(())) => FENCELOCK_OK,
        Ok(Err(failure)) | Err(failure) => failure.report(error),
    }
}

/// Runs the body of an export that returns a value instead of a status; `otherwise` after a panic.
pub(crate) fn run_value_export<T>(export: &str, otherwise: T, work: impl FnOnce() -> T) -> T {
    catch_panic(export, work).unwrap_or(otherwise)
}

fn catch_panic<T>(export: &str, work: impl FnOnce() -> T) -> Result<T, Failure> {
    let work = AssertUnwindSafe(|| {
        inject_panic(export);
        work()
    });
    without_cancellation(|| catch_unwind(work)).map_err(|panic| {
        let failure = Failure::internal(format!("{export} panicked: {}", panic_message(&*panic)));
        // Dropping the panic's payload may panic as well.
        if let Err(second_panic) = catch_unwind(AssertUnwindSafe(|| drop(panic))) {
            std::mem::forget(second_panic);
        }
        failure
    })
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no reason given")
}

#[cfg(not(feature = "panic-injection"))]
fn inject_panic(_: &str) {}

#[cfg(feature = "panic-injection")]
fn inject_panic(export: &str) {
    let wanted = std::env::var_os("FENCELOCK_PANIC_IN");
    assert!(wanted.is_none_or(|name| name != export), "injected");
}

/// An out-parameter, which is written only on success.
pub(crate) struct Out<T>(*mut T);

impl<T> Out<T> {
    /// Rejects NULL. Call it before any side effect, so that no result can be lost.
    pub(crate) fn new(pointer: *mut T, name: &str) -> Result<Self, Failure> {
        if pointer.is_null() {
            return Err(Failure::invalid(format!(
                "{name} is NULL: pass a pointer to a place for the result"
            )));
        }
        Ok(Self(pointer))
    }

    pub(crate) fn set(self, value: T) {
        // SAFETY: the pointer is not NULL, and the header requires it to be writable.
        unsafe { self.0.write(value) };
    }
}

/// The header's `FENCELOCK_AUTO_LENGTH`, which stands for all bytes up to the first NUL.
const AUTO_LENGTH: usize = usize::MAX / 2;
/// The maximum length of a string in bytes, far above any name or URL. It turns a wrong length or a
/// missing NUL into an error before much unrelated memory is read.
pub(crate) const MAX_TEXT_LEN: usize = 64 * 1024;
/// The maximum length of a PEM text, which may contain hundreds of certificates.
const MAX_PEM_LEN: usize = 16 * 1024 * 1024;
/// The maximum length of other data. It rejects a negative number that was cast to a length.
const MAX_DATA_LEN: usize = 1 << 40;

/// Borrows certificates or a key from a pointer and a length.
pub(crate) fn pem<'a>(
    pointer: *const c_char,
    length: usize,
    name: &str,
) -> Result<&'a [u8], Failure> {
    bytes(pointer, length, name, MAX_PEM_LEN)
}

pub(crate) fn bytes<'a>(
    pointer: *const c_char,
    length: usize,
    name: &str,
    longest: usize,
) -> Result<&'a [u8], Failure> {
    let length =
        if length == AUTO_LENGTH { length_to_nul(pointer, name, longest)? } else { length };
    array(pointer.cast(), length, name, longest)
}

fn length_to_nul(pointer: *const c_char, name: &str, longest: usize) -> Result<usize, Failure> {
    if pointer.is_null() {
        return Err(Failure::invalid(format!("{name} is NULL")));
    }
    // SAFETY: the pointer is not NULL. The header requires a terminating NUL, where `strnlen`
    // stops.
    let length = unsafe { libc::strnlen(pointer, longest + 1) };
    if length > longest {
        return Err(Failure::invalid(format!(
            "{name} has no terminating NUL within {longest} bytes"
        )));
    }
    Ok(length)
}

/// Borrows the program's own data, such as a file's content, from a pointer and a length.
pub(crate) fn data<'a>(
    pointer: *const c_char,
    length: usize,
    name: &str,
) -> Result<&'a [u8], Failure> {
    bytes(pointer, length, name, MAX_DATA_LEN)
}

/// Borrows an array of at most `longest` elements from a pointer and a length.
pub(crate) fn array<'a, T>(
    pointer: *const T,
    length: usize,
    name: &str,
    longest: usize,
) -> Result<&'a [T], Failure> {
    if length == 0 {
        return Ok(&[]);
    }
    if pointer.is_null() {
        return Err(Failure::invalid(format!("{name} is NULL, but its length is {length}")));
    }
    if length > longest {
        let unit = if size_of::<T>() == 1 { "bytes" } else { "elements" };
        return Err(Failure::invalid(format!(
            "the length of {name} is {length}, above the maximum of {longest} {unit}"
        )));
    }
    // SAFETY: the pointer is not NULL and the length is bounded. The header requires `length`
    // readable elements that don't change during the call.
    Ok(unsafe { std::slice::from_raw_parts(pointer, length) })
}

/// Borrows a token, which may contain any bytes, from a pointer and a length.
pub(crate) fn token_bytes<'a>(pointer: *const c_char, length: usize) -> Result<&'a [u8], Failure> {
    bytes(pointer, length, "token", MAX_TEXT_LEN)
}

/// Borrows a UTF-8 string from a pointer and a length.
pub(crate) fn text<'a>(
    pointer: *const c_char,
    length: usize,
    name: &str,
) -> Result<&'a str, Failure> {
    utf8(bytes(pointer, length, name, MAX_TEXT_LEN)?, name)
}

/// Borrows a NUL-terminated UTF-8 string.
pub(crate) fn c_text<'a>(pointer: *const c_char, name: &str) -> Result<&'a str, Failure> {
    text(pointer, AUTO_LENGTH, name)
}

/// Borrows a lock's name, or a prefix or tick that becomes a part of it.
///
/// A NUL is valid there, but usually comes from `sizeof`. Only the first one is reported, as the
/// mistake recurs at each acquire.
pub(crate) fn name_text<'a>(
    pointer: *const c_char,
    length: usize,
    name: &str,
) -> Result<&'a str, Failure> {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    let text = text(pointer, length, name)?;
    // The bytes behind the NUL are not shown, as they may be unrelated memory.
    if let Some((meant, _)) = text.split_once('\0')
        && !HAS_WARNED.swap(true, Ordering::Relaxed)
    {
        warn_of_misuse(&format!(
            "the length of the {name} {meant:?} includes a NUL, so it names another lock than in \
             other programs; give FENCELOCK_AUTO_LENGTH in place of sizeof"
        ));
    }
    Ok(text)
}

fn utf8<'a>(bytes: &'a [u8], name: &str) -> Result<&'a str, Failure> {
    std::str::from_utf8(bytes).map_err(|_| Failure::invalid(format!("{name} is not UTF-8")))
}
