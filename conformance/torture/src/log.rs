//! A run's log: one file that every thread writes, and that the checker reads afterwards.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use fencelock_conformance::support::boot_nanos;

use crate::event::{Event, EventKind};

/// A log that is being written.
#[derive(Debug)]
pub struct Log(Mutex<LogFile>);

#[derive(Debug)]
struct LogFile {
    file: BufWriter<File>,
    failed: Option<io::Error>,
}

impl Log {
    /// Creates the log's file.
    ///
    /// # Errors
    ///
    /// Fails if the file can't be created.
    pub fn create(path: &Path) -> io::Result<Self> {
        let file = BufWriter::new(File::create(path)?);
        Ok(Self(Mutex::new(LogFile { file, failed: None })))
    }

    /// Records an event that happened at `at`, in ns on the boot clock.
    pub fn record_at(&self, at: u64, kind: EventKind) {
        let mut log_file = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let written = writeln!(log_file.file, "{}", Event { at, kind });
        log_file.failed = log_file.failed.take().or(written.err());
    }

    /// Records an event at the current time.
    pub fn record(&self, kind: EventKind) {
        self.record_at(boot_nanos(), kind);
    }

    /// Flushes the log.
    ///
    /// # Errors
    ///
    /// Returns the first error of any write.
    pub fn finish(&self) -> io::Result<()> {
        let mut log_file = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let flushed = log_file.file.flush();
        log_file.failed.take().map_or(flushed, Err)
    }
}

/// Reads a log.
///
/// # Errors
///
/// Fails if the file can't be read, or if a line is malformed.
pub fn read(path: &Path) -> Result<Vec<Event>, String> {
    let wrong = |error: io::Error| format!("{}: {error}", path.display());
    let file = BufReader::new(File::open(path).map_err(wrong)?);
    file.lines().map(|line| Event::read(&line.map_err(wrong)?)).collect()
}
