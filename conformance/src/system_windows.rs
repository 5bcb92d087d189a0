//! The Windows-specific parts of the Rust drivers.

use std::io::{self, Write};

use windows_sys::Win32::System::Performance::{QueryPerformanceCounter, QueryPerformanceFrequency};

use crate::line::{DriverError, Response};

/// The part of a driver's `can` that says whether it can fork.
pub const CAN_FORK: &str = "";

/// Reads the clock of every `at=`, in ns. All processes share it, and it runs during suspend.
#[expect(unsafe_code, reason = "`Instant` does not tell its number")]
pub fn boot_nanos() -> u64 {
    let (mut ticks, mut per_second) = (0, 1);
    // SAFETY: the pointers are valid for writes.
    unsafe {
        QueryPerformanceCounter(&raw mut ticks);
        QueryPerformanceFrequency(&raw mut per_second);
    }
    u64::try_from(i128::from(ticks) * 1_000_000_000 / i128::from(per_second)).unwrap_or(0)
}

/// Writes to standard error. Its lock is harmless here, as Windows has no fork.
pub(crate) struct RawStderr;

impl Write for RawStderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        io::stderr().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Stands in for the fork of the Linux version.
///
/// # Errors
///
/// Always `usage`.
pub fn run_in_child(_: impl FnOnce() -> Response) -> Response {
    Err(DriverError::usage("Windows has no forks"))
}
