//! Recognises the statements that the shipped client sends.

use std::rc::Rc;

/// What the text of a statement asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Statement {
    /// A statement without an effect on the fake, and the tag of its response.
    Ignored(&'static str),
    ServerInfo,
    SchemaVersion,
    NameSession,
    SetChannel,
    /// Listens on a channel, or on the one that [`SetChannel`](Self::SetChannel) has named.
    Listen(Option<&'static str>),
    AdvisoryLock,
    EndSession,
    FindSlowCall,
    /// Follows a call in its transaction.
    Defer,
    /// A call of a function of the schema.
    Function(Rc<str>),
}

/// How each statement begins, apart from the calls of functions.
const BEGINNINGS: [(&str, Statement); 19] = [
    ("SET transaction_isolation = 'read committed'", Statement::Ignored("SET")),
    ("SET default_transaction_isolation = 'read committed'", Statement::Ignored("SET")),
    ("SELECT WHERE fencelock.defer()", Statement::Defer),
    ("SET LOCAL statement_timeout = 0", Statement::Ignored("SET")),
    ("SELECT WHERE set_config('statement_timeout', '0', $1)", Statement::Ignored("SELECT 0")),
    ("SET LOCAL jit = off", Statement::Ignored("SET")),
    ("SET LOCAL max_parallel_workers_per_gather = 0", Statement::Ignored("SET")),
    ("SELECT WHERE set_config('jit', 'off', $1)", Statement::Ignored("SELECT 0")),
    ("BEGIN", Statement::Ignored("BEGIN")),
    ("COMMIT", Statement::Ignored("COMMIT")),
    ("SELECT version(), current_setting('server_version_num')", Statement::ServerInfo),
    ("SELECT version, oldest, ", Statement::SchemaVersion),
    ("SELECT set_config('application_name', 'fencelock', false)", Statement::NameSession),
    ("SELECT set_config('fencelock.channel', $1, true)", Statement::SetChannel),
    ("DO $$ BEGIN EXECUTE format('LISTEN %I', current_setting(", Statement::Listen(None)),
    ("LISTEN fl_forced", Statement::Listen(Some("fl_forced"))),
    ("SELECT pg_advisory_lock(hashtextextended($1, 7412))", Statement::AdvisoryLock),
    ("SELECT pg_terminate_backend(pid) FROM ", Statement::EndSession),
    ("SELECT 1 FROM pg_catalog.pg_stat_activity ", Statement::FindSlowCall),
];

/// The words that identify each statement for a set, and the name of its function or file.
const SETS: [(&str, &str); 3] = [
    ("SELECT fencelock.acquire_set(", "acquire_set"),
    ("WITH RECURSIVE reclaimed ", "reclaim_set"),
    ("WITH held AS ", "extend_set"),
];

impl Statement {
    pub(super) fn parse(sql: &str) -> Self {
        if sql.starts_with("SELECT coalesce((SELECT fencelock.force_release(held.name) FROM ") {
            return Self::Function("release_holder".into());
        }
        if sql.starts_with("SELECT coalesce((SELECT fencelock.adopt($1, $2, $3, $4, k.token, ") {
            return Self::Function("supersede".into());
        }
        if sql.starts_with("SELECT CASE WHEN fencelock.reclaim(") {
            return Self::Function("release_before_reclaim".into());
        }
        if sql.starts_with("SELECT fencelock.extend(ARRAY[") {
            return Self::Function("extend_by_token".into());
        }
        if let Some((_, function)) = SETS.into_iter().find(|(words, _)| sql.contains(words)) {
            return Self::Function(function.into());
        }
        let call = sql.strip_prefix("SELECT fencelock.");
        let call = call.or_else(|| sql.strip_prefix("SELECT *, fencelock.clock() FROM fencelock."));
        if let Some((function, _)) = call.and_then(|call| call.split_once('(')) {
            // A client's first acquire has a second column, which says whether `tidy()` is due.
            let is_first = sql.contains("FROM fencelock.tidying");
            return Self::Function(if is_first { "first_acquire" } else { function }.into());
        }
        match BEGINNINGS.into_iter().find(|(beginning, _)| sql.starts_with(beginning)) {
            Some((_, statement)) => statement,
            None => panic!("the fake PostgreSQL lacks the statement {sql}"),
        }
    }
}
