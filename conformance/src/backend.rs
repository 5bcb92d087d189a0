//! What a scenario's locks are kept in, and what can be seen and done there from outside.
#![expect(
    clippy::panic,
    reason = "a scenario that cannot see its locks has nothing better to do than to fail"
)]

use std::fs;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use fencelock_testserver::TestServer;
use rusqlite::{Connection, OptionalExtension, Params, params};

use crate::groups::Group;
use crate::kit::boot_nanos;
use crate::stage::Stage;

/// What locks are kept in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    /// A private Redis.
    Redis,
    /// The embedded store, in a file of its own.
    File,
    /// One `ZooKeeper` for all scenarios, in a path of its own.
    ZooKeeper,
    /// A Redis with replicas and Sentinels for all scenarios, with a prefix of its own.
    Sentinel,
    /// One Redis Cluster for all scenarios, with a prefix of its own.
    Cluster,
    /// One `PostgreSQL` for all scenarios, in a database of its own.
    Postgres,
}

impl Backend {
    /// All, in the order in which they are played.
    pub const ALL: [Self; 6] =
        [Self::Redis, Self::File, Self::ZooKeeper, Self::Sentinel, Self::Cluster, Self::Postgres];

    /// As the trials and `FENCELOCK_CONFORMANCE_ON` name it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Redis => "redis",
            Self::File => "file",
            Self::ZooKeeper => "zookeeper",
            Self::Sentinel => "sentinel",
            Self::Cluster => "cluster",
            Self::Postgres => "postgres",
        }
    }
}

/// A stage's server. A scenario that asks for it where there is none is not marked so.
#[derive(Debug)]
pub struct Server(pub(crate) Option<TestServer>);

impl Deref for Server {
    type Target = TestServer;

    fn deref(&self) -> &TestServer {
        let server = self.0.as_ref();
        server
            .unwrap_or_else(|| panic!("there is no server: mark the scenario `on(Backend::Redis)`"))
    }
}

/// A store of the scenario's own, in a directory that is removed at the end.
#[derive(Debug)]
pub struct Store {
    dir: PathBuf,
    /// Kept open: to open it takes longer than to look.
    eye: Mutex<Option<Connection>>,
}

