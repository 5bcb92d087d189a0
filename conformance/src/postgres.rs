//! Direct access to locks in `PostgreSQL`. Scenarios share one server, and each has its own
//! database.
#![expect(
    clippy::panic,
    reason = "a scenario that cannot see its locks has nothing better to do than to fail"
)]

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use fencelock_testserver::{Rows, Session, SqlError, TestBouncer, TestPostgres};

use crate::support::lock_mutex;

/// SQL for the server's time in the unit of the tables: µs since 1970.
const NOW: &str = "(extract(epoch FROM clock_timestamp()) * 1000000)::bigint";

static SHARED: Mutex<Option<Arc<Servers>>> = Mutex::new(None);

#[derive(Debug)]
struct Servers {
    /// The `PgBouncer` that drivers connect through, if `FENCELOCK_CONFORMANCE_POOLER` names a
    /// mode.
    pooler: Option<TestBouncer>,
    /// One server, or one and its replica.
    all: Vec<TestPostgres>,
    primary: AtomicUsize,
}

impl Servers {
    fn single() -> Self {
        let server = TestPostgres::start();
        let mode = std::env::var("FENCELOCK_CONFORMANCE_POOLER").ok();
        let pooler = mode.map(|mode| TestBouncer::start(&server, &mode));
        Self { pooler, all: vec![server], primary: AtomicUsize::new(0) }
    }

    fn replicated() -> Self {
        // By default a replica looks for a primary that was away only every 5 s.
        let primary = TestPostgres::start_with(&["wal_retrieve_retry_interval=100ms"]);
        let replica = primary.replica();
        Self { pooler: None, all: vec![primary, replica], primary: AtomicUsize::new(0) }
    }

    fn primary(&self) -> &TestPostgres {
        &self.all[self.primary.load(Ordering::Relaxed)]
    }
}

/// A scenario's own database, and a session for inspecting it.
#[derive(Debug)]
pub struct PostgresFixture {
    servers: Arc<Servers>,
    database: String,
    cached_session: Mutex<Option<Session>>,
}

/// Setup and connections.
impl PostgresFixture {
    /// Creates a database in the shared server.
    pub(crate) fn shared() -> Self {
        Self::new(lock_mutex(&SHARED).get_or_insert_with(|| Arc::new(Servers::single())).clone())
    }

    /// Starts a private server with a replica, and creates a database in it.
    pub(crate) fn replicated() -> Self {
        Self::new(Arc::new(Servers::replicated()))
    }

    /// Stops the shared server.
    pub(crate) fn stop_shared() {
        lock_mutex(&SHARED).take();
    }

    fn new(servers: Arc<Servers>) -> Self {
        let database = servers.primary().create_database();
        Self { servers, database, cached_session: Mutex::default() }
    }

    /// Returns the current primary.
    pub fn primary(&self) -> &TestPostgres {
        self.servers.primary()
    }

    /// Returns the URL for drivers.
    pub fn url(&self) -> String {
        match &self.servers.pooler {
            Some(pooler) => pooler.url_of(&self.database),
            None => self.url_via(self.servers.all.iter().map(TestPostgres::port)),
        }
    }

    /// Returns a URL that uses these ports, such as those of proxies.
    pub fn url_via(&self, ports: impl IntoIterator<Item = u16>) -> String {
        let hosts: Vec<_> = ports.into_iter().map(|port| format!("127.0.0.1:{port}")).collect();
        format!("postgres://postgres@{}/{}", hosts.join(","), self.database)
    }

    /// Whether a pooler stands between the drivers and the server.
    pub fn is_pooled(&self) -> bool {
        self.servers.pooler.is_some()
    }

    /// Stops replication, runs `meanwhile`, crashes the primary and promotes the replica, so the
    /// writes of `meanwhile` are lost. Calls `moved` with the new port, and restarts the old
    /// primary as a replica.
    pub fn fail_over(&self, meanwhile: impl FnOnce(), moved: impl FnOnce(u16)) {
        let next = 1 - self.servers.primary.load(Ordering::Relaxed);
        let (old, new) = (self.primary(), &self.servers.all[next]);
        new.catch_up_with(old);
        new.cut_off();
        meanwhile();
        old.crash();
        new.promote();
        self.servers.primary.store(next, Ordering::Relaxed);
        moved(new.port());
        old.start_as_replica_of(new);
    }

    /// Opens a new session with the database.
    pub fn session(&self) -> Session {
        self.primary().session(&self.database)
    }

    /// Like [`session`](Self::session), for a server that may be down.
    ///
    /// # Errors
    ///
    /// Returns the server's or the socket's error.
    pub fn try_session(&self) -> Result<Session, SqlError> {
        self.primary().try_session_as("postgres", &self.database)
    }

    /// Runs a statement, and returns its rows.
    pub fn rows(&self, sql: &str) -> Rows {
        let mut cached_session = lock_mutex(&self.cached_session);
        if let Some(Ok(rows)) = cached_session.as_mut().map(|session| session.query(sql)) {
            return rows;
        }
        // A fault may have ended the session.
        cached_session.insert(self.session()).rows(sql)
    }

