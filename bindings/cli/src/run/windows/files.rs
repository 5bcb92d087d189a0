//! How Windows locks and replaces the files of `--metrics`: the share mode of an open file excludes
//! other processes. `../metrics/files.rs` has the same names.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek, Write};
use std::os::windows::fs::OpenOptionsExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use windows_sys::Win32::Foundation::ERROR_SHARING_VIOLATION;
use windows_sys::Win32::Storage::FileSystem::{FILE_SHARE_DELETE, FILE_SHARE_READ};

/// The empty file that is locked in place of its folder, which Windows can't lock.
/// Every version of the command must use the same name, so that they exclude each other.
const LOCK_FILE: &str = ".fencelock-turn";
/// How long a rename is retried while a reader has the file open.
const RENAME_TIMEOUT: Duration = Duration::from_secs(2);

fn is_in_use(error: &io::Error) -> bool {
    error.raw_os_error() == Some(ERROR_SHARING_VIOLATION.cast_signed())
}

/// Retries `attempt` while its error is transient, for at most `timeout`.
fn retry<T>(
    timeout: Duration,
    is_transient: impl Fn(&io::Error) -> bool,
    attempt: impl Fn() -> io::Result<T>,
) -> io::Result<T> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Err(error) if is_transient(&error) && begun.elapsed() < timeout => {
                thread::sleep(Duration::from_millis(2));
            }
            done => return done,
        }
    }
}

/// Locks a folder until the result is dropped. Returns `None` if that takes longer than `timeout`.
pub(super) fn lock_folder(folder: &Path, timeout: Duration) -> Option<File> {
    let path = folder.join(LOCK_FILE);
    // The file usually exists. It is opened read-only, as it may belong to another user.
    let _ = File::create_new(&path);
    retry(timeout, is_in_use, || File::options().read(true).share_mode(0).open(&path)).ok()
}

/// Creates a file that no other process can write to until it is closed.
pub(super) fn create(path: &Path) -> io::Result<File> {
    let shared = FILE_SHARE_READ | FILE_SHARE_DELETE;
    File::options().write(true).create_new(true).share_mode(shared).open(path)
}

/// Does nothing, as `create` has already locked the file.
#[expect(clippy::unnecessary_wraps, reason = "it can fail on Unix")]
pub(super) fn lock(_file: &File) -> io::Result<()> {
    Ok(())
}

/// Whether the file's creator is still running: an open that denies write access then fails.
pub(super) fn is_alive(_file: &File, path: &Path) -> bool {
    let shared = FILE_SHARE_READ | FILE_SHARE_DELETE;
    File::options().read(true).share_mode(shared).open(path).is_err_and(|error| is_in_use(&error))
}

/// Writes at the file's start.
pub(super) fn overwrite(mut file: &File, bytes: &[u8]) -> io::Result<()> {
    file.rewind().and_then(|()| file.write_all(bytes))
}

/// Replaces a file. Windows refuses that while the collector has it open.
pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let is_transient =
        |error: &io::Error| is_in_use(error) || error.kind() == ErrorKind::PermissionDenied;
    retry(RENAME_TIMEOUT, is_transient, || fs::rename(from, to))
}
