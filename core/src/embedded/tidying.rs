//! Deletes the rows of unused locks, a few in each transaction, so that the store does not grow
//! with the number of names.
//!
//! All processes share the work, through three keys of the table `meta`:
//!
//! - `floor`: no deleted lock had a higher fence. A lock without a row continues above it.
//! - `tidy_after`: the name after which the current round continues.
//! - `tidy_due`: when the next round begins, in µs since 1970.

use std::time::Duration;

use rusqlite::{Connection, OptionalExtension, ToSql, params};

use super::fault::Fault;
use crate::protocol::ledger::{int, micros};

/// The time from the end of one round to the next.
pub(super) const INTERVAL: Duration = Duration::from_secs(60);
/// How long a free lock keeps its row after its last grant, so that a name in regular use is not
/// deleted and created again.
const RETENTION: Duration = Duration::from_secs(120);
/// How many locks one transaction checks. Other callers wait meanwhile.
const BATCH: i64 = 256;

/// Checks the next locks if a round is due, and deletes the unused ones. Returns whether more
/// remain to be checked. Call it inside a transaction.
///
/// `now` is the boot clock in ns, and `unix_time` the time from which fences are derived.
pub(super) fn tidy(connection: &Connection, now: u64, unix_time: Duration) -> Result<bool, Fault> {
    let number = |key| Ok::<_, Fault>(read(connection, key)?.and_then(|text| text.parse().ok()));
    let (present, next_due) = (int(micros(unix_time)), int(micros(unix_time + INTERVAL)));
    // A time that is too far ahead means that the clock was set back.
    if number("tidy_due")?.is_some_and(|due| present < due && due <= next_due) {
        return Ok(false);
    }
    // These rows only save a count, and would outlast their locks.
    connection.prepare_cached("DELETE FROM meta WHERE key GLOB 'readers:*'")?.execute([])?;
    let after = read(connection, "tidy_after")?.unwrap_or_default();
    let (count, last): (i64, Option<String>) = connection
        .prepare_cached(
            "SELECT count(*), max(name)
             FROM (SELECT name FROM lock WHERE name > ?1 ORDER BY name LIMIT ?2)",
        )?
        .query_row(params![after, BATCH], |row| row.try_into())?;
    let last = last.unwrap_or_default();

    let floor: i64 = number("floor")?.unwrap_or(0);
    // While the clock is behind the floor, each new name gets the fence just above it. These rows
    // must not pile up until the clock has caught up.
    let old = int(micros(unix_time.saturating_sub(RETENTION))).max(floor.saturating_add(1));
    let highest = connection
        .prepare_cached(
            "DELETE FROM lock WHERE name > ?1 AND name <= ?2 AND fence <= ?3
             AND (token IS NULL OR until < ?4)
             AND NOT EXISTS (SELECT 1 FROM sharer WHERE sharer.name = lock.name AND until >= ?4)
             AND NOT EXISTS (SELECT 1 FROM waiter WHERE waiter.name = lock.name)
             RETURNING fence",
        )?
        .query_map(params![after, last, old, int(now)], |row| row.get::<_, i64>(0))?
        .try_fold(floor, |highest, fence| fence.map(|fence| highest.max(fence)))?;
    if highest > floor {
        write(connection, "floor", &highest)?;
    }

    let has_more = count == BATCH;
    if has_more {
        write(connection, "tidy_after", &last)?;
    } else {
        connection.execute("DELETE FROM sharer WHERE until < ?1", [int(now)])?;
        connection.execute_batch(
            "DELETE FROM client WHERE NOT EXISTS (SELECT 1 FROM waiter
                 WHERE waiter.name = client.name AND waiter.client = client.client);
             DELETE FROM meta WHERE key = 'tidy_after'",
        )?;
        write(connection, "tidy_due", &next_due)?;
    }
    Ok(has_more)
}

fn read(connection: &Connection, key: &str) -> Result<Option<String>, Fault> {
    let mut statement = connection.prepare_cached("SELECT value FROM meta WHERE key = ?1")?;
    Ok(statement.query_row([key], |row| row.get(0)).optional()?)
}

fn write(connection: &Connection, key: &str, value: &dyn ToSql) -> Result<(), Fault> {
    let mut statement = connection.prepare_cached("INSERT OR REPLACE INTO meta VALUES (?1, ?2)")?;
    Ok(statement.execute(params![key, value]).map(drop)?)
}

#[cfg(test)]
mod tests {
    use rustc_hash::FxHashSet;

