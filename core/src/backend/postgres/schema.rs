//! Installs the schema `fencelock` (`sql/`), which makes all decisions on the server.

use super::connection::Connection;
use super::database::Database;
use super::refusal;
use crate::base::error::{Error, ErrorKind, Result};

/// The version of the schema that this client is made for. `sql/schema.sql` has the same number.
const VERSION: u32 = 3;

const PARTS: [&str; 6] = [
    include_str!("sql/tables.sql"),
    include_str!("sql/pause.sql"),
    include_str!("sql/queue.sql"),
    include_str!("sql/calls.sql"),
    include_str!("sql/upkeep.sql"),
    include_str!("sql/promises.sql"),
];

/// The SQL that installs or migrates the schema `fencelock` in a PostgreSQL database.
///
/// The first client runs it, if its role may. Otherwise put it into your migrations. It is one
/// statement without parameters, which may run again and beside clients.
pub fn postgres_schema() -> String {
    include_str!("sql/schema.sql").replace("--@parts\n", &PARTS.join("\n"))
}

/// Whether the role has a chance to migrate. A try that fails puts the whole schema into the server's log.
const MAY_MIGRATE: &str = "SELECT pg_has_role(proowner, 'USAGE') AND \
    has_schema_privilege(pronamespace, 'CREATE') FROM pg_catalog.pg_proc \
    WHERE oid = 'fencelock.version()'::regprocedure";

/// Makes sure that the database has a schema that this client can use, and returns its version. A
/// role that may not migrate goes on with an older schema: this client can lock in all of them.
pub(super) async fn provide(
    connection: &mut Connection,
    database: &Database,
    is_there: bool,
) -> Result<u32> {
    if database.is_observed {
        // Version 0 stands for a missing schema.
        return if is_there { version(connection).await } else { Ok(0) };
    }
    let found = if is_there { Some(version(connection).await?) } else { None };
    if let Some(version) = found
        && (version >= VERSION || connection.query(MAY_MIGRATE).await? != [Some("t".to_owned())])
    {
        return Ok(version);
    }
    // A new snapshot after the wait shows what another client has installed meanwhile.
    // It is one request without BEGIN, which a pooler in statement mode would refuse.
    connection.output.query(&format!(
        "SET LOCAL statement_timeout = 0; SET TRANSACTION ISOLATION LEVEL READ COMMITTED; \
        SET LOCAL lock_timeout = 0; {}",
        postgres_schema()
    ));
    match connection.answer().await? {
        Ok(_) => {}
        // Another role owns a part of the schema.
        Err(error) if error.code == refusal::FORBIDDEN && is_there => {}
        Err(error) if error.code == refusal::FORBIDDEN => {
            return Err(Error::new(
                ErrorKind::Denied,
                format!(
                    "the schema fencelock of the database {:?} is missing, and the role {:?} may not \
                     install it ({})",
                    database.name(),
                    database.user(),
                    error.message
                ),
                "as the database's owner, run `fencelock postgres-schema --grant ROLE | psql -v \
                 ON_ERROR_STOP=1 URL`, or put that SQL into a migration",
            ));
        }
        Err(error) => return Err(refusal::read(&connection.server, &error)),
    }
    version(connection).await
}

/// The version of the installed schema, unless it is too new for this client.
async fn version(connection: &mut Connection) -> Result<u32> {
    let row = connection.query("SELECT version, oldest FROM fencelock.version()").await?;
    let number = |at: usize| row.get(at)?.as_ref()?.parse::<u32>().ok();
    match number(0).zip(number(1)) {
        Some((version, oldest)) if oldest <= VERSION => Ok(version),
        found => Err(Error::new(
            ErrorKind::Unsupported,
            format!(
                "the schema fencelock has version {}, which does not serve clients of version {VERSION}",
                found.map_or_else(|| "unknown".to_owned(), |(version, _)| version.to_string())
            ),
            "update fencelock in this program",
        )),
    }
}
