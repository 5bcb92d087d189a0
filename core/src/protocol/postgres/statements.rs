//! The statements that a client sends, with their values. `sql/calls.sql` says what each does.

use std::borrow::Cow;
use std::fmt::Display;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use super::opening::ConnectionInfo;
use super::schema::{BULK_VERSION, VERSION, missing_parts};
use super::wire::Output;
use crate::base::token::Token;
use crate::protocol::{Claim, Granted, WAITERS_SHOWN};

/// A statement, and the name under which a session has prepared it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Statement {
    pub(super) name: &'static str,
    pub(super) sql: &'static str,
}

const fn statement(name: &'static str, sql: &'static str) -> Statement {
    Statement { name, sql }
}

/// The longest TTL whose grant and release don't wait for the disk, as `boot.brief` in
/// `sql/tables.sql`.
pub(super) const BRIEF_TTL: Duration = Duration::from_secs(30);

pub(super) const ACQUIRE_EACH: &str = include_str!("sql/acquire_each.sql");
pub(super) const RELEASE_EACH: &str = include_str!("sql/release_each.sql");

const ACQUIRE: Statement =
    statement("acquire", "SELECT fencelock.acquire($1, $2, $3, $4, $5, $6, $7)");
/// As [`ACQUIRE`], with a second column that says whether `tidy()` is due.
const FIRST_ACQUIRE: Statement = statement(
    "",
    "SELECT fencelock.acquire($1, $2, $3, $4, $5, $6, $7), \
    (SELECT due - fencelock.clock() NOT BETWEEN 0 AND 3600000000 FROM fencelock.tidying WHERE one)",
);
const ACQUIRE_SET: Statement = statement(
    "acquire_set",
    "SELECT fencelock.acquire_set($1, $2, $3, $4, $5, $6, $7), \
    (SELECT due - fencelock.clock() NOT BETWEEN 0 AND 3600000000 FROM fencelock.tidying WHERE one)",
);
const POLL: Statement = statement("poll", "SELECT fencelock.poll($1, $2, $3, $4, $5)");
const RELEASE: Statement = statement("release", "SELECT fencelock.release($1, $2, $3)");
const RELEASE_SET: Statement = statement("release_set", "SELECT fencelock.release_set($1, $2, $3)");
const EXTEND_SET: Statement = statement("extend_set", include_str!("sql/extend_set.sql"));
const RECLAIM_SET: Statement = statement("", include_str!("sql/reclaim_set.sql"));
const CANCEL: Statement = statement("cancel", "SELECT fencelock.cancel($1, $2)");
const EXTEND: Statement = statement("extend", "SELECT fencelock.extend($1, $2, $3, $4, $5)");
const DEFER: Statement = statement("defer", "SELECT WHERE fencelock.defer()");
const FLUSH: Statement = statement("flush", "SELECT fencelock.flush()");

const WAITERS: &str = "SELECT *, fencelock.clock() FROM fencelock.waiters($1, $2)";

impl Statement {
    /// The frequent statements, which a private session prepares. The others are unnamed.
    pub(super) const ALL: [Self; 5] = [ACQUIRE, POLL, RELEASE, CANCEL, EXTEND];
    /// The statements for sets and for the group commit, which a private session prepares if the
    /// schema is whole. Planning one can take longer than acquiring three locks.
    pub(super) const BULK: [Self; 5] = [ACQUIRE_SET, RELEASE_SET, EXTEND_SET, DEFER, FLUSH];

    /// Returns the text for a schema of this version; `None` if that has no such call.
    pub(super) fn sql_for(self, schema: u32) -> Option<&'static str> {
        match self.name {
            _ if schema >= BULK_VERSION => Some(self.sql),
            name if name == ACQUIRE_SET.name => Some(ACQUIRE_EACH),
            name if name == RELEASE_SET.name => Some(RELEASE_EACH),
            name if name == DEFER.name || name == FLUSH.name => None,
            _ => Some(self.sql),
        }
    }
}

/// Whether the grant and the release of this claim wait for the disk.
pub(super) fn waits_for_disk(claim: &Claim) -> bool {
    claim.ttl() > BRIEF_TTL
}

