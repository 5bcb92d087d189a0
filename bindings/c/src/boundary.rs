//! The boundary to C: no panic crosses it, and no pointer is followed unlooked at. What the
//! pointers of the exports must be, the header says at its top.

use std::any::Any;
use std::ffi::c_char;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::codes::FENCELOCK_OK;
use crate::error::{Failure, fencelock_error};

/// Does an export's work: gives its status, and describes a failure where that is asked for.
pub(crate) fn guard(
    export: &str,
    error: *mut *mut fencelock_error,
    work: impl FnOnce() -> Result<(), Failure>,
) -> i32 {
    match caught(export, work) {
        Ok(Ok(())) => FENCELOCK_OK,
        Ok(Err(failure)) | Err(failure) => failure.report(error),
    }
}

/// Does the work of an export that has an answer instead of a status: `otherwise` in need.
pub(crate) fn answer<T>(export: &str, otherwise: T, work: impl FnOnce() -> T) -> T {
    caught(export, work).unwrap_or(otherwise)
}

fn caught<T>(export: &str, work: impl FnOnce() -> T) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(|| {
        inject(export);
        work()
    }))
    .map_err(|panic| {
        let failure = Failure::internal(format!("{export} panicked: {}", told(&*panic)));
        // Dropping what was thrown may panic as well.
        if let Err(again) = catch_unwind(AssertUnwindSafe(|| drop(panic))) {
            std::mem::forget(again);
        }
        failure
    })
}

fn told(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no reason given")
}

#[cfg(not(feature = "panic-injection"))]
fn inject(_: &str) {}

#[cfg(feature = "panic-injection")]
fn inject(export: &str) {
    let wanted = std::env::var_os("FENCELOCK_PANIC_IN");
    assert!(wanted.is_none_or(|name| name != export), "injected");
}

/// Where a result goes, on success only.
pub(crate) struct Out<T>(*mut T);

impl<T> Out<T> {
    /// Refuses NULL: asked for before anything is done, so that nothing gets lost.
    pub(crate) fn new(pointer: *mut T, name: &str) -> Result<Self, Failure> {
        if pointer.is_null() {
            return Err(Failure::invalid(format!(
                "{name} is NULL: pass a pointer to a place for the result"
            )));
        }
        Ok(Self(pointer))
    }

    pub(crate) fn set(self, value: T) {
        // SAFETY: not NULL; the header asks for a pointer that can be written to.
        unsafe { self.0.write(value) };
    }
}

/// The longest text that is looked at, in bytes: far above any name or URL. A wrong length, or an end that is missing,
/// is an error before it leads to memory of others.
const LONGEST_TEXT: usize = 64 * 1024;
/// The same for certificates and keys, of which a text may have hundreds.
const LONGEST_PEM: usize = 16 * 1024 * 1024;

/// Certificates or a key by pointer and length.
pub(crate) fn pem<'a>(
    pointer: *const c_char,
    length: usize,
    name: &str,
) -> Result<&'a [u8], Failure> {
    bytes(pointer, length, name, LONGEST_PEM)
}

fn bytes<'a>(
    pointer: *const c_char,
    length: usize,
    name: &str,
    longest: usize,
) -> Result<&'a [u8], Failure> {
    if length == 0 {
        return Ok(&[]);
    }
    if pointer.is_null() {
        return Err(Failure::invalid(format!("{name} is NULL, but its length is {length}")));
    }
    if length > longest {
        return Err(Failure::invalid(format!(
            "the length of {name} is {length}, above the maximum of {longest} bytes"
        )));
    }
    // SAFETY: not NULL and of a possible length; the header asks for so many readable bytes, which
    // nobody changes during the call.
    Ok(unsafe { std::slice::from_raw_parts(pointer.cast(), length) })
}

/// A token by pointer and length, which may have any bytes.
pub(crate) fn token_bytes<'a>(pointer: *const c_char, length: usize) -> Result<&'a [u8], Failure> {
    bytes(pointer, length, "token", LONGEST_TEXT)
}

/// A text by pointer and length.
pub(crate) fn text<'a>(
    pointer: *const c_char,
    length: usize,
    name: &str,
) -> Result<&'a str, Failure> {
    utf8(bytes(pointer, length, name, LONGEST_TEXT)?, name)
}

/// A text that ends at its first NUL.
pub(crate) fn c_text<'a>(pointer: *const c_char, name: &str) -> Result<&'a str, Failure> {
    if pointer.is_null() {
        return Err(Failure::invalid(format!("{name} is NULL")));
    }
    // SAFETY: not NULL; the header asks for a text that ends in NUL, and this stops there.
    let length = unsafe { libc::strnlen(pointer, LONGEST_TEXT + 1) };
    if length > LONGEST_TEXT {
        return Err(Failure::invalid(format!(
            "{name} has no terminating NUL within {LONGEST_TEXT} bytes"
        )));
    }
    text(pointer, length, name)
}

fn utf8<'a>(bytes: &'a [u8], name: &str) -> Result<&'a str, Failure> {
    std::str::from_utf8(bytes).map_err(|_| Failure::invalid(format!("{name} is not UTF-8")))
}
