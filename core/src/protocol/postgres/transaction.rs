//! The statements around each call. They set the isolation level and the time limits for the call's
//! transaction only, so the session stays as it was.

use super::statements::Statement;
use super::wire::Output;

/// Sets the isolation level, which PostgreSQL resets at the start of each transaction. `SET LOCAL`
/// and `SET TRANSACTION` would log a warning, as no `BEGIN` comes before.
const ISOLATION: Statement =
    Statement { name: "isolation", sql: "SET transaction_isolation = 'read committed'" };

/// Sets the call's timeouts, and returns no row. The role's `statement_timeout` is meant for the
/// application. A call must not wait long for a locked table, as the calls behind it wait, too.
const LIMITS: Statement = Statement {
    name: "limits",
    sql: "SELECT WHERE set_config('statement_timeout', '0', true) || \
        set_config('lock_timeout', '500ms', true) IS NULL",
};

/// The statements that [`begin`] runs, in this order.
pub(super) const PRELUDE: [Statement; 2] = [ISOLATION, LIMITS];

/// Begins a transaction, which the next sync commits. `is_prepared` says whether the session has
/// prepared the [`PRELUDE`].
///
/// There is no `BEGIN`: a failed call would leave the transaction open, which keeps a pooler's
/// session taken, and is an error in statement mode.
pub(super) fn begin(output: &mut Output, is_prepared: bool) {
    for statement in PRELUDE {
        if is_prepared {
            output.execute(statement.name, std::iter::empty());
        } else {
            output.run(statement.sql, &[]);
        }
    }
}

/// Commits without a sync, so that a pooler keeps the session for the next transaction.
pub(super) fn commit_in_batch(output: &mut Output) {
    // Send `BEGIN` first, as `COMMIT` outside a transaction block makes the server log a warning.
    output.run("BEGIN", &[]);
    output.run("COMMIT", &[]);
    output.flush();
}
