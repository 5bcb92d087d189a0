//! The ledger's tables in `SQLite`. `schema.rs` defines them.

use std::ops::ControlFlow;

use rusqlite::{CachedStatement, Connection, OptionalExtension, Params, Row, params};

use super::fault::{self, Fault};
use crate::base::token::Token;
use crate::protocol::ledger::{
    LeaseRow, SharerSummary, Tables, TransactionError, WaiterRow, WaiterVisitor, unsigned,
};

type Result<T> = std::result::Result<T, Fault>;

/// The tables of a connection that is in a transaction.
pub(super) struct SqlTables<'a>(pub(super) &'a Connection);

impl TransactionError for Fault {
    fn is_fatal(&self) -> bool {
        !matches!(self, Self::Error(_))
    }
}

/// The token in a row's first column.
fn read_token(row: &Row<'_>) -> Result<Token> {
    let bytes = row.get_ref(0)?.as_blob().map_err(rusqlite::Error::from)?;
    Token::parse(bytes).ok_or_else(|| fault::unreadable("an owner token is none").into())
}

fn read_lease(row: &Row<'_>) -> Result<LeaseRow> {
    Ok(LeaseRow {
        token: read_token(row)?,
        slot: row.get(1)?,
        fence: row.get(2)?,
        ttl_ms: row.get(3)?,
        until: row.get(4)?,
        process: row.get(5)?,
        label: row.get(6)?,
    })
}

impl SqlTables<'_> {
    fn sql(&self, text: &'static str) -> Result<CachedStatement<'_>> {
        Ok(self.0.prepare_cached(text)?)
    }

    fn run(&self, text: &'static str, values: impl Params) -> Result<()> {
        Ok(self.sql(text)?.execute(values).map(drop)?)
    }

    fn number(&self, text: &'static str, values: impl Params) -> Result<Option<i64>> {
        Ok(self.sql(text)?.query_row(values, |row| row.get(0)).optional()?.flatten())
    }

    fn texts(&self, text: &'static str, values: impl Params) -> Result<Vec<String>> {
        Ok(self.sql(text)?.query_map(values, |row| row.get(0))?.collect::<rusqlite::Result<_>>()?)
    }

    fn lease(&self, text: &'static str, values: impl Params) -> Result<Option<LeaseRow>> {
        self.sql(text)?.query(values)?.next()?.map(read_lease).transpose()
    }

    /// Frees the locks that an ended process held, and removes its waiters.
    pub(super) fn remove_process(&self, process: &str) -> Result<()> {
        for statement in [
            "UPDATE lock SET token = NULL WHERE token IS NOT NULL AND process = ?1",
            "DELETE FROM sharer WHERE process = ?1",
            "DELETE FROM waiter WHERE process = ?1",
            "DELETE FROM client WHERE process = ?1",
        ] {
            self.run(statement, [process])?;
        }
        Ok(())
    }
}