/// A statement with its values.
#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the properties are independent")]
pub(super) struct Call {
    statement: Statement,
    values: Vec<Option<String>>,
    /// Whether two more values follow: the connection's client id, and whether it listens.
    queues: bool,
    /// Whether a lease may depend on the call, which then overtakes the unsent ones.
    pub(super) is_urgent: bool,
    /// Whether the call may reach the server after its connection was given up: it can't take a lock,
    /// not even from its holder by force, and can't prolong one.
    pub(super) may_arrive_late: bool,
    /// Whether the call may wait for the disk, and so takes part in the group commit.
    pub(super) is_durable: bool,
}

impl Call {
    fn new<const N: usize>(statement: Statement, values: [String; N]) -> Self {
        Self {
            statement,
            values: values.map(Some).into(),
            queues: false,
            is_urgent: false,
            may_arrive_late: false,
            is_durable: false,
        }
    }

    fn unprepared<const N: usize>(sql: &'static str, values: [String; N]) -> Self {
        Self::new(statement("", sql), values)
    }

    fn allow_late_arrival(self) -> Self {
        Self { may_arrive_late: true, ..self }
    }

    fn durable_if(self, is_durable: bool) -> Self {
        Self { is_durable, ..self }
    }

    pub(super) fn is_release(&self) -> bool {
        self.statement.name == RELEASE.name
    }

    pub(super) fn urgent(self) -> Self {
        Self { is_urgent: true, ..self }
    }

    /// Records on the server that locks of this TTL are in use.
    pub(super) fn record_ttl(ttl_ms: u64) -> Self {
        Self::unprepared("SELECT fencelock.use($1)", [ttl_ms.to_string()])
            .urgent()
            .allow_late_arrival()
    }

    pub(super) fn tidy() -> Self {
        Self::unprepared("SELECT fencelock.tidy()", []).allow_late_arrival()
    }

    /// Terminates an abandoned session, which may still wait for a replica or for this client, and
    /// occupies a connection slot. The start time is compared too, as process ids are reused.
    pub(super) fn end_session(session: String) -> Self {
        let sql = "SELECT pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity \
            WHERE concat(pid, ' ', date_part('epoch', backend_start)) = $1";
        Self::unprepared(sql, [session]).urgent().allow_late_arrival()
    }

    /// Ends the wait for a synchronous replica in another session's `use()`, which then commits
    /// without it. That session's client would do the same at its timeout, unless it was killed or is
    /// behind a pooler.
    pub(super) fn end_replica_wait() -> Self {
        let sql = "SELECT count(pg_cancel_backend(pid)) FROM pg_catalog.pg_stat_activity \
            WHERE wait_event = 'SyncRep' AND datname = current_database() \
            AND query_start < clock_timestamp() - interval '1 s' AND pid IN (SELECT pid \
            FROM pg_catalog.pg_locks WHERE relation = to_regclass('fencelock.used') \
            AND mode = 'RowExclusiveLock')";
        Self::unprepared(sql, []).urgent().allow_late_arrival()
    }

    /// Lists a page of lock names.
    pub(super) fn names(values: [Option<String>; 7]) -> Self {
        let call = Self::unprepared(include_str!("sql/names.sql"), []);
        Self { values: values.into(), ..call }.allow_late_arrival()
    }

    /// Lets the call before it, in the same transaction, commit without waiting for the disk.
    pub(super) fn defer() -> Self {
        Self::new(DEFER, [])
    }

    /// Waits until the deferred commits are on disk.
    pub(super) fn flush() -> Self {
        Self::new(FLUSH, []).allow_late_arrival()
    }

    /// Reports the server's settings and state for `fencelock doctor`, as lines of `name:value`.
    pub(super) fn report() -> Self {
        static SQL: LazyLock<String> = LazyLock::new(|| {
            let sql = include_str!("sql/server_report.sql");
            sql.replace("@version", &VERSION.to_string()).replace("@missing", &missing_parts())
        });
        Self::unprepared(&SQL, []).allow_late_arrival()
    }

