//! Converts a store of an older format. Fences and running leases stay as they are.

use rusqlite::Connection;

use super::fault::Fault;
use super::schema::{LATER_TABLES, VERSION};

/// Converts the tables of an older version. Call it inside a transaction, and only when no program
/// is using the older version. No waiter is alive then, so the queues are dropped.
pub(super) fn convert(connection: &Connection, from: i64) -> Result<(), Fault> {
    // Format 1 has no `client` table, and format 2 has no `sharer` table.
    let client = if from == 1 { "" } else { "DROP TABLE client;" };
    connection.execute_batch(&format!(
        "DROP TABLE waiter; {client} {LATER_TABLES} PRAGMA user_version = {VERSION}"
    ))?;
    Ok(())
}
