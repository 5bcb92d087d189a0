//! What the lock protects in `PostgreSQL` itself: a row for each lock, which has no column for a fence.
//! Its writers never look at their lease, so `fencelock.check` alone keeps updates from being lost.

use fencelock_conformance::tables::Tables;
use fencelock_testserver::{Session, SqlError};

use crate::event::What;
use crate::log::Log;

/// The rows.
#[derive(Debug)]
pub struct Records<'a> {
    tables: &'a Tables,
    log: &'a Log,
    /// Writers that do not check are a negative control.
    checks: bool,
}

/// One worker's session with the database.
#[derive(Debug)]
pub struct Writer<'a> {
    records: &'a Records<'a>,
    session: Option<Session>,
}

/// A holder's update of a row.
#[derive(Clone, Debug)]
pub struct Update {
    lock: String,
    fence: u64,
    seen: u64,
    /// The version that it replaces, once its transaction is open and checked.
    replaces: Option<u64>,
}

impl<'a> Records<'a> {
    /// Makes a row for each lock.
    pub fn new(tables: &'a Tables, locks: &[String], log: &'a Log, checks: bool) -> Self {
        let names = locks.join(",");
        tables.session().run(&format!(
            "CREATE TABLE record AS SELECT unnest('{{{names}}}'::text[]) AS name, 0 AS version"
        ));
        Self { tables, log, checks }
    }

    /// A writer, which connects when it is first used.
    pub const fn writer(&'a self) -> Writer<'a> {
        Writer { records: self, session: None }
    }
}

impl Writer<'_> {
    /// Reads the row of a lock that was just granted; `None` if the server is away.
    pub fn read(&mut self, lock: &str, fence: u64) -> Option<Update> {
        let seen =
            self.ask(&format!("SELECT version FROM record WHERE name = '{lock}'")).ok()??;
        Some(Update { lock: lock.to_owned(), fence, seen, replaces: None })
    }

    /// Writes the next version and checks the fence, in a transaction that stays open.
    pub fn write(&mut self, update: &mut Update) {
        let Update { lock, fence, .. } = update;
        let check = format!("SELECT fencelock.check('{lock}', {fence})");
        let sql = format!(
            "BEGIN; UPDATE record SET version = version + 1 WHERE name = '{lock}'
             RETURNING version - 1; {}",
            if self.records.checks { &check } else { "" }
        );
        match self.ask(&sql) {
            Ok(version) => update.replaces = version,
            Err(error) if error.code == "FL001" => self.note(update, false),
            Err(_) => {}
        }
    }

    /// Commits what was written, unless it was refused.
    pub fn commit(&mut self, update: &Update) {
        if update.replaces.is_some() && self.ask("COMMIT").is_ok() {
            self.note(update, true);
        }
    }

    fn note(&self, update: &Update, committed: bool) {
        let Update { lock, fence, seen, replaces } = update.clone();
        let version = replaces.unwrap_or(seen);
        self.records.log.note(What::Checked { lock, fence, committed, seen, version });
    }

    /// The first value of the answer. An error ends the transaction.
    fn ask(&mut self, sql: &str) -> Result<Option<u64>, SqlError> {
        let mut session =
            self.session.take().map_or_else(|| self.records.tables.try_session(), Ok)?;
        let rows = session.query(sql);
        if rows.is_ok() || session.query("ROLLBACK").is_ok() {
            self.session = Some(session);
        }
        Ok(rows?.concat().into_iter().flatten().next().and_then(|value| value.parse().ok()))
    }
}
