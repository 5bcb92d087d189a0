//! Locks in a `PostgreSQL` as they are seen from outside: one server for all scenarios, a database for each.
#![expect(
    clippy::panic,
    reason = "a scenario that cannot see its locks has nothing better to do than to fail"
)]

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use fencelock_testserver::{Rows, Session, SqlError, TestBouncer, TestPostgres};

use crate::kit::open;

/// The server's time as the tables have it, in µs since 1970.
const NOW: &str = "(extract(epoch FROM clock_timestamp()) * 1000000)::bigint";

static SHARED: Mutex<Option<Arc<Servers>>> = Mutex::new(None);

#[derive(Debug)]
struct Servers {
    /// Drivers go through it where `FENCELOCK_CONFORMANCE_POOLER` names its mode.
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

/// A database of a scenario's own, and a session to look at it.
#[derive(Debug)]
pub struct Tables {
    servers: Arc<Servers>,
    database: String,
    eye: Mutex<Option<Session>>,
}

/// The servers.
impl Tables {
    /// A database in the one server that all scenarios share.
    pub(crate) fn shared() -> Self {
        Self::on(open(&SHARED).get_or_insert_with(|| Arc::new(Servers::single())).clone())
    }

    /// A database in a server of its own that has a replica.
    pub(crate) fn replicated() -> Self {
        Self::on(Arc::new(Servers::replicated()))
    }

    /// Stops the shared server.
    pub(crate) fn stop_shared() {
        open(&SHARED).take();
    }

    fn on(servers: Arc<Servers>) -> Self {
        let database = servers.primary().create_database();
        Self { servers, database, eye: Mutex::default() }
    }

    /// The server that takes writes now.
    pub fn primary(&self) -> &TestPostgres {
        self.servers.primary()
    }

    /// Where the scenario's locks are.
    pub fn url(&self) -> String {
        match &self.servers.pooler {
            Some(pooler) => pooler.url_of(&self.database),
            None => self.url_by(self.servers.all.iter().map(TestPostgres::port)),
        }
    }

    /// The same, by way of these ports.
    pub fn url_by(&self, ports: impl IntoIterator<Item = u16>) -> String {
        let hosts: Vec<_> = ports.into_iter().map(|port| format!("127.0.0.1:{port}")).collect();
        format!("postgres://postgres@{}/{}", hosts.join(","), self.database)
    }

    /// Whether a pooler stands between the drivers and the server.
    pub fn is_pooled(&self) -> bool {
        self.servers.pooler.is_some()
    }

    /// Has the replica take over without what happens `meanwhile`, after which the primary crashes.
    /// `moved` gets the new primary's port. Returns when the old one is its replica.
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

    /// A new session with the database, as an application has one.
    pub fn session(&self) -> Session {
        self.primary().session(&self.database)
    }

    /// As [`session`](Self::session), with a server that may be away.
    ///
    /// # Errors
    ///
    /// What the server or the socket says.
    pub fn try_session(&self) -> Result<Session, SqlError> {
        self.primary().try_session_as("postgres", &self.database)
    }

    /// The rows of a statement.
    pub fn rows(&self, sql: &str) -> Rows {
        let mut eye = open(&self.eye);
        if let Some(Ok(rows)) = eye.as_mut().map(|session| session.query(sql)) {
            return rows;
        }
        // A fault may have ended the session.
        eye.insert(self.session()).rows(sql)
    }

    /// The first value of a statement, if it has one.
    pub fn text(&self, sql: &str) -> Option<String> {
        self.rows(sql).into_iter().flatten().next().flatten()
    }

    fn count(&self, rows: &str) -> u64 {
        let count = self.text(&format!("SELECT count(*) FROM {rows}"));
        count.and_then(|count| count.parse().ok()).unwrap_or_else(|| panic!("no count of {rows}"))
    }
}

/// The locks. Their names must have no special characters.
impl Tables {
    /// The token of whoever holds the lock alone, and for how many ms more.
    pub fn holder(&self, lock: &str) -> Option<(String, i64)> {
        let sql = format!(
            "SELECT token || ' ' || (until - {NOW}) / 1000 FROM fencelock.lock
             WHERE name = '{lock}' AND token IS NOT NULL AND until > {NOW}"
        );
        let found = self.text(&sql)?;
        let (token, ms) = found.rsplit_once(' ')?;
        Some((token.to_owned(), ms.parse().ok()?))
    }

    /// How many stand in the lock's queue.
    pub fn waiters(&self, lock: &str) -> u64 {
        self.count(&format!("fencelock.waiter WHERE name = '{lock}'"))
    }

    /// How many sessions have shown by an advisory lock that their client listens.
    pub fn listeners(&self) -> u64 {
        self.count(
            "pg_locks WHERE locktype = 'advisory'
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database())",
        )
    }

    /// Who holds or waits for a lock whose name is `LIKE` this, and counts that are wrong.
    pub fn left(&self, names: &str) -> Vec<String> {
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

    /// How many locks there ever were.
    pub fn locks(&self) -> u64 {
        self.count("fencelock.lock")
    }

    /// Takes the lock away from whoever has it, for somebody who never releases it.
    pub fn plant(&self, lock: &str, token: &str, ms: i64) {
        self.rows(&format!(
            "INSERT INTO fencelock.lock (name, fence)
                SELECT '{lock}', 1 WHERE NOT EXISTS (SELECT FROM fencelock.lock WHERE name = '{lock}');
             UPDATE fencelock.lock SET token = '{token}', ttl = {ms}, until = {NOW} + {ms} * 1000::bigint
                WHERE name = '{lock}'"
        ));
    }

    /// Makes the lock free without telling anybody; whether somebody held it alone.
    pub fn delete(&self, lock: &str) -> bool {
        let sql = format!(
            "UPDATE fencelock.lock SET token = NULL
             WHERE name = '{lock}' AND token IS NOT NULL AND until > {NOW} RETURNING 1"
        );
        !self.rows(&sql).is_empty()
    }

    /// Has the lease end so soon.
    pub fn expire_in(&self, lock: &str, ms: i64) {
        let until = format!("{NOW} + {ms} * 1000::bigint");
        self.rows(&format!("UPDATE fencelock.lock SET until = {until} WHERE name = '{lock}'"));
    }

    /// Puts so many in the queue of a held lock, all of a client that is long dead.
    pub fn fill_queue(&self, lock: &str, count: u32) {
        self.rows(&format!(
            "INSERT INTO fencelock.waiter (name, ticket, token, ttl, client, label)
                SELECT '{lock}', i, 'fl1-w' || lpad(i::text, 21, '0'), 1, 'c', ''
                FROM generate_series(1, {count}) i;
             UPDATE fencelock.lock SET waiting = {count}, last = {count} WHERE name = '{lock}'"
        ));
    }

    /// How many of those stand in the queue.
    pub fn filled_queue(&self, lock: &str) -> u64 {
        self.count(&format!("fencelock.waiter WHERE name = '{lock}' AND client = 'c'"))
    }
}

impl Drop for Tables {
    fn drop(&mut self) {
        // A database takes 8 MB, and a long run makes thousands.
        if let Ok(mut session) = self.primary().try_session_as("postgres", "postgres") {
            let _ = session.query(&format!("DROP DATABASE {} WITH (FORCE)", self.database));
        }
    }
}
