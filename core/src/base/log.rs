//! Logging for code that runs under a driver's mutex. A logger may block, or use fencelock itself,
//! so log lines are buffered and written after the mutex is released.

use std::cell::{Cell, RefCell};

/// The log target for warnings that a URL or a connection is less safe than it looks. The
/// command `fencelock` shows these even without `--verbose`.
pub(crate) const TRUST_TARGET: &str = "fencelock::trust";

type DeferredLog = Box<dyn FnOnce()>;
/// Calls a function that logs.
type LoggerRunner = fn(&mut dyn FnMut());

thread_local! {
    /// The lines buffered until [`deferred`] returns; `None` outside of that function.
    static DEFERRED: RefCell<Option<Vec<DeferredLog>>> = const { RefCell::new(None) };
    static RUNNER: Cell<LoggerRunner> = const { Cell::new(|log| log()) };
}

/// Sets how this thread calls the program's logger.
#[cfg(not(target_family = "wasm"))]
pub(crate) fn set_logger_runner(runner: LoggerRunner) {
    RUNNER.set(runner);
}

/// Runs `log`, which calls a `tracing` macro, as this thread has to run the program's logger.
pub(crate) fn run_logger(log: impl FnOnce()) {
    let mut log = Some(log);
    RUNNER.get()(&mut || log.take().into_iter().for_each(|log| log()));
}

/// Logs like the `tracing` macro named by `$level`, but buffers the line inside [`deferred`].
macro_rules! log {
    ($level:ident, target: $target:expr, $($text:tt)+) => {{
        let text = format!($($text)+);
        $crate::base::log::write(Box::new(move || tracing::$level!(target: $target, "{text}")));
    }};
    ($level:ident, $($text:tt)+) => {
        $crate::base::log::log!($level, target: module_path!(), $($text)+)
    };
}
pub(crate) use log;

pub(crate) fn write(line: DeferredLog) {
    let mut line = Some(line);
    // During thread exit the buffer is gone, so the line is written immediately.
    let _ = DEFERRED
        .try_with(|lines| lines.borrow_mut().as_mut().map(|lines| lines.extend(line.take())));
    if let Some(line) = line {
        run_logger(line);
    }
}

/// Runs `work`, which may lock a mutex, and then writes the lines that it logged.
pub(crate) fn deferred<T>(work: impl FnOnce() -> T) -> T {
    /// Writes the lines even if the work panics.
    struct Flush(Option<Vec<DeferredLog>>);
    impl Drop for Flush {
        fn drop(&mut self) {
            let lines = DEFERRED.try_with(|lines| lines.replace(self.0.take()));
            lines.ok().flatten().into_iter().flatten().for_each(write);
        }
    }
    let _flush = Flush(DEFERRED.try_with(|lines| lines.replace(Some(Vec::new()))).ok().flatten());
    work()
}
