//! The settings for each call. They override those that a role or a database has for the
//! application. A private session makes them once. Behind a pooler they last for one transaction, so
//! the session stays as it was.

use super::wire::Output;

/// Sets the isolation level of one transaction. `SET LOCAL` and `SET TRANSACTION` would log a
/// warning, as no `BEGIN` comes before.
const ISOLATION: &str = "SET transaction_isolation = 'read committed'";
/// Sets the isolation level of a session's later transactions.
const SESSION_ISOLATION: &str = "SET default_transaction_isolation = 'read committed'";

/// Sets the timeouts: for the transaction if `$1` is true, and otherwise for the session.
///
/// The role's `statement_timeout` is meant for the application. A call must not wait long for a
/// locked table, as the calls behind it wait, too.
const LIMITS: &str = "SELECT WHERE set_config('statement_timeout', '0', $1) || \
    set_config('lock_timeout', '500ms', $1) IS NULL";

/// Configures the planner, with `$1` as in [`LIMITS`].
///
/// Each call looks a few rows up by an index or by their place, in tables whose dead rows mislead
/// the planner. A plan that needs a disabled method counts as very expensive, so the server would
/// compile it at each execution. Compiling or starting a worker takes a hundred times as long as a
/// call.
const PLANNER: &str = "SELECT WHERE set_config('jit', 'off', $1) || \
    set_config('max_parallel_workers_per_gather', '0', $1) || \
    set_config('plan_cache_mode', 'force_generic_plan', $1) || \
    set_config('enable_seqscan', 'off', $1) || set_config('enable_bitmapscan', 'off', $1) || \
    set_config('enable_indexscan', 'on', $1) || set_config('enable_tidscan', 'on', $1) || \
    set_config('enable_nestloop', 'on', $1) || set_config('enable_sort', 'on', $1) IS NULL";

/// Begins a query of several statements without parameters, as [`LIMITS`] and [`PLANNER`] begin a
/// call.
pub(super) const QUERY_PRELUDE: &str = "SET LOCAL statement_timeout = 0; SET LOCAL jit = off; \
    SET LOCAL max_parallel_workers_per_gather = 0;";

/// Makes the settings for all later calls of a private session, in a transaction that has begun.
pub(super) fn prepare_session(output: &mut Output) {
    output.run(SESSION_ISOLATION, &[]);
    output.run(LIMITS, &["f"]);
    output.run(PLANNER, &["f"]);
}

/// Begins a transaction in a session that has not run [`prepare_session`]. The next sync commits it.
///
/// There is no `BEGIN`: a failed call would leave the transaction open, which keeps a pooler's
/// session taken, and is an error in statement mode.
pub(super) fn begin(output: &mut Output) {
    output.run(ISOLATION, &[]);
    output.run(LIMITS, &["t"]);
    output.run(PLANNER, &["t"]);
}

/// Commits without a sync, so that a pooler keeps the session for the next transaction.
pub(super) fn commit_in_batch(output: &mut Output) {
    // Send `BEGIN` first, as `COMMIT` outside a transaction block makes the server log a warning.
    output.run("BEGIN", &[]);
    output.run("COMMIT", &[]);
    output.flush();
}
