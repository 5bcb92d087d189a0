//! fencelock's log, for C.

use std::ffi::{c_char, c_void};
use std::fmt::Write as _;
use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};

use fencelock::without_sigpipe;
use fencelock_bridge::Record;
use tracing::Level;
use tracing::level_filters::LevelFilter;

use crate::boundary::run_export;
use crate::callbacks::{Callback, callbacks, fencelock_log_callback};
use crate::codes::{
    FENCELOCK_LOG_DEBUG, FENCELOCK_LOG_ERROR, FENCELOCK_LOG_INFO, FENCELOCK_LOG_OFF,
    FENCELOCK_LOG_TRACE, FENCELOCK_LOG_WARN,
};
use crate::error::{Failure, fencelock_error};
use crate::fields::{Texts, address, fencelock_field};

/// An entry of the log. Its texts end in NUL. Later versions may add members at the end.
#[repr(C)]
#[derive(Debug)]
pub struct fencelock_log_record {
    /// One of `FENCELOCK_LOG_…`.
    pub level: i32,
    /// The message without its fields.
    pub message: *const c_char,
    /// The message and its fields in one line, as `fencelock_set_log` gives it.
    pub line: *const c_char,
    /// The fields that apply, such as `lock`, `reason`, `fence`, `held_ms` and `waited_ms`.
    pub fields: *const fencelock_field,
    /// The number of `fields`. With 0, `fields` is NULL.
    pub field_count: usize,
}

/// Called for each log record. The record and its strings are valid only during the call.
pub type fencelock_record_callback =
    Option<unsafe extern "C" fn(userdata: *mut c_void, record: *const fencelock_log_record)>;

/// Sends fencelock's log to a callback: all messages of this `level` and more severe ones. `level`
/// is one of `FENCELOCK_LOG_…`. The callback runs on a thread of fencelock, one message at a time,
/// and must not call functions that block. A process has one such callback. The next call replaces
/// it, and NULL removes it, whatever the level. When this call has returned, the earlier callback
/// no longer runs, unless this was called from within it. Passwords and owner tokens are never
/// logged. A forked child has to set the callback again. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` for an unknown level; `FENCELOCK_INTERNAL` if no thread can
/// be started.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_set_log(
    level: i32,
    callback: fencelock_log_callback,
    userdata: *mut c_void,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_set_log", error, || set(level, callback.map(Writer::Lines), userdata))
}

/// As `fencelock_set_log`, for a structured log: the callback gets the message and its fields
/// separately. A process has one log callback, so each of the two functions replaces the other's.
/// Any thread.
///
/// Errors: as `fencelock_set_log`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_set_log_records(
    level: i32,
    callback: fencelock_record_callback,
    userdata: *mut c_void,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_set_log_records", error, || {
        set(level, callback.map(Writer::Records), userdata)
    })
}

/// Whether the program has set a log callback, or has turned the log off.
static IS_CONFIGURED: AtomicBool = AtomicBool::new(false);

/// Logs a mistake that leaves work unprotected. Most programs set no log, so theirs goes to
/// standard error.
pub(crate) fn warn_of_misuse(message: &str) {
    if IS_CONFIGURED.load(Ordering::Relaxed) {
        tracing::warn!(target: "fencelock", "{message}");
    } else {
        // If standard error is closed, there is nowhere to report that.
        let _ = without_sigpipe(|| writeln!(std::io::stderr(), "fencelock: warning: {message}"));
    }
}

fn set(level: i32, writer: Option<Writer>, userdata: *mut c_void) -> Result<(), Failure> {
    let filter = filter(level)?;
    IS_CONFIGURED.store(true, Ordering::Relaxed);
    let callbacks = callbacks();
    let Some(function) = writer else {
        fencelock_bridge::log::set_level(LevelFilter::OFF);
        callbacks.set_log_callback(None);
        return Ok(());
    };
    callbacks.start()?;
    callbacks.set_log_callback(Some(Callback { function, userdata: userdata.expose_provenance() }));
    fencelock_bridge::log::set_level(filter);
    Ok(())
}

/// The program's log callback, in one of its two forms.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Writer {
    Lines(unsafe extern "C" fn(*mut c_void, i32, *const c_char)),
    Records(unsafe extern "C" fn(*mut c_void, *const fencelock_log_record)),
}

impl Writer {
    /// # Safety
    ///
    /// The program must have registered the function with `userdata`, and not have replaced it
    /// since.
    pub(crate) unsafe fn write(self, userdata: *mut c_void, record: &Record) {
        let mut texts = Texts::default();
        let (level, line) = (level_code(record.level), texts.lend(&line(record)));
        match self {
            // SAFETY: the caller vouches for the function, and `texts` outlives the call.
            Self::Lines(function) => unsafe { function(userdata, level, line) },
            Self::Records(function) => {
                let fields: Vec<_> =
                    record.fields.iter().map(|(name, text)| texts.field(name, text)).collect();
                let record = fencelock_log_record {
                    level,
                    message: texts.lend(&without_nul(&record.message)),
                    line,
                    fields: address(&fields),
                    field_count: fields.len(),
                };
                // SAFETY: as above, and `fields` outlives the call, too.
                unsafe { function(userdata, &raw const record) };
            }
        }
    }
}

fn line(record: &Record) -> String {
    let mut text = without_nul(&record.message);
    for (name, value) in &record.fields {
        // Writing to a String can't fail.
        let _ = write!(text, " {name}={value:?}");
    }
    text
}

fn without_nul(text: &str) -> String {
    text.replace('\0', "\\0")
}

fn filter(level: i32) -> Result<LevelFilter, Failure> {
    Ok(match level {
        FENCELOCK_LOG_OFF => LevelFilter::OFF,
        FENCELOCK_LOG_ERROR => LevelFilter::ERROR,
        FENCELOCK_LOG_WARN => LevelFilter::WARN,
        FENCELOCK_LOG_INFO => LevelFilter::INFO,
        FENCELOCK_LOG_DEBUG => LevelFilter::DEBUG,
        FENCELOCK_LOG_TRACE => LevelFilter::TRACE,
        _ => return Err(Failure::invalid(format!("there is no log level {level}"))),
    })
}

fn level_code(level: Level) -> i32 {
    match level {
        Level::ERROR => FENCELOCK_LOG_ERROR,
        Level::WARN => FENCELOCK_LOG_WARN,
        Level::INFO => FENCELOCK_LOG_INFO,
        Level::DEBUG => FENCELOCK_LOG_DEBUG,
        _ => FENCELOCK_LOG_TRACE,
    }
}