    /// Queries the part of the diagnostic report that requires fencelock's schema.
    pub(super) fn schema_report() -> Self {
        Self::unprepared(include_str!("sql/schema_report.sql"), []).allow_late_arrival()
    }

    /// Writes the statement and its values. The module `transaction` writes the framing around
    /// them.
    pub(super) fn write(&self, info: &ConnectionInfo, output: &mut Output) {
        let mut name = self.statement.name;
        let is_bulk = || Statement::BULK.iter().any(|statement| statement.name == name);
        if info.pooled || !info.has_prepared_bulk && is_bulk() {
            // Use the unnamed statement, as a pooled session does not keep our prepared statements.
            name = "";
        }
        if name.is_empty() {
            output.parse("", self.statement.sql_for(info.schema).unwrap_or(self.statement.sql));
        }
        let own = [Some(info.client.as_str()), Some(if info.push { "t" } else { "f" })];
        let own = own.into_iter().filter(|_| self.queues);
        output.execute(name, self.values.iter().map(Option::as_deref).chain(own));
    }
}

/// Builds the SQL calls for lock requests, with the client's prefix.
#[derive(Debug)]
pub(super) struct CommandBuilder {
    pub(super) prefix: String,
}

impl CommandBuilder {
    /// The name of a lock on the server.
    pub(super) fn key(&self, name: &str) -> String {
        [escaped(&self.prefix), escaped(name)].concat()
    }

    /// Acquires a lock. With `is_first`, the call also asks whether `tidy()` is due.
    pub(super) fn acquire(&self, claim: &Claim, queues: bool, is_first: bool) -> Call {
        let statement = if is_first { FIRST_ACQUIRE } else { ACQUIRE };
        let (name, label) = (self.key(&claim.name), escaped(&claim.label).into_owned());
        let (ttl, ticket) = (claim.ttl_ms.to_string(), claim.ticket.to_string());
        if let Some(old) = &claim.adopts {
            let values =
                [name, text(&claim.token), ttl, label, text(&old.token), old.fence.to_string()];
            let call = Call::unprepared("SELECT fencelock.adopt($1, $2, $3, $4, $5, $6)", values);
            return call.durable_if(true);
        }
        if let Some(old) = &claim.supersedes {
            let sql = "SELECT coalesce((SELECT fencelock.adopt($1, $2, $3, $4, k.token, k.fence) \
                FROM (SELECT * FROM fencelock.lock WHERE name = $1 ORDER BY fence DESC LIMIT 1) k \
                WHERE left(encode(sha256(convert_to(k.token, 'UTF8')), 'hex'), 8) = $5 \
                AND k.until > fencelock.clock()), fencelock.acquire($1, $2, $3, $4, 0, NULL, NULL))";
            return Call::unprepared(sql, [name, text(&claim.token), ttl, label, old.to_string()]);
        }
        let mut call = if claim.further_claims.is_some() {
            let names = array(claim.all_claims().map(|claim| self.key(&claim.name)));
            let tokens = array(claim.all_claims().map(|claim| text(&claim.token)));
            let ttls = array(claim.all_claims().map(|claim| claim.ttl_ms));
            let labels = array(claim.all_claims().map(|claim| escaped(&claim.label)));
            Call::new(ACQUIRE_SET, [names, tokens, ttls, labels, ticket])
        } else {
            Call::new(statement, [name, text(&claim.token), ttl, label, ticket])
        };
        if !queues {
            call.values.extend([None, None]);
        }
        Call { queues, ..call }.durable_if(claim.all_claims().any(waits_for_disk))
    }

    /// Polls claims, which must all be for the same lock.
    pub(super) fn poll(&self, claims: &[Arc<Claim>]) -> Call {
        let name = self.key(claims.first().map_or("", |claim| &claim.name));
        let tokens = array(claims.iter().map(|claim| text(&claim.token)));
        let ttls = array(claims.iter().map(|claim| claim.ttl_ms));
        let call = Call { queues: true, ..Call::new(POLL, [name, tokens, ttls]) };
        call.durable_if(claims.iter().any(|claim| waits_for_disk(claim)))
    }

