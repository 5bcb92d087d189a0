//! Private Redis, Valkey, `ZooKeeper`, `PostgreSQL` and Kubernetes servers for tests and benchmarks.
//!
//! Every [`TestServer`] is a separate process on a free port of 127.0.0.1, with an empty
//! temporary directory and no persistence. It stops when its value is dropped, and on Linux also
//! when the test's process is killed. `FENCELOCK_REDIS_SERVER` names the server's binary. Without
//! it, and for TLS, `redis-server` or else `valkey-server` from `PATH` is used.
//!
//! A test can't continue without its server, so every failure here is a panic that says what went
//! wrong and shows the server's log.
#![expect(
    clippy::panic,
    reason = "a test without its server has nothing better to do than to fail"
)]

mod clock;
mod cluster;
mod commands;
mod kubernetes;
mod ports;
mod postgres;
pub mod preload;
mod process;
mod program;
pub mod report;
mod sentinel;
mod tls;
#[cfg(unix)]
mod twemproxy;
mod zookeeper;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use clock::Clock;
pub use cluster::TestCluster;
pub use kubernetes::{Gateway, Interception, TestKubernetes, TestNamespace};
pub use ports::reserve_port;
pub use postgres::{Rows, Session, SqlError, TestBouncer, TestPostgres};
pub use process::start as start_child;
pub use program::{built_file, compile};
use report::HANG_LIMIT;
pub use sentinel::TestGroup;
pub use tls::{Authority, Issued};
#[cfg(unix)]
pub use twemproxy::TestTwemproxy;
pub use zookeeper::TestEnsemble;

use rustix::process::{Pid, Signal, kill_process};

/// The Unix socket's name in the server's directory.
const SOCKET: &str = "socket";
/// The script that a server has once its first recovery pause is over.
const PAUSE_SCRIPT: &str = include_str!("../../../core/src/protocol/redis/lua/pause.lua");
/// How many ports a server tries, as another process may take a free port before the server binds
/// it.
const PORT_ATTEMPTS: u32 = 5;

/// A running private server; dropping it stops the server and removes its directory.
#[derive(Debug)]
pub struct TestServer {
    port: u16,
    tls_port: Option<u16>,
    dir: PathBuf,
    args: Vec<String>,
    clock: Option<Clock>,
    child: Mutex<Child>,
    is_paused: AtomicBool,
}

impl TestServer {
    /// Starts a server, and waits until it responds.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with further arguments, such as `["--maxmemory", "4mb"]`.
    pub fn start_with(args: &[&str]) -> Self {
        Self::start_as(args.iter().map(ToString::to_string).collect(), false, false)
    }

    /// Starts a Sentinel that watches nothing.
    pub fn start_sentinel() -> Self {
        Self::start_with(&[process::SENTINEL])
    }

    /// Starts a server in cluster mode, which has not joined a cluster yet.
    pub(crate) fn start_shard() -> Self {
        Self::start_with(&["--cluster-enabled", "yes", "--cluster-node-timeout", "500"])
    }

    /// Starts a server whose clock can be set, with [`set_clock`](Self::set_clock).
    pub fn start_with_clock() -> Self {
        Self::start_as(Vec::new(), false, true)
    }

    /// Starts a server whose clock can be set, and that syncs each write to disk before it replies,
    /// so that its data survives a [`restart`](Self::restart).
    pub fn start_durable() -> Self {
        Self::start_durable_with(&[])
    }

    /// As [`start_durable`](Self::start_durable), with further arguments.
    pub fn start_durable_with(args: &[&str]) -> Self {
        let args = ["--appendonly", "yes", "--appendfsync", "always"].iter().chain(args);
        Self::start_as(args.map(|&arg| arg.to_owned()).collect(), false, true)
    }

    /// Starts a server that also accepts TLS, on a second port, with this certificate. If `clients`
    /// is set, clients must present a certificate from `authority`.
    pub fn start_tls(authority: &Authority, certificate: &Issued, clients: bool) -> Self {
        Self::start_tls_with(authority, certificate, clients, "TLSv1.2 TLSv1.3", &[])
    }

    /// Starts a Sentinel that also accepts TLS, and uses only TLS with the servers that it watches.
    pub fn start_tls_sentinel(authority: &Authority, certificate: &Issued) -> Self {
        let also = [process::SENTINEL, "--tls-replication", "yes"];
        Self::start_tls_with(authority, certificate, false, "TLSv1.2 TLSv1.3", &also)
    }

