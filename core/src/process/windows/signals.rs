//! Windows has no signal masks and no SIGPIPE, and handles Ctrl-C on a thread of its own.

pub(super) fn with_signals_blocked<T>(work: impl FnOnce() -> T) -> T {
    work()
}

/// Runs the writes.
pub fn without_sigpipe<T>(write: impl FnOnce() -> T) -> T {
    write()
}

/// Runs the callback.
pub fn forward_raised_signals(callback: impl FnOnce()) {
    callback();
}

/// Stands for a thread's signal mask.
#[derive(Debug)]
pub struct SignalMask;

impl SignalMask {
    /// Returns the only value.
    pub fn current() -> Self {
        Self
    }

    /// Runs the callback.
    pub fn run(&self, callback: impl FnOnce()) {
        callback();
    }
}
