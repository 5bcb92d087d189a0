//! Redis behind Sentinels, and Redis Cluster. All scenarios share the servers, and each has its own
//! key prefix.
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use fencelock_testserver::{TestCluster, TestGroup, TestServer};

use crate::stage::eventually;
use crate::support::lock_mutex;

static SENTINEL: Mutex<Option<Arc<TestGroup>>> = Mutex::new(None);
static CLUSTER: Mutex<Option<Arc<TestCluster>>> = Mutex::new(None);

/// The servers that scenarios share.
#[derive(Clone, Debug)]
enum Servers {
    /// A primary and its replicas, managed by Sentinels.
    Replicated(Arc<TestGroup>),
    /// A cluster, in which each primary owns some of the slots.
    Sharded(Arc<TestCluster>),
}

/// How a primary is made to fail, so that a replica takes over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrimaryFailure {
    /// The primary is killed, and restarted after the failover.
    Killed,
    /// The primary is suspended, and resumed after the failover.
    Stopped,
}

/// One scenario's view of the shared servers.
#[derive(Debug)]
pub struct RedisGroup {
    servers: Servers,
    prefix: String,
}

impl RedisGroup {
    /// A primary with two replicas, and three Sentinels.
    pub(crate) fn replicated() -> Self {
        let start = || Arc::new(TestGroup::start(2));
        Self::new(Servers::Replicated(lock_mutex(&SENTINEL).get_or_insert_with(start).clone()))
    }

    /// Three primaries with a replica each.
    pub(crate) fn sharded() -> Self {
        let start = || Arc::new(TestCluster::start(3, 1));
        Self::new(Servers::Sharded(lock_mutex(&CLUSTER).get_or_insert_with(start).clone()))
    }

    fn new(servers: Servers) -> Self {
        static LAST: AtomicU64 = AtomicU64::new(0);
        Self { servers, prefix: format!("s{}:", LAST.fetch_add(1, Ordering::Relaxed)) }
    }

    /// Stops the shared servers.
    pub(crate) fn stop_shared() {
        lock_mutex(&SENTINEL).take();
        lock_mutex(&CLUSTER).take();
    }

    /// Returns the URL for drivers, which includes the scenario's prefix.
    pub(crate) fn url(&self) -> String {
        let url = match &self.servers {
            Servers::Replicated(group) => group.url(),
            Servers::Sharded(cluster) => cluster.url(),
        };
        format!("{url}?prefix={}", self.prefix)
    }

    fn all(&self) -> &[TestServer] {
        match &self.servers {
            Servers::Replicated(group) => group.servers(),
            Servers::Sharded(cluster) => cluster.servers(),
        }
    }

    /// Returns the first server's port.
    pub fn port(&self) -> u16 {
        self.all()[0].port()
    }

    /// Returns a URL with which drivers reach the first server through `port`, such as a proxy's.
    pub fn url_via(&self, port: u16) -> String {
        format!("{}&announced=127.0.0.1:{}=127.0.0.1:{port}", self.url(), self.port())
    }

    /// Describes the topology, for a report.
    pub const fn topology(&self) -> &'static str {
        match self.servers {
            Servers::Replicated(_) => ", 2 replicas, 3 Sentinels",
            Servers::Sharded(_) => ", a cluster of 3 primaries and 3 replicas",
        }
    }

    /// Returns the lock's key, with the scenario's prefix.
    pub fn key(&self, lock: &str) -> String {
        format!("{}{lock}", self.prefix)
    }

    /// Returns the primary that currently owns a key.
    fn owner(&self, key: &str) -> &TestServer {
        match &self.servers {
            Servers::Replicated(group) => group.primary(),
            Servers::Sharded(cluster) => cluster.owner_of(cluster.slot_of(key)),
        }
    }

    /// Returns the URL of the primary that currently owns a key.
    pub fn url_of_owner(&self, key: &str) -> String {
        self.owner(key).url()
    }

    /// Sends a command to the key's primary, and retries until it succeeds.
    pub fn query<T: redis::FromRedisValue>(&self, key: &str, words: &[&str]) -> T {
        query_with_retry(words, || self.owner(key))
    }

    /// The keys of all the scenario's locks.
    pub fn keys(&self) -> Vec<String> {
        let pattern = format!("*{}*", self.prefix);
        let servers = match &self.servers {
            Servers::Replicated(group) => vec![group.primary()],
            Servers::Sharded(cluster) => cluster.primaries(),
        };
        let keys = |server| query_with_retry::<Vec<_>>(&["KEYS", &pattern], || server);
        servers.into_iter().flat_map(keys).collect()
    }

    /// Runs a graceful failover of the lock's primary, and waits until the old primary is a
    /// replica.
    pub fn fail_over(&self, lock: &str) -> bool {
        let before = self.owner(&self.key(lock)).port();
        match &self.servers {
            Servers::Replicated(group) => group.fail_over(),
            Servers::Sharded(cluster) => cluster.fail_over(cluster.slot_of(&self.key(lock))),
        }
        self.await_failover(lock, before)
    }

    /// Forces a failover by killing or suspending the lock's primary, and waits until the old
    /// primary is a replica.
    pub fn replace_primary(&self, lock: &str, how: PrimaryFailure) -> bool {
        let primary = self.owner(&self.key(lock));
        match how {
            PrimaryFailure::Killed => primary.kill(),
            PrimaryFailure::Stopped => primary.pause(),
        }
        let replaced = || self.owner(&self.key(lock)).port() != primary.port();
        eventually("another server has taken over", || replaced().then_some(()));
        match how {
            PrimaryFailure::Killed => primary.restart(),
            PrimaryFailure::Stopped => primary.resume(),
        }
        self.await_failover(lock, primary.port())
    }

    fn await_failover(&self, lock: &str, before: u16) -> bool {
        let has_changed = || self.owner(&self.key(lock)).port() != before;
        eventually("another server has taken over", || has_changed().then_some(()));
        match &self.servers {
            Servers::Replicated(group) => group.await_replicas(),
            Servers::Sharded(cluster) => cluster.await_all_replicas(),
        }
        true
    }

    /// Migrates the lock's slot to another primary, and calls `wait` before the keys move. Returns
    /// `false` if this is not a cluster.
    pub fn move_slot(&self, lock: &str, wait: impl FnOnce()) -> bool {
        let Servers::Sharded(cluster) = &self.servers else { return false };
        let slot = cluster.slot_of(&self.key(lock));
        let target = cluster.another_than(slot);
        cluster.begin_move(slot, target);
        wait();
        cluster.move_keys(slot, target);
        cluster.end_move(slot, target);
        true
    }
}

fn query_with_retry<'a, T: redis::FromRedisValue>(
    words: &[&str],
    server: impl Fn() -> &'a TestServer,
) -> T {
    let attempt = || {
        let reply = server()
            .try_connection()
            .and_then(|mut connection| redis::Cmd::new().arg(words).query(&mut connection));
        reply.ok()
    };
    eventually(&format!("{words:?}"), attempt)
}
