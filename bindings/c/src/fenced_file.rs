//! A file that only the newest holder of a lock can replace.

use std::ffi::c_char;
use std::path::Path;

use fencelock::FencedFile;

use crate::boundary::{Out, c_text, data, name_text, run_export};
use crate::buffer::{Buffer, fencelock_buffer};
use crate::callbacks::refuse_in_callback;
use crate::error::{Failure, fencelock_error};
use crate::handle::{self, Kind, Registry};
use crate::lease::{Lease, fencelock_lease};

/// A file that a holder reads and replaces as a whole. Once a holder has opened it, the calls of all
/// holders with a smaller fencing token fail. The folder `FILE.fence` keeps the greatest token.
#[derive(Debug)]
pub struct fencelock_fenced_file {
    _opaque: [u8; 0],
}

impl Kind for FencedFile {
    type Opaque = fencelock_fenced_file;
    const NUMBER: u64 = 14;
    const NAME: &'static str = "fencelock_fenced_file";

    fn registry() -> &'static Registry<Self> {
        static FILES: Registry<FencedFile> = Registry::new();
        &FILES
    }
}

/// The shared body of the functions that open a file.
fn open(
    path: *const c_char,
    file: *mut *mut fencelock_fenced_file,
    how: impl FnOnce(&Path) -> fencelock::Result<FencedFile>,
) -> Result<(), Failure> {
    let (file, path) = (Out::new(file, "file")?, c_text(path, "path")?);
    refuse_in_callback()?;
    file.set(handle::hand_out(how(Path::new(path))?)?);
    Ok(())
}

/// Opens a file under the lease of an exclusive lock, which is checked only now. `path` ends in NUL.
/// The file need not exist, but its folder must. Free `*file` with `fencelock_fenced_file_free`.
/// Blocks on the file system. Any thread.
///
/// Errors: as `fencelock_lease_check` and `fencelock_fenced_file_open`; `FENCELOCK_UNSUPPORTED` for a
/// lease of several locks.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_fenced_file(
    lease: *const fencelock_lease,
    path: *const c_char,
    file: *mut *mut fencelock_fenced_file,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_fenced_file", error, || {
        let lease = Lease::find(lease)?;
        lease.check_for_one_token()?;
        open(path, file, |path| lease.inner.fenced_file(path))
    })
}

/// As `fencelock_lease_fenced_file`, for a process that was only told the fencing token. Any thread.
///
/// Errors: `FENCELOCK_LOST` if a holder with a greater token has opened the file.
/// `FENCELOCK_INVALID_ARGUMENT`, also if the path is a folder, or its folder is missing.
/// `FENCELOCK_DENIED` without permission, and `FENCELOCK_BACKEND` for any other failure of the file
/// system. `FENCELOCK_WOULD_DEADLOCK` from a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_fenced_file_open(
    path: *const c_char,
    fence: u64,
    file: *mut *mut fencelock_fenced_file,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_fenced_file_open", error, || {
        open(path, file, |path| FencedFile::with_fence(path, fence))
    })
}

/// As `fencelock_fenced_file_open`, and the file's errors name this lock, unless `name` is empty. Any
/// thread.
///
/// Errors: as `fencelock_fenced_file_open`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_fenced_file_open_for(
    path: *const c_char,
    fence: u64,
    name: *const c_char,
    name_len: usize,
    file: *mut *mut fencelock_fenced_file,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_fenced_file_open_for", error, || {
        let name = Some(name_text(name, name_len, "name")?).filter(|name| !name.is_empty());
        open(path, file, |path| FencedFile::open(path, fence, name))
    })
}

/// Reads the whole file: NULL in `*content` if it does not exist. Free `*content` with
/// `fencelock_buffer_free`. Blocks on the file system. Any thread.
///
/// Errors: as `fencelock_fenced_file_open`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_fenced_file_read(
    file: *const fencelock_fenced_file,
    content: *mut *mut fencelock_buffer,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_fenced_file_read", error, || {
        let content = Out::new(content, "content")?;
        let file = handle::find::<FencedFile>(file)?;
        refuse_in_callback()?;
        content.set(file.read()?.map_or(Ok(std::ptr::null_mut()), Buffer::hand_out)?);
        Ok(())
    })
}

/// Replaces the file atomically with any bytes, and blocks until the disk has them. The file keeps
/// its permissions. Any thread.
///
/// Errors: as `fencelock_fenced_file_open`. The file is unchanged then, unless
/// `fencelock_error_ambiguous` marks the error.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_fenced_file_replace(
    file: *const fencelock_fenced_file,
    content: *const c_char,
    content_len: usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_fenced_file_replace", error, || {
        let file = handle::find::<FencedFile>(file)?;
        let content = data(content, content_len, "content")?;
        refuse_in_callback()?;
        Ok(file.replace(content)?)
    })
}

/// Gives the file's absolute path, with all symbolic links resolved. Free `*path` with
/// `fencelock_buffer_free`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_fenced_file_path(
    file: *const fencelock_fenced_file,
    path: *mut *mut fencelock_buffer,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_fenced_file_path", error, || {
        let path = Out::new(path, "path")?;
        let file = handle::find::<FencedFile>(file)?;
        path.set(Buffer::hand_out(file.path().as_os_str().as_encoded_bytes())?);
        Ok(())
    })
}

/// Frees the handle of a file; NULL does nothing. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_fenced_file_free(file: *mut fencelock_fenced_file) -> i32 {
    run_export("fencelock_fenced_file_free", std::ptr::null_mut(), || {
        handle::free::<FencedFile>(file)
    })
}
