//! Starts all threads of the core and of the bindings.

use std::{io, thread};

use super::signals::with_signals_blocked;

/// Starts a detached thread that takes none of the program's signals. So Ctrl-C interrupts one of
/// the program's own threads, and a signal that the program has blocked stays pending for it.
///
/// # Errors
///
/// The system can't start another thread.
pub fn spawn_thread(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    // The new thread inherits the mask. If it set its own, a signal could reach it before that.
    with_signals_blocked(|| thread::Builder::new().name(name.to_owned()).spawn(work)).map(drop)
}