    pub(super) fn release(&self, claim: &Claim, fence: u64) -> Call {
        let values = [self.key(&claim.name), text(&claim.token), fence.to_string()];
        Call::new(RELEASE, values).durable_if(waits_for_disk(claim)).allow_late_arrival()
    }

    /// Releases leases with these fences, which must be in the order of their names.
    pub(super) fn release_set<'a>(
        &self,
        leases: impl Iterator<Item = (&'a Claim, u64)> + Clone,
    ) -> Call {
        let names = array(leases.clone().map(|(claim, _)| self.key(&claim.name)));
        let tokens = array(leases.clone().map(|(claim, _)| text(&claim.token)));
        let is_durable = leases.clone().any(|(claim, _)| waits_for_disk(claim));
        let fences = array(leases.map(|(_, fence)| fence));
        Call::new(RELEASE_SET, [names, tokens, fences]).durable_if(is_durable).allow_late_arrival()
    }

    /// Renews all of these leases by their tokens, or none. They must be in the order of their
    /// names.
    pub(super) fn extend_set(&self, claims: &[Arc<Claim>], ttl_ms: u64) -> Call {
        let names = array(claims.iter().map(|claim| self.key(&claim.name)));
        let tokens = array(claims.iter().map(|claim| text(&claim.token)));
        Call::new(EXTEND_SET, [names, tokens, ttl_ms.to_string()])
    }

    pub(super) fn cancel(&self, claim: &Claim) -> Call {
        let call = Call::new(CANCEL, [self.key(&claim.name), text(&claim.token)]);
        call.durable_if(waits_for_disk(claim)).allow_late_arrival()
    }

    /// Renews leases. With `skip`, leaves out those whose rows are locked.
    pub(super) fn extend(&self, claims: &[Arc<Claim>], fences: &[u64], skip: bool) -> Call {
        let names = array(claims.iter().map(|claim| self.key(&claim.name)));
        let tokens = array(claims.iter().map(|claim| text(&claim.token)));
        let ttls = array(claims.iter().map(|claim| claim.ttl_ms));
        let call = Call::new(EXTEND, [names, tokens, array(fences.iter()), ttls, skip.to_string()]);
        call.durable_if(claims.iter().any(|claim| waits_for_disk(claim))).urgent()
    }

    /// As [`extend`](Self::extend), for a lease whose fence is unknown. The server looks it up, and
    /// then checks both the token and the fence.
    pub(super) fn extend_by_token(&self, claim: &Claim, skip: bool) -> Call {
        let sql = "SELECT fencelock.extend(ARRAY[$1::text], ARRAY[$2::text], \
            ARRAY[coalesce((SELECT fence FROM fencelock.inspect($1) LIMIT 1), 0)], \
            ARRAY[$3::bigint], $4)";
        let (name, ttl) = (self.key(&claim.name), claim.ttl_ms.to_string());
        Call::unprepared(sql, [name, text(&claim.token), ttl, skip.to_string()])
    }

    /// Reclaims leases, which must be in the order of their names.
    pub(super) fn reclaim(&self, leases: &[(&Claim, Granted)]) -> Call {
        if let [(claim, grant)] = *leases {
            let sql = "SELECT fencelock.reclaim($1, $2, $3, $4, $5, $6)";
            return Call::unprepared(sql, self.lease_values(claim, grant)).urgent();
        }
        let rows: Vec<_> =
            leases.iter().map(|(claim, grant)| self.lease_values(claim, *grant)).collect();
        let columns: [_; 6] = std::array::from_fn(|at| array(rows.iter().map(|row| &row[at])));
        Call::new(RECLAIM_SET, columns).urgent()
    }

    /// Releases a lease whose reclaim may arrive later. The server records the release only of a
    /// lease that it knows, so this restores the lease first, in the same transaction.
    pub(super) fn release_before_reclaim(&self, claim: &Claim, grant: Granted) -> Call {
        let sql = "SELECT CASE WHEN fencelock.reclaim($1, $2, $3, $4, $5, $6) IS NOT NULL \
            THEN fencelock.release($1, $2, $3) END";
        Call::unprepared(sql, self.lease_values(claim, grant)).allow_late_arrival()
    }