    /// Like [`start_tls`](Self::start_tls), with only these TLS versions, and further arguments.
    pub fn start_tls_with(
        authority: &Authority,
        certificate: &Issued,
        clients: bool,
        versions: &str,
        also: &[&str],
    ) -> Self {
        let args = format!(
            "--tls-cert-file {} --tls-key-file {} --tls-ca-cert-file {} \
             --tls-auth-clients {} --tls-protocols",
            certificate.cert.display(),
            certificate.key.display(),
            authority.ca().display(),
            if clients { "yes" } else { "no" },
        );
        let args = args.split_whitespace().chain([versions]).chain(also.iter().copied());
        let args = args.map(str::to_owned).collect();
        Self::start_as(args, true, false)
    }

    fn start_as(mut fixed: Vec<String>, tls: bool, with_clock: bool) -> Self {
        let dir = create_dir();
        let clock = with_clock.then(|| Clock::new(&dir));
        let socket = dir.join(SOCKET).display().to_string();
        fixed.extend(["--unixsocket".to_owned(), socket]);
        let mut failure = String::new();
        for _ in 0..PORT_ATTEMPTS {
            let (port, tls_port) = (reserve_port(), tls.then(reserve_port));
            let mut args = fixed.clone();
            if let Some(port) = tls_port {
                args.extend(["--tls-port".to_owned(), port.to_string()]);
            }
            match launch(port, &dir, &args, clock.as_ref()) {
                Ok(child) => {
                    let child = Mutex::new(child);
                    let is_paused = AtomicBool::new(false);
                    let server = Self { port, tls_port, dir, args, clock, child, is_paused };
                    server.skip_first_pause();
                    return server;
                }
                Err(reason) => failure = reason,
            }
        }
        let _ = fs::remove_dir_all(&dir);
        panic!("{failure}")
    }

    /// Makes clients take the server for one whose first recovery pause is over. A start does that,
    /// but not a restart. `SCRIPT FLUSH` before the first client undoes it.
    pub fn skip_first_pause(&self) {
        // A Sentinel has no scripts, and a test may have renamed the command.
        let _ = redis::cmd("SCRIPT").arg("LOAD").arg(PAUSE_SCRIPT).exec(&mut self.connection());
    }

    /// The server's address, `redis://127.0.0.1:PORT/0`.
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}/0", self.port)
    }

    /// As [`url`](Self::url), for a client that makes no recovery pause. An empty restart then ends
    /// its leases, and delays no lock.
    pub fn url_without_pause(&self) -> String {
        self.url() + "?recovery_pause=0"
    }

    /// The server's TLS address.
    pub fn tls_url(&self) -> String {
        match self.tls_port {
            Some(port) => format!("rediss://127.0.0.1:{port}/0"),
            None => panic!("the server was started without TLS"),
        }
    }

    /// The address of the server's Unix socket.
    pub fn unix_url(&self) -> String {
        format!("redis+unix://{}?db=0", self.dir.join(SOCKET).display())
    }

    /// The server's port on 127.0.0.1; it stays the same over a [`restart`](Self::restart).
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The server's current process id.
    pub fn pid(&self) -> u32 {
        self.child().id()
    }

    /// A new blocking connection for commands that the test sends itself.
    pub fn connection(&self) -> redis::Connection {
        match self.try_connection() {
            Ok(connection) => connection,
            Err(error) => panic!("no connection to {}: {error}", self.url()),
        }
    }

    /// Whether this is Redis 6.2, which lacks shard channels, `#!lua` and some settings.
    pub fn is_redis_6(&self) -> bool {
        match redis::cmd("INFO").arg("server").query::<String>(&mut self.connection()) {
            Ok(info) => info.contains("redis_version:6."),
            Err(error) => panic!("INFO failed on {}: {error}", self.url()),
        }
    }

    /// Like [`connection`](Self::connection), for a server that may be down.
    ///
    /// # Errors
    ///
    /// Fails if no connection can be opened.
    pub fn try_connection(&self) -> redis::RedisResult<redis::Connection> {
        connect(self.port)
    }

    /// Suspends the server with SIGSTOP. Connections stay open, but get no responses.
    pub fn pause(&self) {
        self.is_paused.store(true, Ordering::Relaxed);
        self.signal(Signal::STOP);
    }

    /// Resumes a paused server with SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
        self.is_paused.store(false, Ordering::Relaxed);
    }

    /// Whether the server is paused, so that a query would block.
    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }

    /// Sets the server's wall clock `ahead_ms` ahead of the real time.
    pub fn set_clock(&self, ahead_ms: i64) {
        match &self.clock {
            Some(clock) => clock.set(ahead_ms),
            None => panic!("the server was started without a clock of its own"),
        }
    }

    /// Freezes the server's wall clock at `now_us`, in µs since 1970.
    pub fn stop_clock_at(&self, now_us: i64) {
        match &self.clock {
            Some(clock) => clock.stop_at(now_us),
            None => panic!("the server was started without a clock of its own"),
        }
    }

    /// Kills the server with SIGKILL, and waits for it to exit. Does nothing if it has exited
    /// already.
    pub fn kill(&self) {
        kill_and_reap(&mut self.child());
    }

    /// Kills the server if it still runs, and restarts it on the same port. Only a server from
    /// [`start_durable`](Self::start_durable) keeps its data.
    pub fn restart(&self) {
        let mut child = self.child();
        kill_and_reap(&mut child);
        self.is_paused.store(false, Ordering::Relaxed);
        // A child of the killed server, such as one that writes a snapshot, may still have the port.
        let give_up = Instant::now() + HANG_LIMIT;
        loop {
            match launch(self.port, &self.dir, &self.args, self.clock.as_ref()) {
                Ok(started) => break *child = started,
                Err(reason) if Instant::now() > give_up => panic!("{reason}"),
                Err(_) => {}
            }
        }
    }

    /// Like [`restart`](Self::restart), but a server from [`start_durable`](Self::start_durable)
    /// also loses its data.
    pub fn restart_empty(&self) {
        self.kill();
        // Redis 7 and later have a folder, earlier ones a file.
        let _ = fs::remove_dir_all(self.dir.join("appendonlydir"));
        let _ = fs::remove_file(self.dir.join("appendonly.aof"));
        self.restart();
    }

    fn child(&self) -> MutexGuard<'_, Child> {
        self.child.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the server's process is alive.
    pub(crate) fn is_running(&self) -> bool {
        matches!(self.child().try_wait(), Ok(None))
    }

    fn signal(&self, signal: Signal) {
        let mut child = self.child();
        // The id of a reaped process may belong to another process by now.
        let runs = matches!(child.try_wait(), Ok(None));
        assert!(runs, "the server on port {} does not run", self.port);
        if let Err(error) = kill_process(Pid::from_child(&child), signal) {
            panic!("the server on port {} can't be signalled: {error}", self.port)
        }
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.kill();
        let _ = fs::remove_dir_all(&self.dir);
    }
}

