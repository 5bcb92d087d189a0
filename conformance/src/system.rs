//! The Linux-specific parts of the Rust drivers.

use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::LazyLock;

use rustix::time::{ClockId, clock_gettime};

use crate::line::{DriverError, Message, Response};
use crate::wine;

/// The part of a driver's `can` that says whether it can fork.
pub const CAN_FORK: &str = "fork,";

/// Reads the clock of every `at=`, in ns. All processes share it, and it runs during suspend.
pub fn boot_nanos() -> u64 {
    // Wine derives Windows' performance counter from the raw monotonic clock.
    static CLOCK: LazyLock<ClockId> =
        LazyLock::new(
            || if wine::is_enabled() { ClockId::MonotonicRaw } else { ClockId::Boottime },
        );
    let time = clock_gettime(*CLOCK);
    let part = |number: i64| u64::try_from(number).unwrap_or(0);
    part(time.tv_sec) * 1_000_000_000 + part(time.tv_nsec)
}

/// Writes to standard error without taking the standard library's lock.
pub(crate) struct RawStderr;

impl Write for RawStderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(rustix::io::write(rustix::stdio::stderr(), bytes)?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs `work` in a forked child, and returns its result.
///
/// # Errors
///
/// Returns the child's error, or `usage` if the fork failed or the child gave no result.
#[expect(unsafe_code, reason = "fork has no safe interface")]
pub fn run_in_child(work: impl FnOnce() -> Response) -> Response {
    let failed = |error: io::Error| DriverError::usage(format!("no child: {error}"));
    let (read, write) = rustix::pipe::pipe().map_err(|error| failed(error.into()))?;
    // SAFETY: the child writes to its pipe and exits without returning. The only state of other
    // threads that it uses is fencelock's, which must be fork-safe.
    let child = match unsafe { libc::fork() } {
        -1 => return Err(failed(io::Error::last_os_error())),
        0 => {
            let message = Message::Response(0, work());
            let written = File::from(write).write_all(message.to_string().as_bytes());
            // SAFETY: ends this process, without the parent's exit handlers.
            unsafe { libc::_exit(i32::from(written.is_err())) }
        }
        child => child,
    };
    drop(write);
    let mut line = String::new();
    let read_result = File::from(read).read_to_string(&mut line);
    // SAFETY: waits for our own child; the status pointer may be null.
    unsafe { libc::waitpid(child, std::ptr::null_mut(), 0) };
    read_result.map_err(failed)?;
    match Message::parse(&line) {
        Ok(Message::Response(_, response)) => response,
        _ => Err(DriverError::usage(format!("the child printed {line:?}"))),
    }
}
