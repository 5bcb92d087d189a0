//! A connection to a store: opened, checked, and made ready for short transactions.

use std::cell::Cell;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags, TransactionBehavior};

use super::boot_clock::BootClock;
use super::conversion;
use super::fault::{self, Fault};
use super::file_locks;
use super::registry::OPEN_CONNECTIONS;
use super::schema::{self, Kind};
use super::system::pause;
use crate::base::clock::Moment;

/// How many prepared statements a connection keeps.
const STATEMENTS: usize = 64;
/// `SQLite` cuts its log (the `-wal` file) to this length when all of it is in the store.
pub(super) const LOG_BYTES: u64 = 1 << 20;

std::thread_local! {
    /// Until when this thread waits for others that are in the middle of a transaction; `None`
    /// while it is not in a call of ours to `SQLite`.
    static DEADLINE: Cell<Option<Moment>> = const { Cell::new(None) };
}

/// A connection to a store. It is of no use after a fork, nor after the program has closed its
/// descriptor.
#[derive(Debug)]
pub(super) struct StoreConnection {
    connection: Connection,
    /// The last field, so that the connection is closed before it is counted as closed.
    _counted: Option<Counted>,
}

/// Counts a connection to a file in [`OPEN_CONNECTIONS`] for as long as it is open.
#[derive(Debug)]
struct Counted;

impl Counted {
    fn new() -> Self {
        OPEN_CONNECTIONS.fetch_add(1, Ordering::AcqRel);
        Self
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        OPEN_CONNECTIONS.fetch_sub(1, Ordering::AcqRel);
    }
}

/// `SQLite` calls this while another transaction is under way; it tries again if this returns true.
/// A transaction takes some 10 µs.
fn wait_for_others(tries: i32) -> bool {
    if DEADLINE.get().is_none_or(|deadline| Moment::now() >= deadline) {
        return false;
    }
    match tries {
        0..=3 => std::thread::yield_now(),
        4..=20 => pause(20_000),
        _ => pause(500_000),
    }
    true
}

/// Whether this thread is in a call of ours to `SQLite`.
#[cfg(unix)]
pub(super) fn is_in_sqlite() -> bool {
    DEADLINE.get().is_some()
}

/// Runs a call to `SQLite`, which waits for other transactions until the deadline.
pub(super) fn with_deadline<T>(deadline: Moment, work: impl FnOnce() -> T) -> T {
    let before = DEADLINE.replace(Some(deadline));
    let result = work();
    DEADLINE.set(before);
    result
}

impl StoreConnection {
    pub(super) fn in_memory(boot: &BootClock) -> Result<Self, Fault> {
        let mut open = Self { connection: Connection::open_in_memory()?, _counted: None };
        open.set_up("memory:", boot)?;
        Ok(open)
    }

    /// Opens a file, which must exist.
    pub(super) fn in_file(
        path: &Path,
        store: &str,
        boot: &BootClock,
        deadline: Moment,
    ) -> Result<Self, Fault> {
        let mut open = Self::open(path)?;
        with_deadline(deadline, || {
            open.prepare_file(store, deadline)?;
            open.set_up(store, boot)
        })?;
        Ok(open)
    }

    /// Opens a store of the present format, and writes nothing.
    pub(super) fn observe_file(
        path: &Path,
        store: &str,
        boot: &BootClock,
        deadline: Moment,
    ) -> Result<Self, Fault> {
        let mut open = Self::open(path)?;
        with_deadline(deadline, || {
            let kind = schema::identify(&*open.connection.unchecked_transaction()?, store)?;
            open.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
            match kind {
                Kind::Ours => open.prepare_file(store, deadline)?,
                Kind::Older(_) => return Err(fault::not_converted(store).into()),
                Kind::Empty => return Err(Fault::NotCreated),
            }
            // This checks the clock. Without a commit, the note of this boot is rolled back.
            let behavior = TransactionBehavior::Immediate;
            schema::set_up(&*open.connection.transaction_with_behavior(behavior)?, store, boot)
        })?;
        Ok(open)
    }

