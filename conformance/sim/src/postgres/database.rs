//! A database with the schema `fencelock`: its tables, and the locks that sessions have on them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use fencelock::model::postgres::Row;

use super::functions::Transaction;
use super::tables::{Boot, Tables, Text, Used};

/// The id of a session's process.
pub type Pid = u32;

/// The state that the functions of the schema read and write.
#[derive(Debug, Default)]
pub struct Database {
    /// The committed state of the logged tables.
    pub tables: Rc<Tables>,
    pub(super) boot: Option<Boot>,
    /// The number of fail-overs so far.
    pub timeline: u32,
    /// The session that has the advisory lock of each client id.
    pub advisory_locks: BTreeMap<String, Pid>,
    pub(super) row_locks: RowLocks,
}

/// The rows that open transactions of the application have locked.
#[derive(Debug, Default)]
pub(super) struct RowLocks {
    /// The locks whose row is locked `FOR NO KEY UPDATE`.
    pub(super) updated: BTreeSet<Text>,
    /// The locks whose row `check` has locked `FOR KEY SHARE`.
    pub(super) checked_locks: BTreeSet<Text>,
    /// The tokens of the sharers whose row `check` has locked.
    pub(super) checked_sharers: BTreeSet<Text>,
}

/// The result of a call that has committed.
#[derive(Debug, PartialEq, Eq)]
pub struct Commit {
    /// The rows that the function has returned.
    pub rows: Vec<Row>,
    /// The channel and the text of each notification.
    pub notifications: Vec<(String, String)>,
    /// Whether the commit waits for the disk.
    pub is_durable: bool,
}

/// Why a call has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Abort {
    /// The call needs a row that another transaction has locked, and waits for it this long.
    RowIsLocked(Duration),
    /// The call violates a unique index.
    Duplicate,
}

impl Database {
    /// A database in which the schema was just installed. The default lacks the row of `used`, as
    /// a dump of the schema alone does.
    pub fn installed() -> Self {
        let used = Some(Used { until: 0, longest: 0, timeline: 0 });
        Self { tables: Rc::new(Tables { used, ..Tables::default() }), ..Self::default() }
    }

    /// Runs a function of the schema in a transaction of its own, at `now` in µs since 1970.
    ///
    /// # Errors
    ///
    /// If the transaction was rolled back.
    pub fn call(
        &mut self,
        function: &str,
        values: &[Option<String>],
        pid: Pid,
        now: i64,
    ) -> Result<Commit, Abort> {
        let mut transaction = Transaction::begin(self, pid, now);
        let rows = transaction.run(function, values)?;
        let Transaction { tables, boot, notifications, is_durable, .. } = transaction;
        if tables != *self.tables {
            self.tables = Rc::new(tables);
        }
        self.boot = boot;
        Ok(Commit { rows, notifications, is_durable })
    }

    /// Calls `check` in a transaction that stays open. Returns false if the call fails.
    pub fn check(&mut self, name: &str, fence: i64, now: i64) -> bool {
        let RowLocks { checked_locks, checked_sharers, .. } = &mut self.row_locks;
        let lock = self.tables.locks.get(name).filter(|it| it.fence == fence && it.token.is_some());
        let mut sharers = self.tables.sharers.iter();
        let sharer = sharers.find(|it| *it.name == *name && it.fence == fence && it.until > 0);
        let (checked, key, confirmed) = match (lock, sharer) {
            (Some(lock), _) => (checked_locks, &lock.name, lock.confirmed),
            (None, Some(sharer)) => (checked_sharers, &sharer.token, sharer.confirmed),
            (None, None) => return false,
        };
        let passes = self.boot.is_some_and(|boot| boot.opens == confirmed || boot.opens <= now);
        checked.extend(passes.then(|| key.clone()));
        passes
    }

    /// Locks the row of a lock, if it has one, in a transaction that stays open.
    pub fn lock_row(&mut self, name: &str) {
        self.row_locks.updated.extend(self.tables.locks.get(name).map(|lock| lock.name.clone()));
    }

    /// Ends the transactions of [`check`](Self::check) and [`lock_row`](Self::lock_row).
    pub fn end_transactions(&mut self) {
        self.row_locks = RowLocks::default();
    }

    /// Recovers from a crash or a fail-over with an earlier state, and without the unlogged tables.
    pub fn recover(&mut self, tables: Rc<Tables>) {
        (self.tables, self.boot) = (tables, None);
    }

    /// Returns a line for each row of each table.
    pub fn dump(&self) -> Vec<String> {
        let mut lines = self.tables.dump();
        lines.extend(self.boot.map(|it| format!("boot {} {} {}", it.opens, it.marked, it.longest)));
        lines
    }
}