    /// Runs a statement, and returns its first value, if any.
    pub fn text(&self, sql: &str) -> Option<String> {
        self.rows(sql).into_iter().flatten().next().flatten()
    }

    fn count(&self, rows: &str) -> u64 {
        let count = self.text(&format!("SELECT count(*) FROM {rows}"));
        count.and_then(|count| count.parse().ok()).unwrap_or_else(|| panic!("no count of {rows}"))
    }
}

/// Operations on locks. Names are not escaped, so they must have no special characters.
impl PostgresFixture {
    /// Returns the exclusive holder's owner token and remaining TTL in ms.
    pub fn holder(&self, lock: &str) -> Option<(String, i64)> {
        let sql = format!(
            "SELECT token || ' ' || (until - {NOW}) / 1000 FROM fencelock.lock
             WHERE name = '{lock}' AND token IS NOT NULL AND until > {NOW}"
        );
        let found = self.text(&sql)?;
        let (token, ms) = found.rsplit_once(' ')?;
        Some((token.to_owned(), ms.parse().ok()?))
    }

    /// Returns the number of waiters.
    pub fn waiters(&self, lock: &str) -> u64 {
        self.count(&format!("fencelock.waiter WHERE name = '{lock}'"))
    }

    /// Counts the sessions that listen for grants. Each shows that by holding an advisory lock.
    pub fn listeners(&self) -> u64 {
        self.count(
            "pg_locks WHERE locktype = 'advisory'
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database())",
        )
    }

    /// Describes the holders, waiters and nonzero waiter counts of locks whose name is `LIKE`
    /// `names`.
    pub fn remaining_entries(&self, names: &str) -> Vec<String> {
        let sql = format!(
            "SELECT what || ' of ' || name FROM (
                SELECT name, 'a holder' FROM fencelock.lock WHERE token IS NOT NULL AND until > {NOW}
                UNION ALL SELECT name, 'a sharer' FROM fencelock.sharer WHERE until > {NOW}
                UNION ALL SELECT name, 'a waiter' FROM fencelock.waiter
                UNION ALL SELECT name, 'a count of waiters' FROM fencelock.lock WHERE waiting <> 0
             ) found (name, what) WHERE name LIKE '{names}'"
        );
        self.rows(&sql).into_iter().flatten().flatten().collect()
    }

    /// Counts the rows of the lock table, which keeps a row after the release.
    pub fn locks(&self) -> u64 {
        self.count("fencelock.lock")
    }

    /// Replaces the holder with one that has this token and a TTL of `ms`, and never releases.
    pub fn plant_holder(&self, lock: &str, token: &str, ms: i64) {
        self.rows(&format!(
            "INSERT INTO fencelock.lock (name, fence)
                SELECT '{lock}', 1 WHERE NOT EXISTS (SELECT FROM fencelock.lock WHERE name = '{lock}');
             UPDATE fencelock.lock SET token = '{token}', ttl = {ms}, until = {NOW} + {ms} * 1000::bigint
                WHERE name = '{lock}'"
        ));
    }

    /// Removes the exclusive holder without notifying anyone, and returns whether there was one.
    pub fn delete(&self, lock: &str) -> bool {
        let sql = format!(
            "UPDATE fencelock.lock SET token = NULL
             WHERE name = '{lock}' AND token IS NOT NULL AND until > {NOW} RETURNING 1"
        );
        !self.rows(&sql).is_empty()
    }

    /// Sets the holder's remaining TTL to `ms`.
    pub fn expire_in(&self, lock: &str, ms: i64) {
        let until = format!("{NOW} + {ms} * 1000::bigint");
        self.rows(&format!("UPDATE fencelock.lock SET until = {until} WHERE name = '{lock}'"));
    }

    /// Adds `count` waiters of a dead client to the queue of a held lock.
    pub fn add_dead_waiters(&self, lock: &str, count: u32) {
        self.rows(&format!(
            "INSERT INTO fencelock.waiter (name, ticket, token, ttl, client, label)
                SELECT '{lock}', i, 'fl1-w' || lpad(i::text, 21, '0'), 1, 'c', ''
                FROM generate_series(1, {count}) i;
             UPDATE fencelock.lock SET waiting = {count}, last = {count} WHERE name = '{lock}'"
        ));
    }

    /// Counts the dead waiters left from [`add_dead_waiters`](Self::add_dead_waiters).
    pub fn count_dead_waiters(&self, lock: &str) -> u64 {
        self.count(&format!("fencelock.waiter WHERE name = '{lock}' AND client = 'c'"))
    }
}

impl Drop for PostgresFixture {
    fn drop(&mut self) {
        // A database takes 8 MB, and a long run makes thousands.
        if let Ok(mut session) = self.primary().try_session_as("postgres", "postgres") {
            let _ = session.query(&format!("DROP DATABASE {} WITH (FORCE)", self.database));
        }
    }
}
