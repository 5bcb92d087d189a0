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

pub(crate) fn with_program_mask(callback: impl FnOnce()) {
    callback();
}

/// Stands for a thread's signal mask.
#[derive(Clone, Copy, Debug)]
pub struct SignalMask;

impl SignalMask {
    /// Returns the only value.
    pub fn current() -> Self {
        Self
    }

    pub(crate) fn on_behalf<T>(self, work: impl FnOnce() -> T) -> T {
        self.run(work)
    }

    /// Runs the callback.
    pub fn run<T>(&self, callback: impl FnOnce() -> T) -> T {
        callback()
    }

    /// Runs the callback.
    pub fn run_without_sigpipe<T>(&self, callback: impl FnOnce() -> T) -> T {
        callback()
    }
}