    fn open(path: &Path) -> Result<Self, Fault> {
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        file_locks::install();
        warn_of_old_sqlite();
        let counted = Counted::new();
        #[allow(
            unused_mut,
            clippy::allow_attributes,
            reason = "`busy_handler` takes `&mut self` only in newer versions of rusqlite"
        )]
        let mut connection = Connection::open_with_flags_and_vfs(path, flags, file_locks::VFS)?;
        connection.busy_handler(Some(wait_for_others))?;
        Ok(Self { connection, _counted: Some(counted) })
    }

    /// Converts a file of an older format in one transaction, unless `older_program` finds a
    /// program that would go on with the older one.
    pub(super) fn convert_file(
        path: &Path,
        store: &str,
        deadline: Moment,
        older_program: impl FnOnce() -> Option<String>,
    ) -> Result<(), Fault> {
        let mut open = Self::open(path)?;
        with_deadline(deadline, || {
            let behavior = TransactionBehavior::Immediate;
            let transaction = open.connection.transaction_with_behavior(behavior)?;
            // Another process may have converted it meanwhile.
            let Kind::Older(version) = schema::identify(&transaction, store)? else {
                return Ok(());
            };
            // An older program that comes after this look reads the format in a transaction of its
            // own, which begins when ours is over.
            if let Some(program) = older_program() {
                return Err(Fault::OlderProgram(program));
            }
            conversion::convert(&transaction, version)?;
            Ok(transaction.commit()?)
        })
    }

    fn prepare_file(&self, store: &str, deadline: Moment) -> Result<(), Fault> {
        let connection = &self.connection;
        match schema::identify(&*connection.unchecked_transaction()?, store)? {
            Kind::Ours => {}
            Kind::Older(_) => return Err(Fault::OlderFormat),
            // A lock is a short row: with small pages `SQLite` writes less for each.
            Kind::Empty => connection.execute_batch("PRAGMA page_size = 1024")?,
        }
        // Otherwise the last process to close the store would copy the log, and wait for the disk.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        loop {
            let set = connection
                .query_row("PRAGMA journal_mode = WAL", [], |row| row.get::<_, String>(0))
                .map_err(Fault::from);
            match set {
                Ok(mode) if mode == "wal" => break,
                // Another process sets the mode at this moment, and `SQLite` does not wait for it
                // here.
                Err(Fault::Busy) if Moment::now() < deadline => {
                    pause(1_000_000);
                }
                Ok(_) => return Err(Fault::Busy),
                Err(fault) => return Err(fault),
            }
        }
        connection.execute_batch(&format!(
            "PRAGMA synchronous = NORMAL; PRAGMA wal_autocheckpoint = 0;
             PRAGMA journal_size_limit = {LOG_BYTES}; PRAGMA trusted_schema = OFF"
        ))?;
        Ok(())
    }

    fn set_up(&mut self, store: &str, boot: &BootClock) -> Result<(), Fault> {
        self.connection.set_prepared_statement_cache_capacity(STATEMENTS);
        let behavior = TransactionBehavior::Immediate;
        let transaction = self.connection.transaction_with_behavior(behavior)?;
        schema::set_up(&transaction, store, boot)?;
        Ok(transaction.commit()?)
    }

    /// Runs a transaction; on an error nothing was changed.
    pub(super) fn transact<T>(
        &self,
        deadline: Moment,
        work: impl FnOnce(&Connection) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let run = |text| self.connection.prepare_cached(text)?.execute([]);
        with_deadline(deadline, || {
            run("BEGIN IMMEDIATE")?;
            let done = work(&self.connection).and_then(|done| {
                run("COMMIT")?;
                Ok(done)
            });
            if done.is_err() && !self.connection.is_autocommit() {
                // If this fails, too, nothing was committed.
                let _ = run("ROLLBACK");
            }
            done
        })
    }

    /// Copies the log into the store's file. This waits for the disk, but not for other
    /// transactions. With `begin_anew` it also keeps them out while it copies the rest, and empties
    /// the log: one that is written to all the time would grow for ever.
    pub(super) fn copy_log(&self, begin_anew: bool, deadline: Moment) -> Result<(), Fault> {
        with_deadline(deadline, || {
            for mode in checkpoints(rusqlite::version_number(), begin_anew) {
                let checkpoint = format!("PRAGMA wal_checkpoint({mode})");
                self.connection.query_row(&checkpoint, [], |_| Ok(()))?;
            }
            Ok(())
        })
    }
}

