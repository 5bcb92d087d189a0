//! Finds the process that blocks all others from a store, to name it in an error: a process that was
//! stopped in the middle of a transaction, or an interactive `sqlite3` with an open transaction.

use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// A process that writes to the store has a lock on this byte of `SQLite`'s index (the `-shm`
/// file).
const WRITE_LOCK_BYTE: u64 = 120;

/// How many times `/proc/locks` is read before a lock is considered absent. The kernel returns the
/// list page by page, and counts lines from the start each time. So if an earlier lock is released
/// between two pages, a line is skipped. On a busy machine, that affects one read in a thousand.
const MAX_READS: usize = 5;

/// A process that holds the store's write lock, and so blocks all other transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BlockingProcess {
    pid: i32,
    command: String,
    stopped: bool,
}

impl fmt::Display for BlockingProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pid, command, stopped } = self;
        let stopped = if *stopped { " and stopped" } else { "" };
        write!(f, "process {pid} ({command}) is in a transaction{stopped}")
    }
}

/// Parses a line of `/proc/locks`, and returns its pid if it is the write lock on the index file
/// with the inode `index`. The pid is -1 for an open file description lock.
fn parse_writer_pid(line: &str, index: u64) -> Option<i32> {
    // A line looks like this: `1: POSIX  ADVISORY  WRITE 4242 fe:01:1234 120 120`.
    let mut words = line.split_whitespace().skip_while(|word| *word != "WRITE").skip(1);
    let pid = words.next()?.parse().ok()?;
    let inode: u64 = words.next()?.rsplit(':').next()?.parse().ok()?;
    let first: u64 = words.next()?.parse().ok()?;
    let last = words.next()?.parse().unwrap_or(u64::MAX);
    (inode == index && (first..=last).contains(&WRITE_LOCK_BYTE)).then_some(pid)
}

/// Whether this process has an open file description that holds the write lock on the index.
fn holds_write_lock(pid: i32, index: u64) -> bool {
    let opened = fs::read_dir(format!("/proc/{pid}/fdinfo")).into_iter().flatten().flatten();
    let mut infos = opened.filter_map(|file| fs::read_to_string(file.path()).ok());
    infos.any(|info| info.lines().any(|line| parse_writer_pid(line, index).is_some()))
}

/// The pids of all processes that are visible in `/proc`.
pub(super) fn all_pids() -> impl Iterator<Item = i32> {
    let all = fs::read_dir("/proc").into_iter().flatten().flatten();
    all.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Finds the process that is writing to the store with this index file; `None` if the system does
/// not expose it. `known` lists the store's processes, which are checked first. It lacks those in
/// other containers, whose pids differ here.
pub(super) fn find(index: &Path, known: impl Iterator<Item = i32>) -> Option<BlockingProcess> {
    let index = fs::metadata(index).ok()?.ino();
    let listed = || {
        let locks = fs::read_to_string("/proc/locks").ok()?;
        locks.lines().find_map(|line| parse_writer_pid(line, index))
    };
    let pid = match (0..MAX_READS).find_map(|_| listed())? {
        pid if pid > 0 => pid,
        _ => known.chain(all_pids()).find(|&pid| holds_write_lock(pid, index))?,
    };
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (command, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
    let stopped = matches!(rest.split_whitespace().next(), Some("T" | "t"));
    Some(BlockingProcess { pid, command: command.to_owned(), stopped })
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::path::PathBuf;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use rustix::fs::{FlockOperation, flock};

    use super::*;
    use crate::base::clock::Moment;
    use crate::embedded::boot_clock::BootClock;
    use crate::embedded::connection::StoreConnection;
    use crate::embedded::store_file;

    #[test]
    fn a_line_of_proc_locks_is_parsed() {
        let line = "1: POSIX  ADVISORY  WRITE 4242 fe:01:1234 120 120";
        assert_eq!(parse_writer_pid(line, 1234), Some(4242));
        assert_eq!(parse_writer_pid(line, 1235), None, "another file");
        assert_eq!(
            parse_writer_pid("lock:\t1: OFDLCK ADVISORY  WRITE -1 fe:01:1234 120 120", 1234),
            Some(-1)
        );
        assert_eq!(
            parse_writer_pid("2: POSIX  ADVISORY  READ 4242 fe:01:1234 120 120", 1234),
            None
        );
        assert_eq!(
            parse_writer_pid("3: POSIX  ADVISORY  WRITE 4242 fe:01:1234 0 EOF", 1234),
            Some(4242)
        );
        assert_eq!(
            parse_writer_pid("4: -> POSIX ADVISORY WRITE 4242 fe:01:1234 128 128", 1234),
            None
        );
    }

    /// Opens a store in a new temporary directory.
    fn store(name: &str) -> (PathBuf, StoreConnection) {
        let dir = std::env::temp_dir().join(format!("fl-{name}-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let ready = store_file::prepare(&dir.join("locks.db"), false, false, soon()).unwrap();
        let open =
            StoreConnection::open_file(&ready.path, "x", &BootClock::read(), soon()).unwrap();
        (dir, open)
    }

    fn soon() -> Moment {
        Moment::now() + Duration::from_secs(60)
    }

    fn own_pid() -> i32 {
        i32::try_from(std::process::id()).unwrap()
    }

    #[test]
    fn a_process_is_found_in_the_middle_of_a_transaction_only() {
        let (dir, open) = store("blocking-process");
        let found = || find(&dir.join("locks.db-shm"), std::iter::once(own_pid()));
        let blocking_process = open.transact(soon(), |_| Ok(found())).unwrap().unwrap();
        assert_eq!((blocking_process.pid, blocking_process.stopped), (own_pid(), false));
        assert_eq!(found(), None);
        drop(open);
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn a_process_is_found_while_others_lock_and_unlock() {
        let (dir, open) = store("busy-locks");
        let is_over = AtomicBool::new(false);
        // Lock enough files for `/proc/locks` to span several pages.
        let files: Vec<_> =
            (0..300).map(|n| fs::File::create(dir.join(n.to_string())).unwrap()).collect();
        let lock_and_unlock = || {
            while !is_over.load(Ordering::Relaxed) {
                for operation in [FlockOperation::LockExclusive, FlockOperation::Unlock] {
                    for file in &files {
                        flock(file, operation).unwrap();
                    }
                }
            }
        };
        let found = std::thread::scope(|scope| {
            scope.spawn(lock_and_unlock);
            let find = || find(&dir.join("locks.db-shm"), std::iter::once(own_pid()));
            let found = open.transact(soon(), |_| Ok((0..500).all(|_| find().is_some())));
            is_over.store(true, Ordering::Relaxed);
            found
        });
        assert!(found.unwrap());
        drop(open);
        fs::remove_dir_all(dir).unwrap();
    }
}