    fn lease_values(&self, claim: &Claim, grant: Granted) -> [String; 6] {
        let (name, label) = (self.key(&claim.name), escaped(&claim.label).into_owned());
        let (fence, ttl, slot) =
            (grant.fence.to_string(), claim.ttl_ms.to_string(), grant.slot.to_string());
        [name, text(&claim.token), fence, ttl, label, slot]
    }

    pub(super) fn force_release(&self, name: &str) -> Call {
        Call::unprepared("SELECT fencelock.force_release($1)", [self.key(name)])
    }

    /// Force-releases a lock if its holder has this id. The row stays locked from the check to the
    /// release.
    pub(super) fn release_holder(&self, name: &str, holder: &str) -> Call {
        let sql = "SELECT coalesce((SELECT fencelock.force_release(held.name) FROM \
            (SELECT name FROM fencelock.lock WHERE name = $1 \
            AND left(encode(sha256(convert_to(token, 'UTF8')), 'hex'), 8) = $2 \
            LIMIT 1 FOR NO KEY UPDATE) held), false)";
        Call::unprepared(sql, [self.key(name), holder.to_owned()])
    }

    pub(super) fn inspect(&self, name: &str) -> Call {
        Call::unprepared("SELECT *, fencelock.clock() FROM fencelock.inspect($1)", [self.key(name)])
            .allow_late_arrival()
    }

    /// Inspects several locks. Each row of `inspect` gets its lock's number, from 1, as the last
    /// column.
    pub(super) fn inspect_all(&self, names: &[Arc<str>]) -> Call {
        let sql = "SELECT i.*, fencelock.clock(), n.number \
            FROM unnest($1::text[]) WITH ORDINALITY n (name, number), fencelock.inspect(n.name) i";
        Call::unprepared(sql, [array(names.iter().map(|name| self.key(name)))]).allow_late_arrival()
    }

    pub(super) fn waiters(&self, name: &str) -> Call {
        Call::unprepared(WAITERS, [self.key(name), WAITERS_SHOWN.to_string()]).allow_late_arrival()
    }
}

fn text(token: &Token) -> String {
    String::from_utf8_lossy(token.as_bytes()).into_owned()
}

fn array(items: impl Iterator<Item = impl Display>) -> String {
    let quoted = |item: String| format!("\"{}\"", item.replace('\\', "\\\\").replace('"', "\\\""));
    format!("{{{}}}", items.map(|item| quoted(item.to_string())).collect::<Vec<_>>().join(","))
}

/// PostgreSQL's text has no NUL. So U+0000 and U+0001 become U+0001 and a digit. `check` and
/// `done` in `sql/promises.sql` do the same to the names that programs give them.
pub(super) fn escaped(text: &str) -> Cow<'_, str> {
    if !text.contains(['\0', '\u{1}']) {
        return text.into();
    }
    text.replace('\u{1}', "\u{1}1").replace('\0', "\u{1}0").into()
}

/// Reverses [`escaped`] for a name or a label from the server.
pub(super) fn unescaped(text: &str) -> String {
    text.replace("\u{1}0", "\0").replace("\u{1}1", "\u{1}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `replacement.rs` recognises a slow call by the start of its text.
    #[test]
    fn a_statement_from_a_file_names_the_schema_early() {
        let names = Call::names(Default::default()).statement;
        for sql in [ACQUIRE_EACH, RELEASE_EACH, EXTEND_SET.sql, RECLAIM_SET.sql, names.sql] {
            assert!(sql.starts_with("-- ") && sql[..1023.min(sql.len())].contains("fencelock."));
        }
    }

    #[test]
    fn escaping_round_trips_any_text() {
        for text in ["plain", "a\0b", "\u{1}0", "\u{1}\0", "\u{1}1\u{1}", "\u{1}\u{1}00"] {
            assert!(!escaped(text).contains('\0'));
            assert_eq!(unescaped(&escaped(text)), text);
        }
    }
}