    use super::*;
    use crate::base::token::Token;
    use crate::embedded::boot_clock::BootClock;
    use crate::embedded::schema;
    use crate::embedded::tables::SqlTables;
    use crate::protocol::ledger::{AcquireRequest, ClaimStatus, Ledger, Requester};

    const SECOND: Duration = Duration::from_secs(1);
    const DAY: Duration = Duration::from_hours(24);

    /// A store whose Unix time is set by hand. Its boot clock stands still at 1,000 ns.
    struct Store {
        connection: Connection,
        time: Duration,
    }

    impl Store {
        fn new() -> Self {
            let connection = Connection::open_in_memory().unwrap();
            schema::set_up(&connection, "x", &BootClock::read()).unwrap();
            Self { connection, time: Duration::from_hours(500_000) }
        }

        /// Acquires and releases a lock, and returns the fence.
        fn pair(&self, name: &str) -> u64 {
            let (mut tables, dead) = (SqlTables(&self.connection), FxHashSet::default());
            let mut ledger = Ledger::new(&mut tables, 1_000, micros(self.time), &dead);
            let token = Token::generate().unwrap();
            let request = AcquireRequest { name, token, ttl_ms: 10_000, label: "", ticket: 0 };
            let status = ledger.acquire(request, false, Requester { client: "c", process: "" }, 0);
            let Ok(ClaimStatus::Held(granted)) = status else { panic!("{status:?}") };
            ledger.release(name, &token).unwrap();
            granted.fence
        }

        /// Writes a held lease whose fence is old enough for its row to be deleted.
        fn insert_held(&self, name: &str) {
            let sql = "INSERT INTO lock VALUES (?1, 1, x'01', 10000, 2000, '', '')";
            self.connection.execute(sql, [name]).unwrap();
        }

        fn tidy(&self) -> bool {
            tidy(&self.connection, 1_000, self.time).unwrap()
        }

        fn names(&self, table: &str) -> Vec<String> {
            let sql = format!("SELECT name FROM {table} ORDER BY name");
            let mut statement = self.connection.prepare(&sql).unwrap();
            statement.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
        }
    }

    #[test]
    fn only_unused_locks_are_deleted() {
        let mut store = Store::new();
        let rows = "
            INSERT INTO lock VALUES ('free', 1, NULL, 9, 2000, '', ''),
                ('expired', 1, x'01', 9, 999, '', ''), ('held', 1, x'01', 9, 1000, '', ''),
                ('read', 1, NULL, 0, 0, '', ''), ('reader-expired', 1, NULL, 0, 0, '', ''),
                ('wanted', 1, NULL, 0, 0, '', '');
            INSERT INTO sharer VALUES ('read', x'01', 0, 1, 9, 1000, '', ''),
                ('reader-expired', x'01', 0, 1, 9, 999, '', '');
            INSERT INTO waiter VALUES ('wanted', 1, x'01', 9, 'c', '', '');
            INSERT INTO client VALUES ('wanted', 'c', '', 1, 1), ('free', 'c', '', 1, 1)";
        store.connection.execute_batch(rows).unwrap();
        store.pair("recent");
        store.time += RETENTION.saturating_sub(SECOND);
        assert!(!store.tidy());
        assert_eq!(store.names("lock"), ["held", "read", "recent", "wanted"]);
        assert_eq!([store.names("sharer"), store.names("client")], [["read"], ["wanted"]]);
    }

    #[test]
    fn a_round_gets_past_locks_in_use_and_repeats_after_the_interval() {
        let mut store = Store::new();
        for number in 0..BATCH {
            store.insert_held(&format!("held-{number}"));
        }
        store.pair("order");
        store.time += RETENTION.saturating_sub(SECOND);
        assert_eq!([store.tidy(), store.tidy()], [true, false]);
        store.time += SECOND;
        assert!(!store.tidy(), "no round is due");
        store.time += INTERVAL;
        assert_eq!([store.tidy(), store.tidy()], [true, false]);
        assert_eq!(store.names("lock").last().unwrap(), "held-99");
    }

    #[test]
    fn fences_grow_and_names_are_deleted_after_a_step_back_of_the_clock() {
        let mut store = Store::new();
        let mut last = store.pair("order");
        store.time += RETENTION;
        for _ in 0..3 {
            store.tidy();
            assert_eq!(store.names("lock"), [""; 0]);
            store.time -= DAY;
            let fence = store.pair("order");
            assert!(fence > last, "[broken promise] the fence has not grown");
            last = fence;
        }
    }
}