fn kill_and_reap(child: &mut Child) {
    // Both fail only if the process is gone, which is what we want.
    let _ = child.kill();
    let _ = child.wait();
}

/// Returns a number that is unique in this process.
fn next_number() -> u32 {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    NUMBER.fetch_add(1, Ordering::Relaxed)
}

/// Creates an empty temporary directory, which the caller must remove.
pub fn create_dir() -> PathBuf {
    loop {
        let name = format!("fencelock-testserver-{}-{}", std::process::id(), next_number());
        let dir = std::env::temp_dir().join(name);
        match fs::create_dir(&dir) {
            Ok(()) => return dir,
            // Left over by a killed process that had our id.
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
            Err(error) => panic!("no directory {}: {error}", dir.display()),
        }
    }
}

/// Starts the server's process and waits until this very process answers on the port.
fn launch(port: u16, dir: &Path, args: &[String], clock: Option<&Clock>) -> Result<Child, String> {
    let environment = clock.map_or_default(Clock::environment);
    let mut child = process::spawn(port, dir, args, &environment)?;
    let give_up = Instant::now() + HANG_LIMIT;
    let reason = loop {
        if matches!(server_pid(port), Ok(pid) if pid == child.id()) {
            return Ok(child);
        }
        match child.try_wait() {
            Ok(None) if Instant::now() < give_up => {}
            Ok(None) => break "gave no answer".to_owned(),
            Ok(Some(status)) => break format!("ended with {status}"),
            Err(error) => break format!("can't be watched: {error}"),
        }
        std::thread::sleep(Duration::from_millis(2));
    };
    kill_and_reap(&mut child);
    let log = fs::read_to_string(dir.join(process::LOG)).unwrap_or_default();
    Err(format!("the server on port {port} {reason}; its log:\n{log}"))
}

fn connect(port: u16) -> redis::RedisResult<redis::Connection> {
    let client = redis::Client::open(("127.0.0.1", port))?;
    client.get_connection_with_timeout(HANG_LIMIT)
}

/// Returns the process id of the server on this port, which may belong to another test.
fn server_pid(port: u16) -> redis::RedisResult<u32> {
    let mut connection = connect(port)?;
    let info: redis::InfoDict = redis::cmd("INFO").arg("server").query(&mut connection)?;
    let pid = info.get("process_id").unwrap_or_default();
    redis::cmd("PING").exec(&mut connection)?;
    Ok(pid)
}
