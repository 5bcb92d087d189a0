//! Starts all threads of the core and of the bindings.

use std::{io, thread};

use tracing::subscriber::NoSubscriber;

use super::signals::{SignalMask, with_program_mask, with_signals_blocked};
use crate::base::log;
use crate::base::log_forwarder::Forwarder;

/// Starts a detached thread that takes none of the program's signals. So Ctrl-C interrupts one of
/// the program's own threads, and a signal that the program has blocked stays pending for it.
///
/// # Errors
///
/// The system can't start another thread.
pub fn spawn_thread(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let mask = SignalMask::current();
    let work = move || {
        log::set_logger_runner(run_logger);
        mask.on_behalf(work);
    };
    // The new thread inherits the mask. If it set its own, a signal could reach it before that.
    with_signals_blocked(|| thread::Builder::new().name(name.to_owned()).spawn(work)).map(drop)
}

/// Runs `log` as a callback if a subscriber of the program gets its line. That of a binding only
/// queues the line.
fn run_logger(log: &mut dyn FnMut()) {
    let is_ours = tracing::dispatcher::get_default(|logger| {
        logger.is::<Forwarder>() || logger.is::<NoSubscriber>()
    });
    if is_ours { log() } else { with_program_mask(log) }
}