impl Tables<Fault> for SqlTables<'_> {
    fn last_fence(&self, name: &str) -> Result<Option<i64>> {
        self.number(
            "SELECT coalesce((SELECT fence FROM lock WHERE name = ?1),
                (SELECT CAST(value AS INTEGER) FROM meta WHERE key = 'floor'))",
            [name],
        )
    }

    fn set_fence(&mut self, name: &str, fence: i64) -> Result<()> {
        self.run(
            "INSERT INTO lock (name, fence, token, ttl, until, process, label)
             VALUES (?1, ?2, NULL, 0, 0, '', '') ON CONFLICT DO UPDATE SET fence = excluded.fence",
            params![name, fence],
        )
    }

    fn owner(&self, name: &str) -> Result<Option<LeaseRow>> {
        self.lease(
            "SELECT token, 0, fence, ttl, until, process, label FROM lock
             WHERE name = ?1 AND token IS NOT NULL",
            [name],
        )
    }

    fn put_owner(&mut self, name: &str, lease: LeaseRow) -> Result<()> {
        let LeaseRow { token, fence, ttl_ms, until, process, label, .. } = lease;
        self.run(
            "INSERT OR REPLACE INTO lock (name, fence, token, ttl, until, process, label)
             VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)",
            params![name, fence, token.as_bytes(), ttl_ms, until, process, label],
        )
    }

    fn remove_owner(&mut self, name: &str) -> Result<()> {
        self.run("UPDATE lock SET token = NULL WHERE name = ?1 AND token IS NOT NULL", [name])
    }

    fn sharer(&self, name: &str, token: &Token) -> Result<Option<LeaseRow>> {
        self.lease(
            "SELECT token, slot, fence, ttl, until, process, label FROM sharer
             WHERE name = ?1 AND token = ?2",
            params![name, token.as_bytes()],
        )
    }

    fn put_sharer(&mut self, name: &str, lease: LeaseRow) -> Result<()> {
        let LeaseRow { token, slot, fence, ttl_ms, until, process, label } = lease;
        self.run(
            "INSERT OR REPLACE INTO sharer (name, token, slot, fence, ttl, until, process, label)
             VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)",
            params![name, token.as_bytes(), slot, fence, ttl_ms, until, process, label],
        )
    }

    fn remove_sharer(&mut self, name: &str, token: &Token) -> Result<()> {
        let place = params![name, token.as_bytes()];
        self.run("DELETE FROM sharer WHERE name = ?1 AND token = ?2", place)
    }

    fn visit_sharers(
        &self,
        name: &str,
        visit: &mut dyn FnMut(&LeaseRow) -> ControlFlow<()>,
    ) -> Result<()> {
        let mut statement = self.sql(
            "SELECT token, slot, fence, ttl, until, process, label FROM sharer WHERE name = ?1",
        )?;
        let mut rows = statement.query([name])?;
        while let Some(row) = rows.next()?
            && visit(&read_lease(row)?).is_continue()
        {}
        Ok(())
    }

    fn count_sharers(&self, name: &str) -> Result<u64> {
        Ok(self.number("SELECT count(*) FROM sharer WHERE name = ?1", [name])?.map_or(0, unsigned))
    }

    /// Counting takes a scan. So `meta` has the last count plus the grants since, and the readers are
    /// counted again only when that reaches the limit.
    fn reserve_reader(&mut self, name: &str, most: u64) -> Result<bool> {
        let bound = self.number(
            "UPDATE meta SET value = value + 1 WHERE key = 'readers:' || ?1
             RETURNING CAST(value AS INTEGER)",
            [name],
        )?;
        if bound.is_some_and(|bound| unsigned(bound) <= most) {
            return Ok(true);
        }
        let count = self.count_sharers(name)? + 1;
        let values = [name, &count.to_string()];
        self.run("INSERT OR REPLACE INTO meta VALUES ('readers:' || ?1, ?2)", values)?;
        Ok(count <= most)
    }

    fn visit_slots(&self, name: &str, visit: &mut dyn FnMut(u16)) -> Result<()> {
        let mut statement = self.sql("SELECT slot FROM sharer WHERE name = ?1")?;
        let mut slots = statement.query_map([name], |row| row.get(0))?;
        Ok(slots.try_for_each(|slot| slot.map(&mut *visit))?)
    }

    fn summarize_sharers(&self, name: &str, most: u16) -> Result<Option<SharerSummary>> {
        // `SQLite` would compile a statement with a bare `LIMIT ?2` again at each call.
        let (first_end, last_end): (Option<i64>, Option<i64>) = self
            .sql(
                "SELECT min(until), max(until)
                 FROM (SELECT until FROM sharer WHERE name = ?1 LIMIT ?2 + 0)",
            )?
            .query_row(params![name, most], |row| row.try_into())?;
        let Some((first_end, last_end)) = first_end.zip(last_end) else { return Ok(None) };
        let processes = self.texts(
            "SELECT DISTINCT process
             FROM (SELECT process FROM sharer WHERE name = ?1 LIMIT ?2 + 0) LIMIT 64",
            params![name, most],
        )?;
        Ok(Some(SharerSummary { first_end, last_end, processes }))
    }

    fn ticket(&self, name: &str, token: &Token) -> Result<Option<i64>> {
        let place = params![name, token.as_bytes()];
        self.number("SELECT ticket FROM waiter WHERE name = ?1 AND token = ?2", place)
    }

    fn last_ticket(&self, name: &str) -> Result<Option<i64>> {
        self.number("SELECT max(ticket) FROM waiter WHERE name = ?1", [name])
    }

    fn count_waiters(&self, name: &str) -> Result<u64> {
        let sum = "SELECT coalesce(sum(waiters), 0) FROM client WHERE name = ?1";
        Ok(self.number(sum, [name])?.map_or(0, unsigned))
    }

    fn add_waiter(&mut self, name: &str, waiter: WaiterRow, heard: i64) -> Result<()> {
        let WaiterRow { ticket, token, ttl_ms, client, process, label } = waiter;
        self.run(
            "INSERT INTO client (name, client, process, heard, waiters) VALUES (?1, ?2, ?3, ?4, 1)
             ON CONFLICT DO UPDATE SET heard = excluded.heard, waiters = waiters + 1,
                process = excluded.process",
            params![name, client, process, heard],
        )?;
        self.run(
            "INSERT INTO waiter (name, ticket, token, ttl, client, process, label)
             VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)",
            params![name, ticket, token.as_bytes(), ttl_ms, client, process, label],
        )
    }

    fn remove_waiter(&mut self, name: &str, token: &Token) -> Result<bool> {
        let client: Option<String> = self
            .sql("DELETE FROM waiter WHERE name = ?1 AND token = ?2 RETURNING client")?
            .query_row(params![name, token.as_bytes()], |row| row.get(0))
            .optional()?;
        let Some(client) = client else { return Ok(false) };
        let place = params![name, client];
        self.run("UPDATE client SET waiters = waiters - 1 WHERE name = ?1 AND client = ?2", place)?;
        self.run("DELETE FROM client WHERE name = ?1 AND client = ?2 AND waiters <= 0", place)?;
        Ok(true)
    }

    fn visit_waiters(&self, name: &str, visit: WaiterVisitor<'_>) -> Result<()> {
        let mut statement = self.sql(
            "SELECT token, ticket, ttl, client, process, label,
                (SELECT heard FROM client
                 WHERE client.name = waiter.name AND client.client = waiter.client)
             FROM waiter WHERE name = ?1 ORDER BY ticket, token",
        )?;
        let mut rows = statement.query([name])?;
        while let Some(row) = rows.next()? {
            let waiter = WaiterRow {
                token: read_token(row)?,
                ticket: row.get(1)?,
                ttl_ms: row.get(2)?,
                client: row.get(3)?,
                process: row.get(4)?,
                label: row.get(5)?,
            };
            if visit(&waiter, row.get::<_, Option<i64>>(6)?.unwrap_or(0)).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn waiter_processes_ahead(
        &self,
        name: &str,
        ticket: i64,
        token: &Token,
    ) -> Result<Vec<String>> {
        self.texts(
            "SELECT process FROM waiter WHERE name = ?1 AND (ticket, token) < (?2, ?3)
             ORDER BY ticket DESC, token DESC LIMIT 64",
            params![name, ticket, token.as_bytes()],
        )
    }

    fn heartbeat_deadline(&self, name: &str, client: &str) -> Result<Option<i64>> {
        self.number("SELECT heard FROM client WHERE name = ?1 AND client = ?2", [name, client])
    }

    fn set_heartbeat_deadline(&mut self, name: &str, client: &str, heard: i64) -> Result<()> {
        let values = params![name, client, heard];
        self.run("UPDATE client SET heard = ?3 WHERE name = ?1 AND client = ?2", values)
    }

    fn names(&self) -> Result<Vec<String>> {
        self.texts(
            "SELECT name FROM lock WHERE token IS NOT NULL
             UNION SELECT name FROM sharer UNION SELECT name FROM waiter",
            [],
        )
    }
}

#[cfg(test)]
mod tests {
    use rustc_hash::FxHashSet;

    use super::*;
    use crate::embedded::boot_clock::BootClock;
    use crate::embedded::schema;
    use crate::protocol::ledger::{AcquireRequest, Ledger, Requester};

    const WINDOW: u64 = 3_000_000_000;

    #[test]
    fn writes_of_a_join_and_a_heartbeat_do_not_grow_with_the_queue() {
        let connection = Connection::open_in_memory().unwrap();
        schema::set_up(&connection, "x", &BootClock::read()).unwrap();
        let nobody = FxHashSet::default();
        let requester = Requester { client: "c", process: "p" };
        let written = |work: &dyn Fn(&mut Ledger<'_, Fault>)| {
            let before = connection.total_changes();
            work(&mut Ledger::new(&mut SqlTables(&connection), 1, 1, &nobody));
            connection.total_changes() - before
        };
        let join = || {
            let token = Token::generate().unwrap();
            let request = AcquireRequest { name: "x", token, ttl_ms: 10_000, label: "", ticket: 0 };
            written(&|ledger| drop(ledger.acquire(request, true, requester, WINDOW).unwrap()))
        };
        let poll = || written(&|ledger| drop(ledger.poll("x", requester, WINDOW, &[]).unwrap()));
        join();
        join();
        let few = (join(), poll());
        for _ in 0..100 {
            join();
        }
        assert_eq!((join(), poll()), few);
    }
}
