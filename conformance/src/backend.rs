//! The backends that scenarios run on, and ways to inspect and change their locks without a driver.
#![expect(
    clippy::panic,
    reason = "a scenario that cannot see its locks has nothing better to do than to fail"
)]

use std::fs;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use fencelock_testserver::TestServer;
use fencelock_testserver::report::HANG_LIMIT;
use rusqlite::{Connection, OptionalExtension, Params, params};
use rustix::fs::{FlockOperation, fcntl_lock};

use crate::party::{MINUTES, Party};
use crate::redis_group::RedisGroup;
use crate::stage::{Stage, eventually};
use crate::support::boot_nanos;

/// The kind of storage that holds a scenario's locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    /// A private Redis.
    Redis,
    /// The embedded store, with a file for each scenario.
    File,
    /// A shared `ZooKeeper`, with a path for each scenario.
    ZooKeeper,
    /// A shared Redis with replicas and Sentinels, with a key prefix for each scenario.
    Sentinel,
    /// A shared Redis Cluster, with a key prefix for each scenario.
    Cluster,
    /// A shared `PostgreSQL`, with a database for each scenario.
    Postgres,
    /// The memory of one driver, which has the clients of all roles.
    Memory,
    /// A shared API server of Kubernetes, with a namespace for each scenario.
    Kubernetes,
}

impl Backend {
    /// The backends that several processes can share, in the order in which they run.
    pub const ALL: [Self; 7] = [
        Self::Redis,
        Self::File,
        Self::ZooKeeper,
        Self::Sentinel,
        Self::Cluster,
        Self::Postgres,
        Self::Kubernetes,
    ];

    /// The backend's name in test names and in `FENCELOCK_CONFORMANCE_ON`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Redis => "redis",
            Self::File => "file",
            Self::ZooKeeper => "zookeeper",
            Self::Sentinel => "sentinel",
            Self::Cluster => "cluster",
            Self::Postgres => "postgres",
            Self::Memory => "memory",
            Self::Kubernetes => "kubernetes",
        }
    }
}

/// A scenario's private Redis. Dereferencing it panics on any other backend.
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

/// A scenario's embedded store, in a directory that is removed on drop.
#[derive(Debug)]
pub struct FileStore {
    dir: PathBuf,
    /// Cached, because opening the file takes longer than a query.
    cached: Mutex<Option<Connection>>,
}

