//! Detects which of the processes that share a store are alive. Each has its own file beside the
//! store, and keeps it locked until it exits ([`LifetimeLock`]).
//!
//! A process that is declared dead loses its locks, so we require two independent signs of its end:
//! its file is not locked, *and* its pid is gone or has been reused. If it runs in another
//! container we can't see its pid; then the second sign is that no process has its socket open. If
//! the two signs disagree, the process counts as alive, and its leases end at their TTL.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Pid, test_kill_process};

use super::blocking_process::all_pids;
use super::fault;
use super::grant_socket::{self, GrantSender};
use super::lifetime_lock::{self, LifetimeLock};
use super::process_stat::Stat;
use super::process_watcher::Liveness;
use super::schema;
use crate::base::error::Result;
use crate::base::token;

/// The extension of the file that a process keeps locked while it is alive.
const ALIVE_EXTENSION: &str = "alive";
/// The extension of a process's file until the process has locked it.
const UNLOCKED_EXTENSION: &str = "new";

/// This process, as other processes see it in the store's directory.
#[derive(Debug)]
pub(super) struct Process {
    /// The names of all files of this process begin with this.
    pub(super) name: String,
    id: ProcessId,
    dir: PathBuf,
    lifetime_lock: LifetimeLock,
}

/// The newest store format that a process supports, from the last part of its name. Earlier releases
/// lack that part, and give 0: they know no format after 3, and convert no file.
fn known_format(name: &str) -> i64 {
    name.split('.').nth(4).and_then(|format| format.parse().ok()).unwrap_or(0)
}

/// Identifies a process uniquely on this machine, even though pids are reused.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ProcessId {
    pid: i32,
    /// The start time, in the unit of [`Stat`]; 0 if unknown.
    started: u64,
    /// The pid namespace; 0 if it is unknown, or the system has none.
    namespace: u64,
}

impl ProcessId {
    fn ours() -> Self {
        let namespace = fs::read_link("/proc/self/ns/pid").unwrap_or_default();
        let digits = |text: &str| text.chars().filter(char::is_ascii_digit).collect::<String>();
        Self {
            pid: i32::try_from(std::process::id()).unwrap_or(0),
            started: Stat::ours().map_or(0, |stat| stat.started),
            namespace: digits(&namespace.to_string_lossy()).parse().unwrap_or(0),
        }
    }

    /// Reads the id from the start of a process's name.
    fn parse(name: &str) -> Option<Self> {
        let mut parts = name.split('.');
        Some(Self {
            pid: parts.next()?.parse().ok()?,
            started: parts.next()?.parse().ok()?,
            namespace: parts.next()?.parse().ok()?,
        })
    }

    /// Whether both pids belong to the same namespace, so that one process can look for the other.
    /// Only Linux has such namespaces.
    fn is_visible_from(&self, other: &Self) -> bool {
        let is_known = self.namespace != 0 || !cfg!(target_os = "linux");
        is_known && self.namespace == other.namespace
    }

    /// Whether the process has ended: no process has its pid, or another one does.
    fn is_gone(&self) -> bool {
        let Some(pid) = Pid::from_raw(self.pid) else { return false };
        // A zombie keeps its pid until its parent reaps it, so read its state first. In the other
        // order, a process that is reaped between the two checks would count as alive.
        match Stat::of(self.pid) {
            Some(stat) => stat.has_ended || self.started != 0 && self.started != stat.started,
            None => test_kill_process(pid) == Err(rustix::io::Errno::SRCH),
        }
    }
}

impl Process {
    /// Makes this process's file in a store's directory, and locks it.
    pub(super) fn register(dir: &Path, mode: u32) -> Result<Self> {
        let id = ProcessId::ours();
        let ProcessId { pid, started, namespace } = &id;
        let client = token::client_id()?;
        let name = format!("{pid}.{started}.{namespace}.{client}.{}", schema::VERSION);
        let failed = |error: io::Error| fault::io("can't write in", dir, &error);
        let unlocked = dir.join(format!("{name}.{UNLOCKED_EXTENSION}"));
        let file = OpenOptions::new()
            .create_new(true)
            .read(true)
            .write(true)
            .mode(mode)
            .open(&unlocked)
            .map_err(failed)?;
        file.set_permissions(fs::Permissions::from_mode(mode)).map_err(failed)?;
        let lifetime_lock = LifetimeLock::take(&unlocked, file).map_err(failed)?;
        // Rename the file only once it is locked: a process that saw it unlocked would consider
        // this one dead.
        fs::rename(&unlocked, dir.join(format!("{name}.{ALIVE_EXTENSION}"))).map_err(failed)?;
        Ok(Self { name, id, dir: dir.to_owned(), lifetime_lock })
    }

