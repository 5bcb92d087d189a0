//! The store's format: its tables, its version, and how a file is recognized as a store.

use rusqlite::{Connection, OptionalExtension};

use super::boot_clock::BootClock;
use super::fault::{self, Fault};
use crate::base::error::{Error, ErrorKind};

/// "flck": the application id in `SQLite`'s file header.
const APPLICATION_ID: i64 = 0x666c_636b;
/// The version of the tables. An older store is converted ([`conversion`](super::conversion)), a
/// newer one refused.
pub(super) const VERSION: i64 = 3;

/// A lock's row stays after the release until [`tidying`](super::tidying) deletes it, for its last
/// fence: `token` is NULL then. Moments (`until`, `heard`) are ns of the boot clock, TTLs ms.
/// `process` names a file of the directory beside the store. Readers and owners of slots have rows
/// in `sharer`. Waiters are served by ticket. For a client that waits for a lock, `client` says
/// until when its last heartbeat counts, and how many of its waiters there are: a heartbeat writes
/// one row, however many wait.
const TABLES: &str = "
CREATE TABLE meta (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE lock (
    name TEXT PRIMARY KEY, fence INTEGER NOT NULL, token BLOB, ttl INTEGER NOT NULL,
    until INTEGER NOT NULL, process TEXT NOT NULL, label TEXT NOT NULL
) WITHOUT ROWID;
";

/// The tables that format 1 lacks, or defines differently.
pub(super) const LATER_TABLES: &str = "
CREATE TABLE sharer (
    name TEXT NOT NULL, token BLOB NOT NULL, slot INTEGER NOT NULL, fence INTEGER NOT NULL,
    ttl INTEGER NOT NULL, until INTEGER NOT NULL, process TEXT NOT NULL, label TEXT NOT NULL,
    PRIMARY KEY (name, token)
) WITHOUT ROWID;
CREATE TABLE waiter (
    name TEXT NOT NULL, ticket INTEGER NOT NULL, token BLOB NOT NULL, ttl INTEGER NOT NULL,
    client TEXT NOT NULL, process TEXT NOT NULL, label TEXT NOT NULL,
    PRIMARY KEY (name, ticket, token)
) WITHOUT ROWID;
CREATE UNIQUE INDEX waiter_token ON waiter (name, token);
CREATE TABLE client (
    name TEXT NOT NULL, client TEXT NOT NULL, process TEXT NOT NULL, heard INTEGER NOT NULL,
    waiters INTEGER NOT NULL, PRIMARY KEY (name, client)
) WITHOUT ROWID;
";

fn pragma(connection: &Connection, name: &str) -> Result<i64, Fault> {
    Ok(connection.query_row(&format!("PRAGMA {name}"), [], |row| row.get(0))?)
}

/// What a store's file contains.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Empty,
    Ours,
    /// A store of ours with this older format.
    Older(i64),
}

/// Identifies a file's content before anything in it is changed. Call it inside a transaction, as
/// another process may be creating the store right now.
pub(super) fn identify(connection: &Connection, store: &str) -> Result<Kind, Fault> {
    let application = pragma(connection, "application_id")?;
    let version = pragma(connection, "user_version")?;
    if application == APPLICATION_ID {
        return match version {
            VERSION => Ok(Kind::Ours),
            1..VERSION => Ok(Kind::Older(version)),
            _ => Err(Error::new(
                ErrorKind::Unsupported,
                format!(
                    "{store} has format {version}, but this version of fencelock knows only \
                     {VERSION}"
                ),
                "upgrade fencelock in this program; in another file, fencing tokens would begin \
                 again",
            )
            .into()),
        };
    }
    let tables: i64 =
        connection.query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get(0))?;
    if application != 0 || version != 0 || tables != 0 {
        return Err(fault::foreign(store).into());
    }
    Ok(Kind::Empty)
}

/// Makes the tables if there are none, and checks that the store's other processes use the same
/// clock. Call it inside a transaction.
///
/// Leases from before a reboot stay as they are. Their processes have ended, so they are freed like
/// any dead process's leases, and none lasts longer than its TTL from when a process first sees it.
pub(super) fn set_up(connection: &Connection, store: &str, boot: &BootClock) -> Result<(), Fault> {
    match identify(connection, store)? {
        Kind::Ours => {}
        Kind::Older(_) => return Err(Fault::OlderFormat),
        Kind::Empty => {
            connection.execute_batch(TABLES)?;
            connection.execute_batch(LATER_TABLES)?;
            connection.execute_batch(&format!(
                "PRAGMA application_id = {APPLICATION_ID}; PRAGMA user_version = {VERSION}"
            ))?;
        }
    }
    let known: Option<String> = connection
        .query_row("SELECT value FROM meta WHERE key = 'boot'", [], |row| row.get(0))
        .optional()?;
    if known.as_ref().is_some_and(|known| boot.conflicts_with(known)) {
        return Err(Error::new(
            ErrorKind::Unsupported,
            format!("{store} is used under another clock (a container's time namespace)"),
            "share a store only between processes with the same boot clock",
        )
        .into());
    }
    let ours = boot.text();
    if ours.is_some() && ours != known {
        connection.execute("INSERT OR REPLACE INTO meta VALUES ('boot', ?1)", [ours])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_different_or_missing_boot_id_ends_no_lease() {
        let connection = Connection::open_in_memory().unwrap();
        let offsets = Some("boottime 0 0");
        set_up(&connection, "x", &BootClock::from_files(Some("a"), offsets)).unwrap();
        connection
            .execute("INSERT INTO lock VALUES ('x', 1, CAST('token' AS BLOB), 9, 9, 'p', '')", [])
            .unwrap();
        let read =
            |sql: &str| connection.query_row(sql, [], |row| row.get::<_, String>(0)).unwrap();
        for (id, offsets) in [(None, None), (None, offsets), (Some("b"), offsets)] {
            assert_eq!(read("SELECT value FROM meta"), "a 0.0", "what is not known is not written");
            set_up(&connection, "x", &BootClock::from_files(id, offsets)).unwrap();
            assert_eq!(read("SELECT CAST(token AS TEXT) FROM lock"), "token");
        }
    }
}
