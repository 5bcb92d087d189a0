//! Opens and checks a connection to a store, and configures it for short transactions.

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
const STATEMENT_CACHE_SIZE: usize = 64;
/// `SQLite` truncates its log (the `-wal` file) to this length after a complete checkpoint.
pub(super) const LOG_BYTES: u64 = 1 << 20;

std::thread_local! {
    /// Until when this thread waits for other transactions; `None` outside of our calls to `SQLite`.
    static DEADLINE: Cell<Option<Moment>> = const { Cell::new(None) };
}

/// A connection to a store. It is unusable after a fork, or after the program has closed its
/// descriptor.
#[derive(Debug)]
pub(super) struct StoreConnection {
    connection: Connection,
    /// The last field, so that the connection is closed before it is counted as closed.
    _counted: OpenConnectionGuard,
}

/// Counts a connection to a file in [`OPEN_CONNECTIONS`] for as long as it is open.
#[derive(Debug)]
struct OpenConnectionGuard;

impl OpenConnectionGuard {
    fn new() -> Self {
        // Unit tests open connections directly. A registry that was made later would take those
        // for a parent process's.
        #[cfg(test)]
        super::registry::Registry::current();
        OPEN_CONNECTIONS.fetch_add(1, Ordering::AcqRel);
        Self
    }
}

impl Drop for OpenConnectionGuard {
    fn drop(&mut self) {
        OPEN_CONNECTIONS.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The busy handler: `SQLite` calls it while another transaction is running, and retries if it
/// returns true. A transaction takes about 10 µs.
fn handle_busy(tries: i32) -> bool {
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

/// Whether this thread is inside one of our calls to `SQLite`.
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

/// Runs a pragma that writes the file's header. If another process does the same right now, `SQLite`
/// does not call the busy handler.
fn retry_while_busy<T>(deadline: Moment, run: impl Fn() -> Result<T, Fault>) -> Result<T, Fault> {
    loop {
        match run() {
            Err(Fault::Busy) if Moment::now() < deadline => pause(1_000_000),
            result => return result,
        }
    }
}

impl StoreConnection {
    /// Opens the store in an existing file.
    pub(super) fn open_file(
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

    /// Opens a store of the current format for an observer, and writes nothing.
    pub(super) fn open_read_only(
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
            // Run `set_up` only for its check of the boot clock. The transaction is never
            // committed, so its writes are rolled back.
            let behavior = TransactionBehavior::Immediate;
            schema::set_up(&*open.connection.transaction_with_behavior(behavior)?, store, boot)
        })?;
        Ok(open)
    }

    fn open(path: &Path) -> Result<Self, Fault> {
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        file_locks::install();
        warn_of_old_sqlite();
        let counted = OpenConnectionGuard::new();
        #[allow(
            unused_mut,
            clippy::allow_attributes,
            reason = "`busy_handler` takes `&mut self` only in newer versions of rusqlite"
        )]
        let mut connection = Connection::open_with_flags_and_vfs(path, flags, file_locks::VFS)?;
        connection.busy_handler(Some(handle_busy))?;
        // Existing files may have a trigger `floor`. It would slow down each grant, for a check that
        // the ledger makes itself.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false)?;
        Ok(Self { connection, _counted: counted })
    }

    /// Converts a file of an older format in one transaction, unless `older_program` finds a
    /// program that is still using the older format.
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
            // Check the format again, as another process may have converted the store meanwhile.
            let Kind::Older(version) = schema::identify(&transaction, store)? else {
                return Ok(());
            };
            // An older program that starts after this check reads the format in its own transaction,
            // which has to wait for ours.
            if let Some(program) = older_program() {
                return Err(Fault::OlderProgram(program));
            }
            conversion::convert(&transaction, version)?;
            Ok(transaction.commit()?)
        })
    }

    fn prepare_file(&self, store: &str, deadline: Moment) -> Result<(), Fault> {
        let connection = &self.connection;
        // End the transaction before the pragmas. In it, `page_size` would be ignored, and
        // `auto_vacuum` would not wait for another process that creates the store.
        let kind = schema::identify(&*connection.unchecked_transaction()?, store)?;
        match kind {
            Kind::Ours => {}
            Kind::Older(_) => return Err(Fault::OlderFormat),
            // Rows are short, so small pages reduce what `SQLite` writes for each lock operation.
            // `auto_vacuum` shrinks the file when rows are deleted, and can't be set later.
            Kind::Empty => retry_while_busy(deadline, || {
                Ok(connection
                    .execute_batch("PRAGMA page_size = 1024; PRAGMA auto_vacuum = FULL")?)
            })?,
        }
        // Otherwise the last process to close the store would run a checkpoint, which waits for the disk.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        let set_mode = || connection.query_row("PRAGMA journal_mode = WAL", [], |row| row.get(0));
        let mode: String = retry_while_busy(deadline, || Ok(set_mode()?))?;
        if mode != "wal" {
            return Err(Fault::Busy);
        }
        connection.execute_batch(&format!(
            "PRAGMA synchronous = NORMAL; PRAGMA wal_autocheckpoint = 0;
             PRAGMA journal_size_limit = {LOG_BYTES}; PRAGMA trusted_schema = OFF"
        ))?;
        Ok(())
    }

    fn set_up(&mut self, store: &str, boot: &BootClock) -> Result<(), Fault> {
        self.connection.set_prepared_statement_cache_capacity(STATEMENT_CACHE_SIZE);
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
                // Ignore a failed rollback: nothing was committed either way.
                let _ = run("ROLLBACK");
            }
            done
        })
    }

    /// Runs a checkpoint, which copies the log into the store's file. This waits for the disk, but not
    /// for other transactions. With `truncate`, it also blocks them while it copies the rest, and
    /// empties the log: a log that is written to continuously would otherwise grow forever.
    pub(super) fn checkpoint(&self, truncate: bool, deadline: Moment) -> Result<(), Fault> {
        with_deadline(deadline, || {
            for mode in checkpoint_modes(rusqlite::version_number(), truncate) {
                let checkpoint = format!("PRAGMA wal_checkpoint({mode})");
                self.connection.query_row(&checkpoint, [], |_| Ok(()))?;
            }
            Ok(())
        })
    }
}

