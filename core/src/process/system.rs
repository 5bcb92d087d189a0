//! The Unix system calls that the engine needs: names, exit handlers, children and cancellation.

#![expect(unsafe_code, reason = "names, atexit and cancellation have no safe interface")]

use std::ffi::c_int;

use rustix::io::Errno;
use rustix::process::{WaitId, WaitIdOptions, waitid};

/// Does nothing: a shared library is linked so that it is never unloaded.
pub(super) fn stay_loaded() {}

/// Registers an exit handler, which runs while other threads are still alive. False on failure.
pub(super) fn call_at_exit(handler: extern "C" fn()) -> bool {
    // SAFETY: the handler is a plain function, which lives as long as the process: a shared
    // library that it is part of is never unloaded, as its threads run.
    unsafe { libc::atexit(handler) == 0 }
}

/// Whether process exit has already stopped all other threads. Never true on Unix.
pub(super) fn is_last_thread() -> bool {
    false
}

/// Whether a child has not been waited for. It may yet write what it got, as through `popen`.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub(super) fn process_has_children() -> bool {
    has_children(WaitIdOptions::empty())
}

/// Whether the calling thread has started a child that has not been waited for. Only Linux tells the
/// children of threads apart, so elsewhere those of all threads count.
pub(crate) fn thread_may_have_children() -> bool {
    #[cfg(target_os = "linux")]
    let scope = WaitIdOptions::from_bits_retain(libc::__WNOTHREAD.cast_unsigned());
    #[cfg(not(target_os = "linux"))]
    let scope = WaitIdOptions::empty();
    has_children(scope)
}

fn has_children(scope: WaitIdOptions) -> bool {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    !matches!(waitid(WaitId::All, options | scope), Err(Errno::CHILD))
}

/// Runs work, which must not unwind, without `pthread_cancel` acting on this thread. A cancellation
/// unwinds by force, which aborts the process in Rust's frames. It acts at the thread's next
/// cancellation point after the work.
pub fn without_cancellation<T>(work: impl FnOnce() -> T) -> T {
    let before = set_cancel_state(CANCEL_DISABLE);
    let result = work();
    set_cancel_state(before);
    result
}

const CANCEL_DISABLE: c_int = if cfg!(target_vendor = "apple") { 0 } else { 1 };

/// Returns the state that the thread had.
#[cfg(not(target_os = "android"))]
fn set_cancel_state(state: c_int) -> c_int {
    unsafe extern "C" {
        fn pthread_setcancelstate(state: c_int, before: *mut c_int) -> c_int;
    }
    let mut before = state;
    // SAFETY: the pointer is valid for writes.
    unsafe { pthread_setcancelstate(state, &raw mut before) };
    before
}

/// Android can't cancel threads.
#[cfg(target_os = "android")]
fn set_cancel_state(state: c_int) -> c_int {
    state
}

/// The name of this machine.
pub(super) fn host_name() -> Option<String> {
    let mut name = [0_u8; 256];
    // SAFETY: the pointer and the length describe the buffer.
    if unsafe { libc::gethostname(name.as_mut_ptr().cast(), name.len()) } != 0 {
        return None;
    }
    Some(String::from_utf8_lossy(name.split(|byte| *byte == 0).next()?).into_owned())
}

/// The name of the user that this process runs as.
pub(crate) fn user() -> Option<String> {
    user_name(rustix::process::geteuid().as_raw())
}

/// The name of the user with this id.
pub(crate) fn user_name(user: libc::uid_t) -> Option<String> {
    let mut entry = std::mem::MaybeUninit::<libc::passwd>::uninit();
    let (mut texts, mut found) = (vec![0; 16 * 1024], std::ptr::null_mut());
    // SAFETY: the pointers are valid for the call. If it has found the user, `found` points to
    // `entry`, whose name is a C string in `texts`.
    unsafe {
        let room = texts.len();
        libc::getpwuid_r(user, entry.as_mut_ptr(), texts.as_mut_ptr(), room, &raw mut found);
        let name = std::ffi::CStr::from_ptr(found.as_ref()?.pw_name);
        name.to_str().ok().map(str::to_owned)
    }
}
