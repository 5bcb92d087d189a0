//! The Unix system calls that the store needs: the user's home, a short sleep, and fork handlers.

#![expect(unsafe_code, reason = "the user database and pthread_atfork have no safe interface")]

use std::ffi::CStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use rustix::time::Timespec;

/// The user's default store, below the home directory.
pub(super) const DEFAULT_FILE: &str = ".local/state/fencelock/locks.db";

/// The home directory of this process's user.
pub(super) fn home() -> Option<PathBuf> {
    let mut entry = std::mem::MaybeUninit::<libc::passwd>::uninit();
    let mut found = std::ptr::null_mut();
    let mut buffer = vec![0; 16 * 1024];
    let uid = rustix::process::geteuid().as_raw();
    // SAFETY: every pointer is valid for the duration of the call, and the buffer has the size that is
    // passed.
    let failed = unsafe {
        libc::getpwuid_r(uid, entry.as_mut_ptr(), buffer.as_mut_ptr(), buffer.len(), &raw mut found)
    };
    if failed != 0 || found.is_null() {
        return None;
    }
    // SAFETY: the entry was filled in, and its home is a text in the buffer, which still lives.
    let home = unsafe { CStr::from_ptr((*found).pw_dir) };
    let home = PathBuf::from(std::ffi::OsStr::from_bytes(home.to_bytes()));
    (home.is_absolute() && home.is_dir()).then_some(home)
}

/// Sleeps for this many ns, or until a signal arrives. Ruby keeps signalling a thread that it wants to
/// interrupt, until the thread's call returns. `std::thread::sleep` would resume each time with the
/// remaining time that the kernel reports, which can be 50 µs more than before, and so never return.
pub(super) fn pause(nanos: u32) {
    let time = Timespec { tv_sec: 0, tv_nsec: nanos.into() };
    let _ = rustix::thread::nanosleep(&time);
}

/// Registers handlers that run before each fork, and after it in the parent. False on failure.
pub(super) fn call_at_forks(before: extern "C" fn(), after: extern "C" fn()) -> bool {
    // SAFETY: the handlers are plain functions that live as long as the process.
    unsafe { libc::pthread_atfork(Some(before), Some(after), None) == 0 }
}
