//! `--metrics`: a job's runs as a file for the textfile collector of `node_exporter`.
//!
//! Several runs may share the file, as cron can start one while another is still running. So each
//! run updates only its own values, and preserves the rest.
//!
//! The `--metrics` file is replaced when a run begins, when the run starts its command, and when
//! the run ends.
//!
//! - The label `fencelock_outcome` is `success`, `failure`, `done`, `busy`, `timeout`,
//!   `unavailable`, `lost`, `signal`, `killed` or `error`. `done` means that the job didn't need to
//!   run, according to `--every` or `--once-every`. `busy` means that a run with `-n` found the
//!   lock taken. `lost` means that the lock was lost, or that `--max-hold` elapsed.
//! - A run that is skipped doesn't overwrite the metrics of a run in progress.
//! - If the `fencelock` process is killed, the metrics still show its run as in progress. When the
//!   job next starts on that host, `fencelock` marks the interrupted run as `killed`.
//! - The metrics file's folder must be writable. Otherwise the run exits with code 74 before it
//!   takes the lock. A later failure to write the file doesn't change the exit code.

#[cfg_attr(windows, path = "../windows/files.rs")]
mod files;
mod folder;
mod record;

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use clap::builder::{PathBufValueParser, TypedValueParser};

use self::folder::{Folder, Phase, RunFile};
use self::record::Record;
use super::ending::{EndReason, Ending};
use super::system::KILLED;
use crate::exit::{Failure, WRITE_FAILED};
use crate::output::print_notice;

/// One run's view of the file.
pub(super) struct Metrics {
    folder: Folder,
    /// `None` once the run has ended.
    run_file: Option<RunFile>,
    lock: String,
    begun: Instant,
    /// When the command was started.
    started: Option<Instant>,
}

/// Returns the parser for the value of `--metrics`.
pub(super) fn file_name() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| {
        let is_read = path.extension().is_some_and(|ending| ending == "prom");
        is_read.then_some(path).ok_or("the node exporter reads only files that end in .prom")
    })
}

/// Seconds since 1970, to the millisecond.
fn now() -> f64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    (now.as_secs_f64() * 1000.0).floor() / 1000.0
}

fn write_error(path: &Path, error: &io::Error) -> String {
    format!("can't write the metrics to {}: {error}", path.display())
}

impl Metrics {
    /// Records that the run is waiting. An error here prevents the job from starting.
    pub(super) fn begin(path: &Path, lock: &str) -> Result<Self, Failure> {
        let begin = || {
            let folder = Folder::of(path)?;
            let _folder_lock = folder.lock_folder();
            let run_file = Some(folder.enter(now())?);
            let (lock, begun) = (lock.to_owned(), Instant::now());
            let metrics = Self { folder, run_file, lock, begun, started: None };
            metrics.update(|_| {}).map(|()| metrics)
        };
        begin().map_err(|error| Failure::new(WRITE_FAILED, write_error(path, &error)))
    }

    /// Records that the command is running.
    pub(super) fn record_start(&mut self, fence: u64) {
        self.started = Some(Instant::now());
        let _folder_lock = self.folder.lock_folder();
        let noted = self.run_file.as_ref().map_or(Ok(()), |run| run.note(Phase::Running, now()));
        // `end` writes the file again, and reports any error.
        let _ = noted.and_then(|()| self.update(|record| record.record_grant(fence)));
    }

    /// Records how the run ended. A write error is printed, but doesn't change the exit code.
    pub(super) fn end(mut self, ending: Ending) {
        let ended = Instant::now();
        let _folder_lock = self.folder.lock_folder();
        self.run_file = None;
        let written = self.update(|record| {
            record.record_end(ending.reason, ending.code, now());
            let wait = self.started.unwrap_or(ended) - self.begun;
            record.record_times(wait, self.started.map(|started| ended - started));
        });
        if let Err(error) = written {
            print_notice(&write_error(self.folder.file(), &error));
        }
    }

    /// Reads, changes and writes the file. The caller must hold the folder's lock.
    fn update(&self, change: impl FnOnce(&mut Record)) -> io::Result<()> {
        let mut record = Record::read(&self.folder.read()?, &self.lock, now())?;
        let (alive, killed) = self.folder.runs()?;
        for _ in 0..killed {
            record.record_end(EndReason::Killed, KILLED, now());
        }
        change(&mut record);
        self.folder.replace(&record.text(&self.folder.job(), &self.lock, &alive))
    }
}
