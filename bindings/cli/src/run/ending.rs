//! The ways in which a run ends.

use super::system;
use crate::exit::{Failure, LOST, NOT_EXECUTABLE, NOT_FOUND, UNAVAILABLE};

/// How a run has ended, for `--metrics`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndReason {
    Success,
    /// The command exited with a non-zero code, or could not be started.
    Failure,
    /// The job of `--once-every` has already run, or `--every` has skipped it.
    Done,
    /// Another client held the lock, and the run did not wait.
    Busy,
    Timeout,
    Unavailable,
    /// The lock was lost, or `--max-hold` elapsed.
    Lost,
    Signal,
    /// `fencelock` itself was killed, which only another run can notice.
    Killed,
    Error,
}

impl EndReason {
    pub(super) const NAMES: [(Self, &str); 10] = [
        (Self::Success, "success"),
        (Self::Failure, "failure"),
        (Self::Done, "done"),
        (Self::Busy, "busy"),
        (Self::Timeout, "timeout"),
        (Self::Unavailable, "unavailable"),
        (Self::Lost, "lost"),
        (Self::Signal, "signal"),
        (Self::Killed, "killed"),
        (Self::Error, "error"),
    ];

    /// Classifies the exit code of a command that was not terminated for the lock's sake.
    pub(super) fn of_command(code: u32) -> Self {
        match code {
            0 => Self::Success,
            _ if system::is_signalled(code) => Self::Signal,
            _ => Self::Failure,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Ending {
    pub(super) reason: EndReason,
    pub(super) code: u32,
    /// The signal with which the program terminates itself, instead of exiting with `code`.
    pub(super) signal: Option<i32>,
}

impl Ending {
    pub(super) fn new(reason: EndReason, code: u8) -> Self {
        Self { reason, code: code.into(), signal: None }
    }

    /// Reports the failure on standard error.
    pub(super) fn from_failure(failure: Failure) -> Self {
        let code = failure.report();
        let reason = match code {
            UNAVAILABLE => EndReason::Unavailable,
            LOST => EndReason::Lost,
            NOT_EXECUTABLE | NOT_FOUND => EndReason::Failure,
            _ => EndReason::Error,
        };
        Self::new(reason, code)
    }
}
