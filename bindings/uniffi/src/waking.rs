//! Wakes a Ruby thread that waits for an async call: see `bindings/ruby/lib/fencelock/futures.rb`.
#![expect(unsafe_code, reason = "Ruby calls it as a function of C")]

use std::fs::File;
use std::io::Write;
use std::mem::ManuallyDrop;
use std::os::fd::FromRawFd;

/// Writes `code` as one byte to the caller's pipe.
#[unsafe(no_mangle)]
pub extern "C" fn fencelock_wake_by_pipe(pipe: u64, code: i8) {
    let Ok(pipe) = i32::try_from(pipe) else { return };
    // SAFETY: the caller keeps the pipe open until it has read the byte, and we don't close it.
    let mut pipe = ManuallyDrop::new(unsafe { File::from_raw_fd(pipe) });
    // The pipe has room for one byte, so the write fails only if the caller no longer waits.
    drop(pipe.write(&code.to_ne_bytes()));
}
