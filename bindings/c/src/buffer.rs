//! Bytes that the library returns to C.

use std::ffi::c_char;
use std::sync::{Arc, OnceLock};

use crate::boundary::{Out, run_export};
use crate::error::{Failure, fencelock_error};
use crate::handle::{self, Kind, Registry};

/// A text or other bytes that a function has returned; `fencelock_buffer_data` reads them.
#[derive(Debug)]
pub struct fencelock_buffer {
    _opaque: [u8; 0],
}

/// The bytes of a buffer, with a NUL after them. A background call fills them in when it ends.
#[derive(Clone, Default)]
pub(crate) struct Buffer(Arc<OnceLock<Vec<u8>>>);

impl Buffer {
    /// Creates the handle of a buffer with these bytes.
    pub(crate) fn hand_out(bytes: impl Into<Vec<u8>>) -> Result<*mut fencelock_buffer, Failure> {
        let buffer = Self::default();
        buffer.fill(bytes.into());
        handle::hand_out(buffer)
    }

    pub(crate) fn fill(&self, mut bytes: Vec<u8>) {
        bytes.push(0);
        self.0.get_or_init(|| bytes);
    }
}

impl Kind for Buffer {
    type Opaque = fencelock_buffer;
    const NUMBER: u64 = 9;
    const NAME: &'static str = "fencelock_buffer";

    fn registry() -> &'static Registry<Self> {
        static BUFFERS: Registry<Buffer> = Registry::new();
        &BUFFERS
    }
}

/// Gets the `*data_len` bytes of a buffer. A NUL follows them, so a text can be used as a C string.
/// The buffer owns the bytes, which are valid until it is freed. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if `fencelock_begin_detach` has not filled the buffer.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_buffer_data(
    buffer: *const fencelock_buffer,
    data: *mut *const c_char,
    data_len: *mut usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_buffer_data", error, || {
        let (data, data_len) = (Out::new(data, "data")?, Out::new(data_len, "data_len")?);
        let buffer = handle::find::<Buffer>(buffer)?;
        let bytes = buffer.0.get().ok_or_else(|| {
            Failure::invalid("the buffer is not filled: read it after its event reported success")
        })?;
        data.set(bytes.as_ptr().cast());
        data_len.set(bytes.len() - 1);
        Ok(())
    })
}

/// Frees a buffer; NULL does nothing. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_buffer_free(buffer: *mut fencelock_buffer) -> i32 {
    run_export("fencelock_buffer_free", std::ptr::null_mut(), || handle::free::<Buffer>(buffer))
}
