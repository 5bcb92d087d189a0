//! Keeps `SQLite`'s locks on a store's files from getting lost. `SQLite` takes POSIX record locks,
//! and a process loses those on a file as soon as any of its code closes any descriptor of that
//! file: a backup that reads the store, for example. Then two processes could write at once.
//!
//! So we replace `SQLite`'s `fcntl` by one that takes Linux's "open file description locks", which
//! don't have this flaw. Both kinds exclude each other, so other programs that open the
//! store, such as `sqlite3`, may use the ordinary kind. The host Rust program may use the same
//! copy of `SQLite`; its calls are not affected.
//!
//! `SQLite` lets the connections of one process share a read lock, which here belongs to the first
//! one's descriptor. No other connection can upgrade it, so a store is created with only one
//! connection open: the registry opens one store at a time.

#![expect(unsafe_code, reason = "SQLite's interface for replacing its system calls is C's")]

use std::ffi::{c_int, c_void};
use std::io::Error;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use rusqlite::ffi::{sqlite3_syscall_ptr, sqlite3_vfs_find};

use super::connection::is_in_sqlite;
use super::registry::OPEN_CONNECTIONS;

/// The name of the `SQLite` VFS whose `fcntl` we replace.
pub(super) const VFS: &str = "unix";

type Fcntl = unsafe extern "C" fn(c_int, c_int, *mut c_void) -> c_int;

/// The address of the `fcntl` that `SQLite` called before.
static PREVIOUS_FCNTL: AtomicUsize = AtomicUsize::new(0);

/// Whether POSIX record locks may be held too: taken by the program's own calls, or by us on a
/// system without open file description locks.
static MAY_HOLD_POSIX_LOCKS: AtomicBool = AtomicBool::new(false);

/// Replaces `SQLite`'s `fcntl`, if that was not done yet.
pub(super) fn install() {
    // On other systems, variadic functions have a different calling convention than our
    // replacement, or `struct flock` has a different layout.
    if !cfg!(all(target_os = "linux", target_pointer_width = "64")) {
        return;
    }
    let (vfs, name) = (c"unix".as_ptr(), c"fcntl".as_ptr());
    // SAFETY: the VFS is `SQLite`'s own, which is never freed, and only its own methods are called on
    // it. The replacement is a function that lives as long as the process.
    unsafe {
        let Some(vfs) = sqlite3_vfs_find(vfs).as_mut() else { return };
        let (Some(get), Some(set)) = (vfs.xGetSystemCall, vfs.xSetSystemCall) else { return };
        let ours: sqlite3_syscall_ptr =
            Some(std::mem::transmute::<Fcntl, unsafe extern "C" fn()>(replacement_fcntl));
        let address = |call: sqlite3_syscall_ptr| call.map_or(0, |call| call as usize);
        let current = get(vfs, name);
        if address(current) != address(ours) {
            PREVIOUS_FCNTL.store(address(current), Ordering::Release);
            set(vfs, name, ours);
        }
    }
}

/// Widens a lock type to `c_int`. The constants have a different type on macOS.
fn lock_type(kind: impl Into<c_int>) -> c_int {
    kind.into()
}

/// The replacement for `fcntl`. The third argument is a pointer or a number, and is passed on
/// unchanged.
unsafe extern "C" fn replacement_fcntl(fd: c_int, command: c_int, argument: *mut c_void) -> c_int {
    let call_previous = || {
        // SAFETY: this is the function that `SQLite` would have called, with the same arguments.
        unsafe {
            match PREVIOUS_FCNTL.load(Ordering::Acquire) {
                0 => libc::fcntl(fd, command, argument),
                call => std::mem::transmute::<usize, Fcntl>(call)(fd, command, argument),
            }
        }
    };
    let ofd_command = match command {
        libc::F_SETLK => libc::F_OFD_SETLK,
        libc::F_GETLK => libc::F_OFD_GETLK,
        _ => return call_previous(),
    };
    // SAFETY: with these commands, `SQLite` passes a valid `flock` that nothing else refers to.
    let record = unsafe { &mut *argument.cast::<libc::flock>() };
    let unlocks = command == libc::F_SETLK && lock_type(record.l_type) == lock_type(libc::F_UNLCK);
    if OPEN_CONNECTIONS.load(Ordering::Acquire) == 0 || !unlocks && !is_in_sqlite() {
        MAY_HOLD_POSIX_LOCKS.store(true, Ordering::Release);
        return call_previous();
    }
    // Connections of one process share a lock, so the connection that releases it may not be the one
    // that took it, and the lock may be of the other kind.
    let other =
        if unlocks && MAY_HOLD_POSIX_LOCKS.load(Ordering::Acquire) { call_previous() } else { 0 };
    record.l_pid = 0;
    // SAFETY: the descriptor is `SQLite`'s, and the record valid for the length of the call.
    let done = unsafe { libc::fcntl(fd, ofd_command, std::ptr::from_mut(record)) };
    let unknown = done != 0 && Error::last_os_error().raw_os_error() == Some(libc::EINVAL);
    match (unknown, unlocks) {
        (false, _) => done,
        // The system does not support open file description locks.
        (true, true) => other,
        (true, false) => {
            MAY_HOLD_POSIX_LOCKS.store(true, Ordering::Release);
            call_previous()
        }
    }
}
