//! How Unix locks and replaces the files of `--metrics`. `../windows/files.rs` has the same names.

pub(super) use std::fs::rename;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

/// Locks a folder until the result is dropped. After `timeout`, it continues without the lock.
pub(super) fn lock_folder(folder: &Path, timeout: Duration) -> Option<File> {
    let (folder, begun) = (File::open(folder).ok()?, Instant::now());
    while is_locked(&folder) && begun.elapsed() < timeout {
        thread::sleep(Duration::from_millis(2));
    }
    Some(folder)
}

/// Creates a file that every user can read.
pub(super) fn create(path: &Path) -> io::Result<File> {
    let file = File::create_new(path)?;
    // Some file systems have no permissions.
    let _ = file.set_permissions(Permissions::from_mode(0o644));
    Ok(file)
}

/// Locks a new file until it is closed.
pub(super) fn lock(file: &File) -> io::Result<()> {
    Ok(flock(file, FlockOperation::LockExclusive)?)
}

/// Whether the process that locked this file is still running.
pub(super) fn is_alive(file: &File, _path: &Path) -> bool {
    is_locked(file)
}

/// Whether another process has locked the file. If not, this call takes the lock.
fn is_locked(file: &File) -> bool {
    flock(file, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK)
}

/// Writes at the file's start.
pub(super) fn overwrite(file: &File, bytes: &[u8]) -> io::Result<()> {
    file.write_all_at(bytes, 0)
}
