//! Detects which of the processes that share a store are alive. Each has its own file beside the
//! store, and keeps it open in a way that lets no other process write. Windows closes it when the
//! process ends. A lock by `LockFileEx` would not do: it may outlast its process for a while.
//!
//! A process that is declared dead loses its locks, so we require two signs of its end: its file can
//! be opened for writing, *and* no running process has its pid and its time of start. Both hold
//! after a restart of the machine, whatever the clocks show.

use std::fs::{self, File, OpenOptions};
use std::os::windows::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use windows_sys::Win32::Foundation::ERROR_SHARING_VIOLATION;
use windows_sys::Win32::Storage::FileSystem::{FILE_SHARE_DELETE, FILE_SHARE_READ};

use super::grant_socket::GrantSender;
use super::process_watcher::Liveness;
use super::system::OpenedProcess;
use super::{fault, schema};
use crate::base::error::Result;
use crate::base::token;

/// The extension of a process's file.
const ALIVE: &str = ".alive";

/// This process, as other processes see it in the store's directory.
#[derive(Debug)]
pub(super) struct Process {
    /// The name of this process's file begins with this.
    pub(super) name: String,
    dir: PathBuf,
    _file: File,
}

impl Process {
    /// Makes this process's file in a store's directory, whose access list it inherits.
    pub(super) fn register(dir: &Path, _mode: ()) -> Result<Self> {
        let pid = std::process::id().cast_signed();
        let started = OpenedProcess::open(pid).and_then(|ours| ours.started()).unwrap_or(0);
        let name = format!("{pid}.{started}.0.{}.{}", token::client_id()?, schema::VERSION);
        let file = OpenOptions::new()
            .create_new(true)
            .write(true)
            .share_mode(FILE_SHARE_READ | FILE_SHARE_DELETE)
            .open(file_of(dir, &name))
            .map_err(|error| fault::io("can't write in", dir, &error))?;
        Ok(Self { name, dir: dir.to_owned(), _file: file })
    }

    /// Whether the process of this name is alive.
    pub(super) fn liveness(&self, name: &str, _sender: &GrantSender) -> Liveness {
        if name == self.name { Liveness::Alive(None) } else { liveness(&self.dir, name) }
    }

    /// The names of all processes that use the store.
    pub(super) fn all(&self) -> impl Iterator<Item = String> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        entries.filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(ALIVE)?.into()))
    }

    /// The pids of all processes that use the store.
    pub(super) fn visible_pids(&self) -> impl Iterator<Item = i32> {
        self.all().filter_map(|name| Some(pid_and_start(&name)?.0))
    }

    /// Describes a live process that uses the store in an older format, for an error message.
    pub(super) fn find_older(&self, _store: &Path, _sender: &GrantSender) -> Option<String> {
        let format = |name: &str| name.split('.').nth(4)?.parse::<i64>().ok();
        let mut older = self.all().filter(|name| format(name) < Some(schema::VERSION));
        let name = older.find(|name| matches!(liveness(&self.dir, name), Liveness::Alive(_)))?;
        Some(format!("process {}", pid_and_start(&name)?.0))
    }

    /// Removes the file of a process that has ended.
    pub(super) fn remove_files(&self, name: &str) {
        // This fails if another process has removed the file.
        let _ = fs::remove_file(file_of(&self.dir, name));
    }

    /// Removes this process's own file. Leases that it still has end at their TTL.
    pub(super) fn remove_own_files(&self) {
        self.remove_files(&self.name);
    }
}

/// Whether the process of this name is alive, judged by its file in a store's directory.
pub(super) fn liveness(dir: &Path, name: &str) -> Liveness {
    let Some((pid, started)) = pid_and_start(name) else { return Liveness::Unknown };
    match OpenOptions::new().write(true).open(file_of(dir, name)) {
        Ok(_) if runs(pid, started) => Liveness::Alive(None),
        Ok(_) => Liveness::Dead,
        Err(error) if error.raw_os_error() == Some(ERROR_SHARING_VIOLATION.cast_signed()) => {
            Liveness::Alive(Some(pid))
        }
        Err(_) => Liveness::Unknown,
    }
}

/// Whether the process with this pid runs, and is the one that started at that time.
fn runs(pid: i32, started: u64) -> bool {
    OpenedProcess::open(pid).is_some_and(|found| {
        !found.has_ended() && (started == 0 || found.started().is_none_or(|at| at == started))
    })
}

/// Parses the pid and start time from a process's name. The name comes from the store, and must not
/// lead to a file outside the directory.
fn pid_and_start(name: &str) -> Option<(i32, u64)> {
    if name.contains(['/', '\\', ':']) {
        return None;
    }
    let mut parts = name.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

fn file_of(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}{ALIVE}"))
}
