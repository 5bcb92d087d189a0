//! The program's exit codes: those of `sysexits.h`, and the shell's for commands that can't be run.

use fencelock::{Error, ErrorKind};

use crate::output::{flush, print_notice};

/// Invalid arguments or options.
pub(crate) const USAGE: u8 = 64;
/// The server can't be reached, or rejects a request.
pub(crate) const UNAVAILABLE: u8 = 69;
/// A bug.
pub(crate) const INTERNAL_FAILURE: u8 = 70;
/// The output or the metrics file can't be written, for example because the disk is full.
pub(crate) const WRITE_FAILED: u8 = 74;
/// Another client holds the lock.
pub(crate) const BUSY: u8 = 75;
/// The lock was lost while the command ran.
pub(crate) const LOST: u8 = 76;
/// The server refuses the user.
const DENIED: u8 = 77;
/// The command is not executable (126), or was not found (127), as with `env`.
pub(crate) const NOT_EXECUTABLE: u8 = 126;
pub(crate) const NOT_FOUND: u8 = 127;

/// An error that ends the program: its exit code and message.
#[derive(Debug)]
pub(crate) struct Failure {
    code: u8,
    message: String,
}

impl Failure {
    pub(crate) fn new(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Prints the message to standard error, and returns the exit code.
    pub(crate) fn report(self) -> u8 {
        print_notice(&self.message);
        self.code
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let code = match error.kind() {
            ErrorKind::AcquireTimeout => BUSY,
            ErrorKind::Lost => LOST,
            ErrorKind::Denied => DENIED,
            ErrorKind::InvalidArgument | ErrorKind::Unsupported => USAGE,
            ErrorKind::Internal => INTERNAL_FAILURE,
            _ => UNAVAILABLE,
        };
        Self::new(code, error.to_string())
    }
}

/// Terminates this process by the signal. After a normal exit, a shell script would continue.
pub(crate) fn terminate_by_signal(signal: i32) {
    flush();
    let _ = crate::signal::emulate_default_handler(signal);
}