/// Whether this version of `SQLite` can damage a file if a checkpoint that lets others write begins
/// when all is copied (sqlite.org/wal.html#walresetbug). A Rust program may have one, because it
/// has only one `SQLite` for all its crates.
fn can_damage(version: i32) -> bool {
    !matches!(version, 3_044_006..3_045_000 | 3_050_007..3_051_000 | 3_051_003..)
}

/// The checkpoints that copy the log, with this version of `SQLite`. If it can damage the file,
/// others wait while the log is copied.
fn checkpoints(version: i32, begin_anew: bool) -> &'static [&'static str] {
    match (can_damage(version), begin_anew) {
        (true, _) => &["TRUNCATE"],
        (false, false) => &["PASSIVE"],
        (false, true) => &["PASSIVE", "TRUNCATE"],
    }
}

/// Warns once if this `SQLite` can damage files. Our own file is safe, but the program may have
/// others.
fn warn_of_old_sqlite() {
    static LOOKED: AtomicBool = AtomicBool::new(false);
    if !LOOKED.swap(true, Ordering::Relaxed) && can_damage(rusqlite::version_number()) {
        tracing::warn!(
            "SQLite {} can damage files that several processes write; use 3.51.3 or later \
             (rusqlite 0.39 or later)",
            rusqlite::version()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_sqlite_copies_the_log_while_others_wait() {
        for version in [3_046_000, 3_044_005, 3_050_006, 3_051_002] {
            assert_eq!(checkpoints(version, false), ["TRUNCATE"], "{version}");
            assert_eq!(checkpoints(version, true), ["TRUNCATE"], "{version}");
        }
        for version in [3_044_006, 3_050_007, 3_051_003, 3_053_002] {
            assert_eq!(checkpoints(version, false), ["PASSIVE"], "{version}");
        }
        assert!(checkpoints(rusqlite::version_number(), false) == ["PASSIVE"], "ours is mended");
    }

    #[test]
    #[cfg(unix)]
    #[expect(unsafe_code, reason = "there is no safe interface for signals to a thread")]
    fn signals_do_not_keep_a_thread_that_waits_for_others() {
        use std::sync::mpsc;
        use std::time::Duration;

        extern "C" fn ignore(_: libc::c_int) {}
        let handler: extern "C" fn(libc::c_int) = ignore;
        // SAFETY: the handler does nothing.
        unsafe { libc::signal(libc::SIGURG, handler as libc::sighandler_t) };
        let (started, thread) = mpsc::channel();
        let (done, over) = mpsc::channel::<()>();
        let waiter = std::thread::spawn(move || {
            // SAFETY: it has no conditions.
            started.send(unsafe { libc::pthread_self() }).unwrap();
            let deadline = Moment::now() + Duration::from_secs(60);
            with_deadline(deadline, || (0..200).for_each(|tries| assert!(wait_for_others(tries))));
            drop(done);
        });
        let thread = thread.recv().unwrap();
        let is_over = || over.try_recv() == Err(mpsc::TryRecvError::Disconnected);
        let limit = Moment::now() + Duration::from_secs(20);
        while !is_over() && Moment::now() < limit {
            // SAFETY: the thread is joined only afterwards.
            unsafe { libc::pthread_kill(thread, libc::SIGURG) };
        }
        assert!(is_over(), "it ends only when the signals do");
        waiter.join().unwrap();
    }
}
