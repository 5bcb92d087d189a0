//! The environment of one scenario: its backend, its drivers, and the history of their claims.
#![expect(
    clippy::panic,
    reason = "a scenario that cannot see its server has nothing better to do than to fail"
)]

use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use fencelock_testserver::report::HANG_LIMIT;
use fencelock_testserver::{Authority, TestServer};

use crate::backend::{Backend, FileStore, Server};
use crate::driver::{Driver, Language};
use crate::driver_pool;
use crate::history::History;
use crate::kubernetes::KubernetesFixture;
use crate::line::{DriverError, Fields, decode};
use crate::party::Party;
use crate::postgres::PostgresFixture;
use crate::redis_group::RedisGroup;
use crate::support::lock_mutex;
use crate::zookeeper::{SHORT_TICK_MS, ZooKeeperFixture};

/// The prefix of every owner token. It must never appear in a driver's output.
const TOKEN_PREFIX: &str = "fl1-";

/// One scenario's backend, drivers and history.
#[derive(Debug)]
pub struct Stage {
    /// The backend that holds the locks.
    pub backend: Backend,
    /// The private server, on [`Backend::Redis`].
    pub server: Server,
    /// The file, on [`Backend::File`].
    pub(crate) store: Option<FileStore>,
    /// The path, on [`Backend::ZooKeeper`].
    pub(crate) zookeeper: Option<ZooKeeperFixture>,
    /// The servers, on [`Backend::Sentinel`] and [`Backend::Cluster`].
    pub(crate) group: Option<RedisGroup>,
    /// The database, on [`Backend::Postgres`].
    pub(crate) postgres: Option<PostgresFixture>,
    /// The namespace, on [`Backend::Kubernetes`].
    pub(crate) kubernetes: Option<KubernetesFixture>,
    /// The URL for drivers. On Redis, `FENCELOCK_CONFORMANCE_VIA` selects `tls`, `unix` or `resp2`.
    pub url: String,
    _authority: Option<Authority>,
    /// The claims that the drivers have made.
    pub history: History,
    cast: Vec<&'static Language>,
    drivers: Mutex<Vec<Arc<Driver>>>,
    /// Whether drivers may come from the pool of idle drivers.
    pub(crate) uses_driver_pool: bool,
    secrets: Mutex<Vec<String>>,
    observer: Mutex<Option<Observer>>,
    /// On [`Backend::Memory`], a client in the only driver. It keeps the store open, and inspects it.
    memory: Option<Party>,
    /// How many clients have connected in that driver.
    memory_clients: AtomicU32,
}

struct Observer(redis::Connection);

impl std::fmt::Debug for Observer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Observer")
    }
}

/// Calls `poll` until it returns a value. On timeout, panics with a message that names `what`.
#[track_caller]
pub fn eventually<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = poll() {
            return found;
        }
        let waited = begun.elapsed();
        assert!(waited < HANG_LIMIT, "timed out waiting until: {what}");
        // Back off, as polling takes CPU time from the scenarios that run in parallel.
        thread::sleep((waited / 16).clamp(Duration::from_millis(2), Duration::from_millis(100)));
    }
}

impl Stage {
    /// Sets up the backend for a scenario with these languages.
    pub fn open(cast: Vec<&'static Language>, backend: Backend) -> Self {
        match backend {
            Backend::Redis => Self::with_server(cast),
            Backend::File => {
                let store = FileStore::new();
                let url = format!("file:{}", store.file().display());
                Self::from_parts(cast, backend, Server(None), Some(store), url, None)
            }
            Backend::ZooKeeper => {
                let zookeeper = ZooKeeperFixture::shared();
                let url = zookeeper.url();
                let stage = Self::from_parts(cast, backend, Server(None), None, url, None);
                Self { zookeeper: Some(zookeeper), ..stage }
            }
            Backend::Sentinel => Self::with_group(cast, backend, RedisGroup::replicated()),
            Backend::Cluster => Self::with_group(cast, backend, RedisGroup::sharded()),
            Backend::Postgres => Self::with_postgres(cast, PostgresFixture::shared()),
            Backend::Kubernetes => {
                let kubernetes = KubernetesFixture::shared();
                let url = kubernetes.namespace.url();
                let stage = Self::from_parts(cast, backend, Server(None), None, url, None);
                Self { kubernetes: Some(kubernetes), ..stage }
            }
            Backend::Memory => {
                let url = "memory:scenario".to_owned();
                let stage = Self::from_parts(cast, backend, Server(None), None, url, None);
                Self { memory: Some(stage.party(0)), ..stage }
            }
        }
    }