/// Whether this version of `SQLite` has the WAL-reset bug (sqlite.org/wal.html#walresetbug): a passive
/// checkpoint that starts when the log is fully copied can corrupt the file. A Rust program may link
/// such a version, as all its crates share one `SQLite`.
fn has_wal_reset_bug(version: i32) -> bool {
    !matches!(version, 3_044_006..3_045_000 | 3_050_007..3_051_000 | 3_051_003..)
}

/// The checkpoint modes to run with this version of `SQLite`. A version with the WAL-reset bug gets
/// only a checkpoint that blocks other writers.
fn checkpoint_modes(version: i32, truncate: bool) -> &'static [&'static str] {
    match (has_wal_reset_bug(version), truncate) {
        (true, _) => &["TRUNCATE"],
        (false, false) => &["PASSIVE"],
        (false, true) => &["PASSIVE", "TRUNCATE"],
    }
}

/// Warns once if this `SQLite` can damage files. Our own file is safe, but the program may have
/// others.
fn warn_of_old_sqlite() {
    static CHECKED: AtomicBool = AtomicBool::new(false);
    if !CHECKED.swap(true, Ordering::Relaxed) && has_wal_reset_bug(rusqlite::version_number()) {
        tracing::warn!(
            "SQLite {} can damage files that several processes write; use 3.51.3 or later \
             (rusqlite 0.39 or later)",
            rusqlite::version()
        );
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn sqlite_with_the_wal_reset_bug_gets_only_blocking_checkpoints() {
        for version in [3_046_000, 3_044_005, 3_050_006, 3_051_002] {
            assert_eq!(checkpoint_modes(version, false), ["TRUNCATE"], "{version}");
            assert_eq!(checkpoint_modes(version, true), ["TRUNCATE"], "{version}");
        }
        for version in [3_044_006, 3_050_007, 3_051_003, 3_053_002] {
            assert_eq!(checkpoint_modes(version, false), ["PASSIVE"], "{version}");
        }
        assert!(
            checkpoint_modes(rusqlite::version_number(), false) == ["PASSIVE"],
            "ours is fixed"
        );
    }

    /// The variable that makes a test process one of the creators of the file that it names.
    const FILE_TO_CREATE: &str = "FENCELOCK_TEST_FILE_TO_CREATE";

    /// Reports on stderr that this process is ready, and creates the store once stdin ends.
    fn create_on_signal(path: &Path) {
        std::io::stderr().write_all(b"r").unwrap();
        std::io::stdin().read_to_end(&mut Vec::new()).unwrap();
        let deadline = Moment::now() + std::time::Duration::from_secs(60);
        // Opening can fail at once beside another creator, so the store retries it, too.
        let open = || StoreConnection::open_file(path, "x", &BootClock::read(), deadline);
        let open = retry_while_busy(deadline, open).unwrap();
        let read = |sql| {
            let work = |it: &Connection| Ok(it.query_row(sql, [], |row| row.get(0))?);
            open.transact::<i64>(deadline, work).unwrap()
        };
        assert_eq!(["PRAGMA page_size", "PRAGMA auto_vacuum"].map(read), [1024, 1]);
    }

    /// The creators are processes, as the threads of one process run one at a time; see `file_locks`.
    #[test]
    fn concurrent_creators_make_a_file_that_shrinks_and_has_small_pages() {
        if let Some(path) = std::env::var_os(FILE_TO_CREATE) {
            return create_on_signal(path.as_ref());
        }
        let test = "concurrent_creators_make_a_file_that_shrinks_and_has_small_pages";
        let folder = std::env::temp_dir().join(format!("fl-creators-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        for round in 0..5 {
            let path = folder.join(round.to_string());
            std::fs::write(&path, "").unwrap();
            let (wait_for_start, start) = std::io::pipe().unwrap();
            let creators = [(); 4].map(|()| {
                let mut command = Command::new(std::env::current_exe().unwrap());
                command.arg(test).env(FILE_TO_CREATE, &path);
                command.stdin(wait_for_start.try_clone().unwrap());
                let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
                let mut child = child.unwrap();
                child.stderr.as_mut().unwrap().read_exact(&mut [0]).unwrap();
                child
            });
            drop(start);
            for output in creators.map(|creator| creator.wait_with_output().unwrap()) {
                assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
            }
        }
        std::fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    #[cfg(unix)]
    #[expect(unsafe_code, reason = "there is no safe interface for signals to a thread")]
    fn signals_do_not_stall_the_busy_handler() {
        use std::sync::mpsc;
        use std::time::Duration;

        extern "C" fn ignore(_: libc::c_int) {}
        let handler: extern "C" fn(libc::c_int) = ignore;
        // SAFETY: the handler does nothing.
        unsafe { libc::signal(libc::SIGURG, handler as libc::sighandler_t) };
        let (started, thread) = mpsc::channel();
        let (done, over) = mpsc::channel::<()>();
        let waiter = std::thread::spawn(move || {
            // SAFETY: `pthread_self` has no preconditions.
            started.send(unsafe { libc::pthread_self() }).unwrap();
            let deadline = Moment::now() + Duration::from_secs(60);
            with_deadline(deadline, || (0..200).for_each(|tries| assert!(handle_busy(tries))));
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