impl Store {
    pub(crate) fn new() -> Self {
        static LAST: AtomicU64 = AtomicU64::new(0);
        let number = LAST.fetch_add(1, Ordering::Relaxed);
        let dir = std::env::temp_dir().join(format!("fl-stage-{}-{number}", std::process::id()));
        fs::create_dir(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
        Self { dir, eye: Mutex::default() }
    }

    /// The store's file; drivers make it.
    pub fn file(&self) -> PathBuf {
        self.dir.join("locks.db")
    }

    /// Its directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Looks at the file, as anybody may from outside who is not one of the locking processes.
    fn see<T>(&self, sql: &str, look: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> T {
        let mut eye = self.eye.lock().unwrap_or_else(PoisonError::into_inner);
        let open = || {
            let connection = Connection::open(self.file())?;
            connection.busy_timeout(Duration::from_secs(10))?;
            Ok::<_, rusqlite::Error>(connection)
        };
        let opened = match eye.take() {
            Some(connection) => Ok(connection),
            None => open(),
        };
        let seen = opened.and_then(|connection| look(eye.insert(connection)));
        seen.unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Looks at it no more.
    pub fn close(&self) {
        self.eye.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    /// Changes something in it; how many rows.
    pub fn change(&self, sql: &str, values: impl Params) -> usize {
        self.see(sql, |connection| connection.execute(sql, values))
    }

    /// A number in it.
    pub fn number(&self, sql: &str, values: impl Params) -> Option<i64> {
        self.see(sql, |seen| seen.query_row(sql, values, |row| row.get(0)).optional())
    }

    fn holder(&self, lock: &str) -> Option<(String, i64)> {
        let sql = "SELECT CAST(token AS TEXT), until - ?2 FROM lock
                   WHERE name = ?1 AND token IS NOT NULL AND until > ?2";
        let now = i64::try_from(boot_nanos()).unwrap_or(i64::MAX);
        let read = |row: &rusqlite::Row<'_>| Ok((row.get(0)?, row.get(1)?));
        self.see(sql, |seen| seen.query_row(sql, params![lock, now], read).optional())
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// An owner token that nobody has.
pub const NOBODY: &str = "fl1-AAAAAAAAAAAAAAAAAAAAAA";

fn later(ms: i64) -> i64 {
    i64::try_from(boot_nanos()).unwrap_or(i64::MAX).saturating_add(ms * 1_000_000)
}

/// What is seen of the keys of a Redis.
impl Stage {
    /// The key of a lock.
    fn key(&self, lock: &str) -> String {
        self.group.as_ref().map_or_else(|| lock.to_owned(), |group| group.key(lock))
    }

    /// Sends a command about a lock's key to the server that has it.
    fn about<T: redis::FromRedisValue>(
        &self,
        lock: &str,
        command: impl FnOnce(String) -> Vec<String>,
    ) -> T {
        let key = self.key(lock);
        let words = command(key.clone());
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        match &self.group {
            Some(group) => group.ask(&key, &words),
            None => self.redis(&words),
        }
    }

    /// The keys of all locks.
    fn keys(&self) -> Vec<String> {
        self.group.as_ref().map_or_else(|| self.redis(&["KEYS", "*"]), Group::keys)
    }
}

/// The same on every backend.
impl Stage {
    /// The owner token of the lock's holder.
    pub fn value(&self, lock: &str) -> Option<String> {
        if let Some(tables) = &self.tables {
            return tables.holder(lock).map(|(token, _)| token);
        }
        if let Some(nodes) = &self.nodes {
            return nodes.holder(lock);
        }
        match &self.store {
            Some(store) => store.holder(lock).map(|(token, _)| token),
            None => self.about(lock, |key| vec!["GET".to_owned(), key]),
        }
    }

    /// How long the lock stays held, in ms; below 0 if nobody holds it.
    pub fn remaining(&self, lock: &str) -> i64 {
        if let Some(tables) = &self.tables {
            return tables.holder(lock).map_or(-2, |(_, ms)| ms);
        }
        if let Some(nodes) = &self.nodes {
            // As long as its session.
            return nodes.holder(lock).map_or(-2, |_| i64::MAX);
        }
        match &self.store {
            Some(store) => store.holder(lock).map_or(-2, |(_, ns)| ns / 1_000_000),
            None => self.about(lock, |key| vec!["PTTL".to_owned(), key]),
        }
    }

    /// How many stand in the lock's queue. Only for names without braces.
    pub fn queue(&self, lock: &str) -> u64 {
        if let Some(tables) = &self.tables {
            return tables.waiters(lock);
        }
        if let Some(nodes) = &self.nodes {
            return nodes.waiters(lock) as u64;
        }
        let Some(store) = &self.store else {
            return self.about(lock, |key| vec!["ZCARD".to_owned(), format!("{{{key}}}:fl:q")]);
        };
        let count = store.number("SELECT count(*) FROM waiter WHERE name = ?1", [lock]);
        count.and_then(|count| u64::try_from(count).ok()).unwrap_or(0)
    }

    /// Asserts that nothing of a lock is left but its last fence.
    pub fn nothing_left(&self, lock: &str) {
        let mut left = Vec::new();
        if let Some(nodes) = &self.nodes {
            left = nodes.line(lock);
        } else if let Some(tables) = &self.tables {
            left = tables.left(lock);
        } else if self.store.is_some() {
            left.resize(usize::try_from(self.queue(lock)).unwrap_or(0), "a waiter".to_owned());
        } else {
            left = self.keys();
            let own = self.key(lock);
            left.retain(|key| *key != own && key.contains(&own) && !key.ends_with(":fl:f"));
        }
        left.extend(self.value(lock).map(|_| "a holder".to_owned()));
        assert!(left.is_empty(), "left of {lock}: {left:?}");
    }

    /// Has somebody hold the lock who never releases it.
    pub fn plant(&self, lock: &str, token: &str, ms: i64) {
        if let Some(tables) = &self.tables {
            return tables.plant(lock, token, ms);
        }
        if let Some(nodes) = &self.nodes {
            return nodes.plant(lock, token);
        }
        let Some(store) = &self.store else {
            return self.about(lock, |key| {
                ["SET", &key, token, "PX", &ms.to_string()].map(str::to_owned).to_vec()
            });
        };
        store.change(
            "INSERT INTO lock (name, fence, token, ttl, until, process, label)
             VALUES (?1, 1, CAST(?2 AS BLOB), ?3, ?4, 'unknown', '')
             ON CONFLICT DO UPDATE SET token = excluded.token, ttl = excluded.ttl,
                until = excluded.until, process = excluded.process",
            params![lock, token, ms, later(ms)],
        );
    }

    /// Makes the lock free, as nobody should.
    pub fn delete(&self, lock: &str) {
        if let Some(tables) = &self.tables {
            tables.delete(lock);
            return;
        }
        if let Some(nodes) = &self.nodes {
            nodes.delete(lock);
            return;
        }
        match &self.store {
            Some(store) => {
                store.change("UPDATE lock SET token = NULL WHERE name = ?1", [lock]);
            }
            None => self.about(lock, |key| vec!["DEL".to_owned(), key]),
        }
    }

    /// Has the lease end so soon.
    pub fn expire_in(&self, lock: &str, ms: i64) {
        if let Some(tables) = &self.tables {
            return tables.expire_in(lock, ms);
        }
        if self.nodes.is_some() {
            // A node has no time of its own.
            return;
        }
        match &self.store {
            Some(store) => {
                let sql = "UPDATE lock SET until = ?2 WHERE name = ?1";
                store.change(sql, params![lock, later(ms)]);
            }
            None => self.about(lock, |key| vec!["PEXPIRE".to_owned(), key, ms.to_string()]),
        }
    }

    /// Puts so many in the queue who are long dead, under tokens that begin with `w`.
    pub fn fill_queue(&self, lock: &str, count: u32) {
        if let Some(tables) = &self.tables {
            return tables.fill_queue(lock, count);
        }
        let Some(store) = &self.store else {
            return self.about(lock, |key| {
                let mut fill = vec!["ZADD".to_owned(), format!("{{{key}}}:fl:q")];
                for ticket in 1..=count {
                    fill.extend([ticket.to_string(), format!("w{ticket}")]);
                }
                fill
            });
        };
        store.change(
            "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?2)
             INSERT INTO waiter (name, ticket, token, ttl, client, process, label)
             SELECT ?1, i, CAST(printf('fl1-w%021d', i) AS BLOB), 1, 'c', 'p', '' FROM n",
            params![lock, count],
        );
    }

    /// How many of those stand in the queue, and how many others.
    pub fn filled_queue(&self, lock: &str) -> (u64, u64) {
        if let Some(tables) = &self.tables {
            let filled = tables.filled_queue(lock);
            return (filled, tables.waiters(lock) - filled);
        }
        let Some(store) = &self.store else {
            let tokens: Vec<String> = self.about(lock, |key| {
                ["ZRANGE", &format!("{{{key}}}:fl:q"), "0", "-1"].map(str::to_owned).to_vec()
            });
            let filled = tokens.iter().filter(|token| token.starts_with('w')).count() as u64;
            return (filled, tokens.len() as u64 - filled);
        };
        let sql = "SELECT count(*) FROM waiter WHERE name = ?1 AND client = 'c'";
        let filled = store.number(sql, [lock]).unwrap_or(0).unsigned_abs();
        (filled, self.queue(lock) - filled)
    }

    /// Asserts that nobody ever took a lock here.
    pub fn is_untouched(&self) {
        if let Some(tables) = &self.tables {
            assert_eq!(tables.locks(), 0, "somebody took a lock, or waits");
            return;
        }
        if let Some(nodes) = &self.nodes {
            assert!(nodes.locks().is_empty(), "somebody took a lock, or waits");
            return;
        }
        let rows = match &self.store {
            Some(store) => store
                .number("SELECT (SELECT count(*) FROM lock) + (SELECT count(*) FROM waiter)", [])
                .unwrap_or(0),
            None => self.keys().len().try_into().unwrap_or(i64::MAX),
        };
        assert_eq!(rows, 0, "somebody took a lock, or waits");
    }
}