    fn with_postgres(cast: Vec<&'static Language>, postgres: PostgresFixture) -> Self {
        let stage =
            Self::from_parts(cast, Backend::Postgres, Server(None), None, postgres.url(), None);
        Self { postgres: Some(postgres), ..stage }
    }

    /// Sets up a private `PostgreSQL` with a replica.
    pub fn open_replicated_postgres(cast: Vec<&'static Language>) -> Self {
        Self::with_postgres(cast, PostgresFixture::replicated())
    }

    fn with_group(cast: Vec<&'static Language>, backend: Backend, group: RedisGroup) -> Self {
        let stage = Self::from_parts(cast, backend, Server(None), None, group.url(), None);
        Self { group: Some(group), ..stage }
    }

    /// Sets up a private Redis that persists its writes, and whose clock can be set.
    pub fn open_durable(cast: Vec<&'static Language>, args: &[&str]) -> Self {
        let server = TestServer::start_durable_with(args);
        let url = server.url();
        Self::from_parts(cast, Backend::Redis, Server(Some(server)), None, url, None)
    }

    /// Sets up a private `ZooKeeper` ensemble of three servers.
    pub fn open_ensemble(cast: Vec<&'static Language>) -> Self {
        let zookeeper = ZooKeeperFixture::in_private_ensemble(3, SHORT_TICK_MS);
        let stage =
            Self::from_parts(cast, Backend::ZooKeeper, Server(None), None, zookeeper.url(), None);
        Self { zookeeper: Some(zookeeper), ..stage }
    }

    fn with_server(cast: Vec<&'static Language>) -> Self {
        let via = std::env::var("FENCELOCK_CONFORMANCE_VIA").unwrap_or_default();
        let authority = (via == "tls").then(Authority::new);
        let server = authority.as_ref().map_or_else(TestServer::start, |authority| {
            TestServer::start_tls(authority, &authority.issue(&["127.0.0.1", "localhost"]), false)
        });
        let url = match (via.as_str(), &authority) {
            (_, Some(authority)) => {
                format!("{}?tls_ca={}", server.tls_url(), authority.ca().display())
            }
            ("unix", _) => server.unix_url(),
            ("resp2", _) => format!("{}?protocol=2", server.url()),
            ("", _) => server.url(),
            _ => panic!("FENCELOCK_CONFORMANCE_VIA is {via:?}, not tls, unix or resp2"),
        };
        Self::from_parts(cast, Backend::Redis, Server(Some(server)), None, url, authority)
    }

    fn from_parts(
        cast: Vec<&'static Language>,
        backend: Backend,
        server: Server,
        store: Option<FileStore>,
        url: String,
        authority: Option<Authority>,
    ) -> Self {
        Self {
            backend,
            server,
            store,
            zookeeper: None,
            group: None,
            postgres: None,
            kubernetes: None,
            url,
            _authority: authority,
            history: History::default(),
            cast,
            drivers: Mutex::default(),
            uses_driver_pool: false,
            secrets: Mutex::new(vec![TOKEN_PREFIX.to_owned()]),
            observer: Mutex::default(),
            memory: None,
            memory_clients: AtomicU32::new(0),
        }
    }

    /// Returns the embedded store, and panics on any other backend.
    pub fn store(&self) -> &FileStore {
        let store = self.store.as_ref();
        store.unwrap_or_else(|| panic!("there is no file: mark the scenario `on(Backend::File)`"))
    }

    /// Returns the embedded store, if that is the backend.
    pub const fn file_store(&self) -> Option<&FileStore> {
        self.store.as_ref()
    }

    /// Returns the Sentinel group or the cluster, if that is the backend.
    pub const fn group(&self) -> Option<&RedisGroup> {
        self.group.as_ref()
    }

    /// Returns the `ZooKeeper` path, if that is the backend.
    pub const fn zookeeper(&self) -> Option<&ZooKeeperFixture> {
        self.zookeeper.as_ref()
    }

    /// Returns the `PostgreSQL` database, if that is the backend.
    pub const fn postgres(&self) -> Option<&PostgresFixture> {
        self.postgres.as_ref()
    }

    /// Returns the Kubernetes namespace, if that is the backend.
    pub const fn kubernetes(&self) -> Option<&KubernetesFixture> {
        self.kubernetes.as_ref()
    }

    /// Whether the driver in a role has this capability.
    pub fn has_capability(&self, role: usize, what: &str) -> bool {
        self.cast[role].capabilities.contains(&what)
    }