    /// Whether the process of this name is alive.
    pub(super) fn liveness(&self, name: &str, sender: &GrantSender) -> Liveness {
        if name == self.name {
            return Liveness::Alive(None);
        }
        if name.contains('/') {
            return Liveness::Unknown;
        }
        let file = OpenOptions::new()
            .read(true)
            .custom_flags(libc::O_NOFOLLOW)
            .open(self.dir.join(format!("{name}.{ALIVE_EXTENSION}")));
        let Ok(file) = file else { return Liveness::Unknown };
        let visible = ProcessId::parse(name).filter(|id| id.is_visible_from(&self.id));
        match lifetime_lock::is_locked(&file) {
            Ok(true) => Liveness::Alive(visible.map(|id| id.pid)),
            Ok(false) if self.has_ended(visible, name, sender) => Liveness::Dead,
            _ => Liveness::Alive(None),
        }
    }

    /// The second sign of a process's end; the first is that its file is not locked.
    fn has_ended(&self, visible: Option<ProcessId>, name: &str, sender: &GrantSender) -> bool {
        match visible {
            Some(id) => id.is_gone(),
            // If the lock depends on a descriptor, closing every descriptor ends both the lock and
            // the socket, so the two signs would not be independent.
            None => {
                self.lifetime_lock.survives_closed_descriptors() && sender.has_no_receiver(name)
            }
        }
    }

    /// The names of all processes that use the store.
    pub(super) fn all(&self) -> impl Iterator<Item = String> {
        files(&self.dir, ALIVE_EXTENSION)
    }

    /// The pids of the store's processes that are in our pid namespace.
    pub(super) fn visible_pids(&self) -> impl Iterator<Item = i32> {
        let ids = self.all().filter_map(|name| ProcessId::parse(&name));
        ids.filter(|id| id.is_visible_from(&self.id)).map(|id| id.pid)
    }

    /// Describes a live process that uses the store in an older format, for an error message.
    ///
    /// The first release used a different file lock, which its program could lose unknowingly. So
    /// an open socket counts as a sign of life too, and so does having the store itself open.
    pub(super) fn find_older(&self, store: &Path, sender: &GrantSender) -> Option<String> {
        let (older, newer): (Vec<_>, Vec<_>) =
            self.all().partition(|name| known_format(name) < schema::VERSION);
        let lives = |name: &String| {
            let file = fs::File::open(self.dir.join(format!("{name}.{ALIVE_EXTENSION}")));
            let locked = file.is_ok_and(|file| lifetime_lock::is_locked(&file).unwrap_or(true));
            locked || !sender.has_no_receiver(name)
        };
        if let Some(id) = older.iter().find(|name| lives(name)).map(|name| ProcessId::parse(name)) {
            return Some(match id {
                Some(id) if id.is_visible_from(&self.id) => describe(id.pid),
                Some(id) => format!("process {} of another container", id.pid),
                None => "another process".to_owned(),
            });
        }
        let known: Vec<i32> =
            newer.iter().filter_map(|name| Some(ProcessId::parse(name)?.pid)).collect();
        pids_with_open_file(store).find(|pid| !known.contains(pid)).map(describe)
    }

    /// Removes the files of a process that has ended.
    pub(super) fn remove_files(&self, name: &str) {
        for ending in [grant_socket::SOCKET, ALIVE_EXTENSION] {
            // This fails if another process has removed the file.
            let _ = fs::remove_file(self.dir.join(format!("{name}.{ending}")));
        }
    }

    /// Removes this process's own files. Leases that it still has end at their TTL.
    pub(super) fn remove_own_files(&self) {
        self.remove_files(&self.name);
    }
}

/// Describes a process by its pid and its program's name.
fn describe(pid: i32) -> String {
    let program = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    format!("process {pid} ({})", program.trim_end())
}

/// The processes that have a file open, as far as `/proc` shows them.
fn pids_with_open_file(path: &Path) -> impl Iterator<Item = i32> {
    all_pids().filter(move |pid| {
        let opened = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        opened.into_iter().any(|fd| fs::read_link(fd.path()).is_ok_and(|to| to == path))
    })
}

/// The stems of the files with this extension. Also removes files that were created over an hour ago
/// and never locked, as their process has crashed.
fn files(dir: &Path, ending: &'static str) -> impl Iterator<Item = String> {
    let old = |entry: &fs::DirEntry| {
        let age = entry.metadata().ok()?.modified().ok()?.elapsed().ok()?;
        Some(age > Duration::from_secs(3600))
    };
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(move |entry| {
        let name = entry.file_name().into_string().ok()?;
        let (stem, found) = name.rsplit_once('.')?;
        if found == UNLOCKED_EXTENSION && old(&entry) == Some(true) {
            let _ = fs::remove_file(entry.path());
        }
        (found == ending).then(|| stem.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ended_process_stays_gone_while_it_is_reaped() {
        for _ in 0..300 {
            let mut child = std::process::Command::new("true").spawn().unwrap();
            let id = ProcessId { pid: child.id().cast_signed(), started: 0, namespace: 0 };
            while !id.is_gone() {
                std::thread::yield_now();
            }
            let reaper = std::thread::spawn(move || child.wait());
            while !reaper.is_finished() {
                assert!(id.is_gone());
            }
        }
    }
}
