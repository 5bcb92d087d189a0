//! Converts a server's errors into callers' errors with advice. The SQLSTATE decides, as the text
//! may be in any language.

use super::wire::ServerError;
use crate::base::error::{Error, ErrorKind};

/// The SQLSTATE of a statement that has waited too long for a row.
pub(super) const ROW_IS_LOCKED: &str = "55P03";
/// The SQLSTATE of a statement that `statement_timeout` or an administrator has cancelled.
const CANCELLED: &str = "57014";
pub(super) const TIMEOUTS: [&str; 2] = [ROW_IS_LOCKED, CANCELLED];
/// The SQLSTATE of a missing permission.
pub(super) const FORBIDDEN: &str = "42501";
/// The SQLSTATE of an installation that was undone, as its tables would be published.
pub(super) const PUBLISHED: &str = "FL005";
/// The SQLSTATE of a login that `pg_hba.conf` does not allow, or of an unknown role.
const HBA_REFUSAL: &str = "28000";

const GRANT_ADVICE: &str = "as the schema's owner, run `fencelock postgres-schema --grant ROLE | psql -v \
    ON_ERROR_STOP=1 URL`, or the GRANT statements of docs/stores/postgres-schema.md";
const LOCKED_ADVICE: &str = "end the transaction that has locked a row or table of the schema fencelock, \
    or start the synchronous replica that it waits for (pg_stat_activity shows both)";
pub(super) const PRIMARY_ADVICE: &str = "name the primary in the URL, or all hosts with commas between \
    them; check that default_transaction_read_only is off";

/// Converts a statement's error. Its transaction was rolled back, unless the result is ambiguous.
pub(super) fn read(server: &str, error: &ServerError) -> Error {
    use ErrorKind::{Backend, Denied, InvalidArgument, Unavailable, Unsupported};
    let (kind, advice) = match error.code.as_str() {
        FORBIDDEN => (Denied, GRANT_ADVICE),
        PUBLISHED => (
            Unsupported,
            "no table was created; publish only your own tables, or prepare each subscriber \
             (docs/stores/postgres-operations.md) and then run `fencelock postgres-schema | psql -v \
             ON_ERROR_STOP=1 URL`",
        ),
        "25006" => (Unavailable, PRIMARY_ADVICE),
        ROW_IS_LOCKED => (Unavailable, LOCKED_ADVICE),
        CANCELLED => (
            Unavailable,
            "give this role a statement_timeout of 1 s or more: ALTER ROLE role SET \
             statement_timeout = '1s'",
        ),
        "25P03" | "25P04" => (
            Unavailable,
            "give this role a transaction_timeout and an idle_in_transaction_session_timeout of 1 s \
             or more",
        ),
        "53100" => (Unavailable, "make room on the server's disk"),
        "54000" if error.message.contains("NOTIFY") => (
            Unavailable,
            "end the transaction of the session that listens and does not read (the server's log \
             names it, in any database), and migrate the schema to the present version",
        ),
        "53300" => (
            Unavailable,
            "close other connections, raise max_connections or the role's limit, or connect through \
             a pooler",
        ),
        "57P03" => (Unavailable, "try again when the server has started"),
        "22P05" | "22021" => {
            (InvalidArgument, "use names and labels that the database's encoding has")
        }
        _ if is_schema_missing(error) => (
            Unavailable,
            "try again, as a client of the schema's owner installs what is missing; or run as that \
             role: `fencelock postgres-schema | psql -v ON_ERROR_STOP=1 URL`",
        ),
        code if ["08", "40", "53", "57", "58"].iter().any(|class| code.starts_with(class)) => {
            (Unavailable, "check that the server runs and has room, then try again")
        }
        _ => (Backend, "look for the cause in the server's log"),
    };
    let read = Error::new(kind, describe(server, error), advice);
    // These errors end the session, and may come after the commit.
    if ["57P", "25P", "08"].iter().any(|class| error.code.starts_with(class)) {
        read.maybe_done()
    } else {
        read
    }
}

/// The error for a lease that a call has skipped.
pub(super) fn locked_row() -> Error {
    Error::unavailable("another transaction has locked the lease's row").advise(LOCKED_ADVICE)
}

/// Converts an error during the login.
pub(super) fn read_at_login(server: &str, error: &ServerError) -> Error {
    use ErrorKind::{Denied, InvalidArgument};
    let says = |words: &[&str]| words.iter().any(|word| error.message.contains(word));
    let (kind, advice) = match error.code.as_str() {
        HBA_REFUSAL => (Denied, "check the URL's user and sslmode, and the server's pg_hba.conf"),
        "28P01" => (Denied, "check the user and the password"),
        FORBIDDEN => {
            (Denied, "have the database's owner run: GRANT CONNECT ON DATABASE name TO role")
        }
        "3D000" => (InvalidArgument, "name a database that exists after the URL's /"),
        "42601" | "42704" | "22023" => (InvalidArgument, "correct the URL's options, or PGOPTIONS"),
        // PgBouncer has one code for everything, and speaks English only.
        "08P01" if says(&["authentication failed", "no such user", "login rejected"]) => {
            (Denied, "check the user and the password, also at the pooler")
        }
        "08P01" if says(&["no such database"]) => {
            (InvalidArgument, "name a database of the pooler after the URL's /")
        }
        "08P01" if says(&["startup parameter"]) => {
            (InvalidArgument, "leave the URL's options, and PGOPTIONS, out behind this pooler")
        }
        _ => return read(server, error).not_done(),
    };
    Error::new(kind, describe(server, error), advice)
}

fn describe(server: &str, error: &ServerError) -> String {
    format!("{server} answered: {} ({})", error.message, error.code)
}

/// Whether `pg_hba.conf` refused the login, which may then succeed with the other choice of TLS.
pub(super) fn is_hba_refusal(error: &Error) -> bool {
    error.what().ends_with(&format!("({HBA_REFUSAL})"))
}

/// Whether a time limit of the role has ended a statement.
pub(super) fn is_timeout(error: &Error) -> bool {
    TIMEOUTS.iter().any(|code| error.what().ends_with(&format!("({code})")))
}

/// The SQLSTATEs of a missing schema, table, function, row type and unique index.
const MISSING: [&str; 5] = ["3F000", "42P01", "42883", "42704", "42P10"];

/// As [`is_schema_missing`], for an error that was already converted.
pub(super) fn lacks_schema(error: &Error) -> bool {
    MISSING.iter().any(|code| error.what().ends_with(&format!("({code})")))
}

/// Whether the schema, or a part of it, is missing.
fn is_schema_missing(error: &ServerError) -> bool {
    MISSING.contains(&error.code.as_str())
}

/// Whether this error calls for a new connection, which finds the primary and installs the schema.
pub(super) fn ends_connection(error: &ServerError) -> bool {
    is_schema_missing(error) || matches!(error.code.as_str(), "25006" | "26000" | "0A000")
}