    /// Whether the client in a role can use files, as one in WebAssembly can't.
    pub fn has_files(&self, role: usize) -> bool {
        self.cast[role].supports(Backend::File)
    }

    /// The number of drivers in the cast.
    pub fn roles(&self) -> usize {
        self.cast.len()
    }

    /// The name of a role's language.
    pub fn language(&self, role: usize) -> &'static str {
        self.cast[role].name
    }

    /// Starts a process for a role. On [`Backend::Memory`], all roles share the first process.
    pub fn driver(&self, role: usize) -> Arc<Driver> {
        let shared = self.memory.as_ref().and_then(|_| lock_mutex(&self.drivers).first().cloned());
        shared.unwrap_or_else(|| self.start(self.cast[role]))
    }

    /// Returns a number from an inspection of the lock, if the backend is [`Backend::Memory`].
    pub(crate) fn count_in_memory(&self, lock: &str, field: &str) -> Option<u64> {
        let count = self.memory.as_ref()?.inspect(lock).number(field);
        Some(count.unwrap_or_else(|error| panic!("inspect {lock}: {error}")))
    }

    /// Starts a process of a language in the cast, or of the scenario's foreign driver.
    pub fn start(&self, language: &Language) -> Arc<Driver> {
        assert!(
            self.cast.iter().any(|declared| declared.name == language.name),
            "{} is not in the cast: declare it with `Scenario::with_foreign`",
            language.name
        );
        self.register_driver(language, |name| {
            let pooled = self.uses_driver_pool.then(|| driver_pool::take(language, name));
            pooled.flatten().unwrap_or_else(|| Driver::start(language, name))
        })
    }

    /// Starts a process for a role under a tool that takes a command, such as `env`.
    pub fn driver_under(&self, tool: Command, role: usize) -> Arc<Driver> {
        let language = self.cast[role];
        self.register_driver(language, |name| Driver::start_under(tool, language, name))
    }

    fn register_driver(
        &self,
        language: &Language,
        start: impl FnOnce(&str) -> Driver,
    ) -> Arc<Driver> {
        let name = format!("{}#{}", language.name, lock_mutex(&self.drivers).len());
        let driver = Arc::new(start(&name));
        lock_mutex(&self.drivers).push(driver.clone());
        driver
    }

    /// Starts a process for a role, and connects it.
    pub fn party(&self, role: usize) -> Party {
        self.party_at(role, &self.url)
    }

    /// Returns the URL for drivers.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the `connect` options for a client with this key prefix.
    pub fn with_prefix(&self, prefix: &str) -> Fields {
        match &self.group {
            // The URL already ends in a prefix, and a client accepts only one.
            Some(_) => Fields::default().with("url", format!("{}{prefix}", self.url)),
            None => Fields::default().with("url", &self.url).with("prefix", prefix),
        }
    }

    /// Returns the maximum length of a lock's name, in bytes.
    pub fn max_name_len(&self) -> usize {
        512 - self.group.as_ref().map_or(0, |group| group.key("").len())
    }

    /// Like [`party`](Self::party), with another URL.
    pub fn party_at(&self, role: usize, url: &str) -> Party {
        self.connect_driver(self.driver(role), url)
    }

    /// Connects the first role with the product's default response timeout, for a scenario in which
    /// that timeout has to pass.
    pub fn party_with_response_timeout(&self, url: &str) -> Party {
        let options = Fields::default().with("url", url).with("response_timeout", 5_000);
        self.connect(self.driver(0), &options).unwrap_or_else(|error| panic!("connect: {error:?}"))
    }

    /// Connects a client in a running driver, and panics if that fails.
    pub fn connect_driver(&self, driver: Arc<Driver>, url: &str) -> Party {
        let options = Fields::default().with("url", url);
        match self.connect(driver, &options) {
            Ok(party) => party,
            Err(error) => panic!("connect: {error:?}"),
        }
    }

    /// Connects a client in a running driver, with explicit options.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn connect(&self, driver: Arc<Driver>, options: &Fields) -> Result<Party, DriverError> {
        if self.backend != Backend::Memory {
            return Party::connect(driver, &self.history, options);
        }
        let client = format!("c{}", self.memory_clients.fetch_add(1, Ordering::Relaxed));
        Party::connect_as(client, driver, &self.history, options)
    }

    /// Makes the scenario fail if this text appears in a driver's output.
    pub fn add_secret(&self, text: &str) {
        lock_mutex(&self.secrets).push(text.to_owned());
    }

    /// Sends a command directly to the private Redis.
    pub fn redis<T: redis::FromRedisValue>(&self, words: &[&str]) -> T {
        self.try_redis(words).unwrap_or_else(|error| panic!("{words:?}: {error}"))
    }

    /// Like [`redis`](Self::redis), but retries while the server is slow or down.
    pub fn redis_with_retry<T: redis::FromRedisValue>(&self, words: &[&str]) -> T {
        let give_up = Instant::now() + HANG_LIMIT;
        loop {
            match self.try_redis(words) {
                Ok(reply) => return reply,
                Err(error) if Instant::now() > give_up => panic!("{words:?}: {error}"),
                Err(_) => thread::sleep(Duration::from_millis(50)),
            }
        }
    }

    fn try_redis<T: redis::FromRedisValue>(&self, words: &[&str]) -> redis::RedisResult<T> {
        let mut command = redis::Cmd::new();
        command.arg(words);
        let mut observer = lock_mutex(&self.observer);
        let cached = observer.as_mut().map(|observer| command.query(&mut observer.0));
        if let Some(Ok(reply)) = cached {
            return Ok(reply);
        }
        // The scenario may have restarted the server.
        let connection = self.server.try_connection()?;
        command.query(&mut observer.insert(Observer(connection)).0)
    }

    /// Waits until the lock has exactly `length` waiters.
    #[track_caller]
    pub fn await_queue(&self, lock: &str, length: u64) {
        eventually(&format!("{length} in the queue of {lock}"), || {
            (self.queue_len(lock) == length).then_some(())
        });
    }

    /// Waits until the backend stores nothing for the lock except its last fencing token.
    #[track_caller]
    pub fn await_free(&self, lock: &str) {
        eventually(&format!("{lock} is free"), || self.leftovers(lock).is_empty().then_some(()));
    }

    /// Returns how often the server has executed a command.
    pub fn command_count(&self, command: &str) -> u64 {
        let stats: String = self.redis(&["INFO", "commandstats"]);
        let line = format!("cmdstat_{command}:calls=");
        let found = stats.lines().find_map(|text| text.strip_prefix(&line));
        let digits = found.and_then(|rest| rest.split(',').next());
        digits.map_or(0, |digits| digits.parse().unwrap_or_default())
    }

    /// Returns how many scripts the server has run, whether by their hash or by their source.
    pub fn script_calls(&self) -> u64 {
        self.command_count("evalsha") + self.command_count("eval")
    }

    /// Describes a driver that exited although the scenario neither killed it nor told it to exit.
    pub(crate) fn find_crash(&self) -> Option<String> {
        let drivers = lock_mutex(&self.drivers);
        let crashed = drivers.iter().find(|driver| driver.has_crashed())?;
        Some(format!("driver {} crashed", crashed.name()))
    }

    /// Describes a line of a driver's output that contains a password or an owner token.
    pub(crate) fn find_leaked_secret(&self) -> Option<String> {
        for driver in lock_mutex(&self.drivers).iter() {
            // The response to `detach` has a token, as the program must get the text.
            let transcript =
                driver.transcript().replace(&format!(" text={TOKEN_PREFIX}"), " text=");
            let lines = transcript
                .lines()
                // Also search the decoded line, as percent-encoding could hide a secret.
                .flat_map(|line| [line.to_owned(), decode(line).unwrap_or_default()]);
            for line in lines {
                if lock_mutex(&self.secrets).iter().any(|secret| line.contains(secret)) {
                    return Some(format!("{} shows a secret: {line}", driver.name()));
                }
            }
        }
        None
    }

    /// Ends the scenario, and offers its drivers to the pool.
    pub(crate) fn return_drivers_to_pool(self) {
        let drivers = std::mem::take(&mut *lock_mutex(&self.drivers));
        drivers.into_iter().filter_map(Arc::into_inner).for_each(driver_pool::keep);
    }

    /// Returns the last lines of each driver's output, for a failure report.
    pub fn transcripts(&self) -> String {
        let tail = |driver: &Arc<Driver>| {
            let transcript = driver.transcript();
            let readable = |line: &str| decode(line).unwrap_or_else(|_| line.to_owned());
            let lines: Vec<String> = transcript.lines().map(readable).collect();
            let last = lines[lines.len().saturating_sub(40)..].join("\n  ");
            format!("{}:\n  {last}\n", driver.name())
        };
        lock_mutex(&self.drivers).iter().map(tail).collect()
    }
}
