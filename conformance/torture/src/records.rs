//! The protected data in `PostgreSQL` itself: one row per lock, with no column for a fence. Writers
//! never check their lease, so only `fencelock.check` prevents lost updates.

use fencelock_conformance::postgres::PostgresFixture;
use fencelock_testserver::{Session, SqlError};

use crate::event::EventKind;
use crate::log::Log;

/// The table of protected rows.
#[derive(Debug)]
pub struct Records<'a> {
    postgres: &'a PostgresFixture,
    log: &'a Log,
    /// Whether writers call `fencelock.check`. False only in a negative control.
    checks_fences: bool,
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
    /// Creates the table, with a row for each lock.
    pub fn new(
        postgres: &'a PostgresFixture,
        locks: &[String],
        log: &'a Log,
        checks_fences: bool,
    ) -> Self {
        let names = locks.join(",");
        postgres.session().run(&format!(
            "CREATE TABLE record AS SELECT unnest('{{{names}}}'::text[]) AS name, 0 AS version"
        ));
        Self { postgres, log, checks_fences }
    }

    /// A writer, which connects when it is first used.
    pub const fn writer(&'a self) -> Writer<'a> {
        Writer { records: self, session: None }
    }
}

impl Writer<'_> {
    /// Reads the row of a lock that was just granted. Returns `None` if the server is down.
    pub fn read(&mut self, lock: &str, fence: u64) -> Option<Update> {
        let seen =
            self.query(&format!("SELECT version FROM record WHERE name = '{lock}'")).ok()??;
        Some(Update { lock: lock.to_owned(), fence, seen, replaces: None })
    }

    /// Writes the next version and checks the fence, in a transaction that stays open.
    pub fn write(&mut self, update: &mut Update) {
        let Update { lock, fence, .. } = update;
        let check = format!("SELECT fencelock.check('{lock}', {fence})");
        let sql = format!(
            "BEGIN; UPDATE record SET version = version + 1 WHERE name = '{lock}'
             RETURNING version - 1; {}",
            if self.records.checks_fences { &check } else { "" }
        );
        match self.query(&sql) {
            Ok(version) => update.replaces = version,
            Err(error) if error.code == "FL001" => self.record(update, false),
            Err(_) => {}
        }
    }

    /// Commits the write, unless the check refused it.
    pub fn commit(&mut self, update: &Update) {
        if update.replaces.is_some() && self.query("COMMIT").is_ok() {
            self.record(update, true);
        }
    }

    fn record(&self, update: &Update, committed: bool) {
        let Update { lock, fence, seen, replaces } = update.clone();
        let version = replaces.unwrap_or(seen);
        self.records.log.record(EventKind::Checked { lock, fence, committed, seen, version });
    }

    /// Runs SQL, and returns its first value. An error rolls the transaction back.
    fn query(&mut self, sql: &str) -> Result<Option<u64>, SqlError> {
        let mut session =
            self.session.take().map_or_else(|| self.records.postgres.try_session(), Ok)?;
        let rows = session.query(sql);
        if rows.is_ok() || session.query("ROLLBACK").is_ok() {
            self.session = Some(session);
        }
        Ok(rows?.concat().into_iter().flatten().next().and_then(|value| value.parse().ok()))
    }
}