impl FileStore {
    pub(crate) fn new() -> Self {
        static LAST: AtomicU64 = AtomicU64::new(0);
        let number = LAST.fetch_add(1, Ordering::Relaxed);
        let dir = std::env::temp_dir().join(format!("fl-stage-{}-{number}", std::process::id()));
        fs::create_dir(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
        Self { dir, cached: Mutex::default() }
    }

    /// The path of the store's file, which the first driver creates.
    pub fn file(&self) -> PathBuf {
        self.dir.join("locks.db")
    }

    /// The directory that contains the file.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Runs `query` on a plain `SQLite` connection to the file. `sql` is for the panic message.
    fn with_connection<T>(
        &self,
        sql: &str,
        query: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> T {
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        let open = || {
            let connection = Connection::open(self.file())?;
            connection.busy_timeout(HANG_LIMIT)?;
            Ok::<_, rusqlite::Error>(connection)
        };
        let opened = match cached.take() {
            Some(connection) => Ok(connection),
            None => open(),
        };
        let result = opened.and_then(|connection| query(cached.insert(connection)));
        result.unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Closes the cached connection. The next query opens a new one.
    pub fn close(&self) {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    /// Executes a statement, and returns the number of rows changed.
    pub fn execute(&self, sql: &str, values: impl Params) -> usize {
        self.with_connection(sql, |connection| connection.execute(sql, values))
    }

    /// Runs a query, and returns the integer in its first row, if it has a row.
    pub fn number(&self, sql: &str, values: impl Params) -> Option<i64> {
        self.with_connection(sql, |connection| {
            connection.query_row(sql, values, |row| row.get(0)).optional()
        })
    }

    /// Runs `work` while no process has a lock on the store that would block others.
    ///
    /// `SQLite` locks bytes of its index exclusively to write, to run a checkpoint, and briefly at
    /// the start of a transaction. A shared lock on the whole index excludes all of these.
    fn between_transactions<T>(&self, work: impl FnOnce() -> T) -> T {
        // Closing the index would drop the record locks of the cached connection.
        self.close();
        let index = fs::File::open(self.dir.join("locks.db-shm"))
            .unwrap_or_else(|error| panic!("the store's index can't be opened: {error}"));
        eventually("no process is in a transaction", || {
            fcntl_lock(&index, FlockOperation::NonBlockingLockShared).ok()
        });
        work()
    }

    fn holder(&self, lock: &str) -> Option<(String, i64)> {
        let sql = "SELECT CAST(token AS TEXT), until - ?2 FROM lock
                   WHERE name = ?1 AND token IS NOT NULL AND until > ?2";
        let now = i64::try_from(boot_nanos()).unwrap_or(i64::MAX);
        let read = |row: &rusqlite::Row<'_>| Ok((row.get(0)?, row.get(1)?));
        self.with_connection(sql, |connection| {
            connection.query_row(sql, params![lock, now], read).optional()
        })
    }
}

impl Drop for FileStore {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// A well-formed owner token that belongs to no client.
pub const UNUSED_TOKEN: &str = "fl1-AAAAAAAAAAAAAAAAAAAAAA";

fn deadline_after(ms: i64) -> i64 {
    i64::try_from(boot_nanos()).unwrap_or(i64::MAX).saturating_add(ms * 1_000_000)
}

/// Access to the keys of a Redis.
impl Stage {
    /// Returns the lock's key, with the scenario's prefix if it has one.
    fn key(&self, lock: &str) -> String {
        self.group.as_ref().map_or_else(|| lock.to_owned(), |group| group.key(lock))
    }

    /// Builds a command from the lock's key, and sends it to the server that owns that key.
    fn query_key<T: redis::FromRedisValue>(
        &self,
        lock: &str,
        command: impl FnOnce(String) -> Vec<String>,
    ) -> T {
        let key = self.key(lock);
        let words = command(key.clone());
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        match &self.group {
            Some(group) => group.query(&key, &words),
            None => self.redis(&words),
        }
    }

    /// Lists all keys of this scenario.
    fn keys(&self) -> Vec<String> {
        self.group.as_ref().map_or_else(|| self.redis(&["KEYS", "*"]), RedisGroup::keys)
    }
}

/// Operations that work on every backend.
impl Stage {
    /// Freezes a party's process until [`Driver::resume`](crate::driver::Driver::resume).
    ///
    /// A process that freezes inside a transaction of the file store blocks all others, and its
    /// engine may begin one at any time. So this keeps transactions out until the process is frozen.
    pub fn freeze(&self, party: &Party) {
        let driver = party.driver();
        let is_frozen = match &self.store {
            Some(store) => store.between_transactions(|| driver.try_stop()),
            None => driver.try_stop(),
        };
        assert!(is_frozen, "driver {} did not stop", driver.name());
    }

    /// The owner token of the lock's holder.
    pub fn holder_token(&self, lock: &str) -> Option<String> {
        if let Some(holders) = self.count_in_memory(lock, "holders") {
            // A client does not reveal the tokens of others.
            return (holders > 0).then(|| "unknown".to_owned());
        }
        if let Some(kubernetes) = &self.kubernetes {
            return kubernetes.namespace.holder(lock);
        }
        if let Some(postgres) = &self.postgres {
            return postgres.holder(lock).map(|(token, _)| token);
        }
        if let Some(zookeeper) = &self.zookeeper {
            return zookeeper.holder(lock);
        }
        match &self.store {
            Some(store) => store.holder(lock).map(|(token, _)| token),
            None => self.query_key(lock, |key| vec!["GET".to_owned(), key]),
        }
    }

    /// Returns the lock's remaining TTL in ms, or a negative number if it is free.
    pub fn remaining_ms(&self, lock: &str) -> i64 {
        if let Some(kubernetes) = &self.kubernetes {
            return kubernetes.duration_ms(lock);
        }
        if let Some(postgres) = &self.postgres {
            return postgres.holder(lock).map_or(-2, |(_, ms)| ms);
        }
        if let Some(zookeeper) = &self.zookeeper {
            // A node has no TTL: it lives as long as its session.
            return zookeeper.holder(lock).map_or(-2, |_| i64::MAX);
        }
        match &self.store {
            Some(store) => store.holder(lock).map_or(-2, |(_, ns)| ns / 1_000_000),
            None => self.query_key(lock, |key| vec!["PTTL".to_owned(), key]),
        }
    }

    /// Returns the number of waiters. The lock's name must not contain braces.
    pub fn queue_len(&self, lock: &str) -> u64 {
        if let Some(waiters) = self.count_in_memory(lock, "waiters") {
            return waiters;
        }
        if let Some(kubernetes) = &self.kubernetes {
            return kubernetes.namespace.waiters(lock).len() as u64;
        }
        if let Some(postgres) = &self.postgres {
            return postgres.waiters(lock);
        }
        if let Some(zookeeper) = &self.zookeeper {
            return zookeeper.waiters(lock) as u64;
        }
        let Some(store) = &self.store else {
            return self.query_key(lock, |key| vec!["ZCARD".to_owned(), format!("{{{key}}}:fl:q")]);
        };
        let count = store.number("SELECT count(*) FROM waiter WHERE name = ?1", [lock]);
        count.and_then(|count| u64::try_from(count).ok()).unwrap_or(0)
    }

    /// Asserts that the backend stores nothing for the lock except its last fencing token.
    #[track_caller]
    pub fn assert_nothing_left(&self, lock: &str) {
        let left = self.leftovers(lock);
        assert!(left.is_empty(), "left behind by {lock}: {left:?}");
    }

    /// Describes what the backend stores for the lock, apart from its last fencing token.
    pub fn leftovers(&self, lock: &str) -> Vec<String> {
        let mut left = Vec::new();
        if let Some(zookeeper) = &self.zookeeper {
            left = zookeeper.queue(lock);
        } else if let Some(postgres) = &self.postgres {
            left = postgres.remaining_entries(lock);
        } else if matches!(self.backend, Backend::File | Backend::Memory | Backend::Kubernetes) {
            left.resize(usize::try_from(self.queue_len(lock)).unwrap_or(0), "a waiter".to_owned());
        } else {
            left = self.keys();
            let own = self.key(lock);
            let has_fence = |key: &str| key.ends_with(":fl:f") || key.ends_with("watermark:fl:w");
            left.retain(|key| *key != own && key.contains(&own) && !has_fence(key));
        }
        left.extend(self.holder_token(lock).map(|_| "a holder".to_owned()));
        left
    }

    /// Writes a holder with this owner token and a TTL of [`MINUTES`], which never releases.
    pub fn plant_holder(&self, lock: &str, token: &str) {
        let ms = MINUTES.cast_signed();
        if let Some(kubernetes) = &self.kubernetes {
            return kubernetes.plant_holder(lock, token, ms);
        }
        if let Some(postgres) = &self.postgres {
            return postgres.plant_holder(lock, token, ms);
        }
        if let Some(zookeeper) = &self.zookeeper {
            return zookeeper.plant_holder(lock, token);
        }
        let Some(store) = &self.store else {
            return self.query_key(lock, |key| {
                ["SET", &key, token, "PX", &ms.to_string()].map(str::to_owned).to_vec()
            });
        };
        store.execute(
            "INSERT INTO lock (name, fence, token, ttl, until, process, label)
             VALUES (?1, 1, CAST(?2 AS BLOB), ?3, ?4, 'unknown', '')
             ON CONFLICT DO UPDATE SET token = excluded.token, ttl = excluded.ttl,
                until = excluded.until, process = excluded.process",
            params![lock, token, ms, deadline_after(ms)],
        );
    }

    /// Removes the holder directly, without notifying it or any waiter.
    pub fn delete(&self, lock: &str) {
        if let Some(kubernetes) = &self.kubernetes {
            kubernetes.namespace.remove_holder(lock);
            return;
        }
        if let Some(postgres) = &self.postgres {
            postgres.delete(lock);
            return;
        }
        if let Some(zookeeper) = &self.zookeeper {
            zookeeper.delete(lock);
            return;
        }
        match &self.store {
            Some(store) => {
                store.execute("UPDATE lock SET token = NULL WHERE name = ?1", [lock]);
            }
            None => self.query_key(lock, |key| vec!["DEL".to_owned(), key]),
        }
    }

    /// Sets the holder's remaining TTL to `ms`. Does nothing on `ZooKeeper` and Kubernetes.
    pub fn expire_in(&self, lock: &str, ms: i64) {
        if let Some(postgres) = &self.postgres {
            return postgres.expire_in(lock, ms);
        }
        if self.zookeeper.is_some() || self.kubernetes.is_some() {
            // These servers keep no time at which a lock ends.
            return;
        }
        match &self.store {
            Some(store) => {
                let sql = "UPDATE lock SET until = ?2 WHERE name = ?1";
                store.execute(sql, params![lock, deadline_after(ms)]);
            }
            None => self.query_key(lock, |key| vec!["PEXPIRE".to_owned(), key, ms.to_string()]),
        }
    }

    /// Adds `count` dead waiters to the queue.
    pub fn add_dead_waiters(&self, lock: &str, count: u32) {
        if let Some(postgres) = &self.postgres {
            return postgres.add_dead_waiters(lock, count);
        }
        let Some(store) = &self.store else {
            return self.query_key(lock, |key| {
                let mut fill = vec!["ZADD".to_owned(), format!("{{{key}}}:fl:q")];
                for ticket in 1..=count {
                    fill.extend([ticket.to_string(), format!("w{ticket}")]);
                }
                fill
            });
        };
        store.execute(
            "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?2)
             INSERT INTO waiter (name, ticket, token, ttl, client, process, label)
             SELECT ?1, i, CAST(printf('fl1-w%021d', i) AS BLOB), 1, 'c', 'p', '' FROM n",
            params![lock, count],
        );
        store.execute(
            "INSERT INTO client (name, client, process, heard, waiters) VALUES (?1, 'c', 'p', 0, ?2)",
            params![lock, count],
        );
    }

    /// Counts the dead waiters left from [`add_dead_waiters`](Self::add_dead_waiters), and the
    /// other waiters.
    pub fn count_dead_waiters(&self, lock: &str) -> (u64, u64) {
        if let Some(postgres) = &self.postgres {
            let filled = postgres.count_dead_waiters(lock);
            return (filled, postgres.waiters(lock) - filled);
        }
        let Some(store) = &self.store else {
            let tokens: Vec<String> = self.query_key(lock, |key| {
                ["ZRANGE", &format!("{{{key}}}:fl:q"), "0", "-1"].map(str::to_owned).to_vec()
            });
            let filled = tokens.iter().filter(|token| token.starts_with('w')).count() as u64;
            return (filled, tokens.len() as u64 - filled);
        };
        let sql = "SELECT count(*) FROM waiter WHERE name = ?1 AND client = 'c'";
        let filled = store.number(sql, [lock]).unwrap_or(0).unsigned_abs();
        (filled, self.queue_len(lock) - filled)
    }

    /// Asserts that no lock was ever acquired or waited for.
    pub fn assert_untouched(&self) {
        if let Some(kubernetes) = &self.kubernetes {
            assert!(kubernetes.namespace.leases().is_empty(), "a lock was acquired or waited for");
            return;
        }
        if let Some(postgres) = &self.postgres {
            assert_eq!(postgres.locks(), 0, "a lock was acquired or waited for");
            return;
        }
        if let Some(zookeeper) = &self.zookeeper {
            assert!(zookeeper.locks().is_empty(), "a lock was acquired or waited for");
            return;
        }
        let rows = match &self.store {
            Some(store) => store
                .number("SELECT (SELECT count(*) FROM lock) + (SELECT count(*) FROM waiter)", [])
                .unwrap_or(0),
            // Connecting is enough to write the memo of the recovery pause.
            None => self.keys().iter().map(|key| i64::from(!key.ends_with("}pause:fl:w"))).sum(),
        };
        assert_eq!(rows, 0, "a lock was acquired or waited for");
    }
}
