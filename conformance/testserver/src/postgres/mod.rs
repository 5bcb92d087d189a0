//! Private `PostgreSQL` servers, their replicas, and a pooler in front of them.

mod bouncer;
mod process_tree;
mod programs;
mod replica;
mod server_dir;
mod session;

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Child;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::Signal;

pub use bouncer::TestBouncer;
use server_dir::ServerDir;
pub use session::{Rows, Session, SqlError};

use crate::report::HANG_LIMIT;
use crate::{Authority, Issued, PORT_ATTEMPTS, next_number, reserve_port};

/// The superuser, and the database that every server has.
const POSTGRES: &str = "postgres";

/// Settings for speed. `fsync` is off, as a killed process's writes survive without it. Shared
/// memory is kept in files, so it is removed with the directory.
const SETTINGS: &[&str] = &[
    "listen_addresses=127.0.0.1",
    "fsync=off",
    "max_connections=300",
    "shared_buffers=32MB",
    "dynamic_shared_memory_type=mmap",
    "wal_keep_size=64MB",
    "log_checkpoints=off",
];

/// A running private server; dropping it stops the server and removes its directory.
///
/// It runs the programs in `FENCELOCK_POSTGRES_BIN`, or Debian's newest version by default.
#[derive(Debug)]
pub struct TestPostgres {
    port: u16,
    dir: ServerDir,
    postmaster: Mutex<Option<Child>>,
}

impl TestPostgres {
    /// Starts a server that trusts every role, and waits until it responds.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with further settings, such as `["max_connections=5"]`.
    pub fn start_with(settings: &[&str]) -> Self {
        Self::start_in(programs::new_cluster(), settings)
    }

    /// Starts a server that also accepts TLS, on the same port, with this certificate.
    pub fn start_tls(certificate: &Issued) -> Self {
        Self::start_tls_with(certificate, None, &[])
    }

    /// Like [`start_tls`](Self::start_tls), with further settings. The server trusts certificates
    /// from `clients`, and requires one where [`set_hba`](Self::set_hba) says `cert`.
    pub fn start_tls_with(
        certificate: &Issued,
        clients: Option<&Authority>,
        settings: &[&str],
    ) -> Self {
        let dir = programs::new_cluster();
        dir.write("data/server.crt", &server_dir::read(&certificate.cert));
        dir.write("data/server.key", &server_dir::read(&certificate.key));
        let mut tls = vec!["ssl=on"];
        if let Some(authority) = clients {
            dir.write("data/clients.crt", &server_dir::read(&authority.ca()));
            tls.push("ssl_ca_file=clients.crt");
        }
        Self::start_in(dir, &[&tls, settings].concat())
    }

    fn start_in(dir: ServerDir, settings: &[&str]) -> Self {
        // Settings in this file can be changed by `ALTER SYSTEM`, unlike those in arguments.
        let mut text = String::new();
        for setting in SETTINGS.iter().chain(settings) {
            let Some((name, value)) = setting.split_once('=') else {
                panic!("`{setting}` is not of the form name=value")
            };
            let _ = writeln!(text, "{name} = '{}'", value.replace('\'', "''"));
        }
        dir.write("data/postgresql.conf", &text);
        Self::start_on_a_free_port(dir)
    }

    fn start_on_a_free_port(dir: ServerDir) -> Self {
        let (port, postmaster) = on_a_free_port(|port| launch(&dir, port));
        Self { port, dir, postmaster: Mutex::new(Some(postmaster)) }
    }

    /// The address of the database `postgres`, for the superuser.
    pub fn url(&self) -> String {
        self.url_of(POSTGRES)
    }

    /// The address of a database, `postgres://postgres@127.0.0.1:PORT/DATABASE`.
    pub fn url_of(&self, database: &str) -> String {
        url(self.port, database)
    }

    /// The server's port on 127.0.0.1; it stays the same over restarts.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The directory of the server's Unix socket, whose name ends with the [`port`](Self::port).
    pub fn socket_dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the server's log since its first start.
    pub fn log(&self) -> String {
        self.dir.log()
    }

    /// Creates an empty database, and returns its name.
    pub fn create_database(&self) -> String {
        let name = format!("db{}", next_number());
        self.session(POSTGRES).run(&format!("CREATE DATABASE {name}"));
        name
    }

    /// A new session of the superuser.
    pub fn session(&self, database: &str) -> Session {
        self.session_as(POSTGRES, database)
    }

    /// A new session of a role.
    pub fn session_as(&self, role: &str, database: &str) -> Session {
        self.try_session_as(role, database)
            .unwrap_or_else(|error| panic!("{role} gets no session with {database}: {error}"))
    }

    /// Like [`session_as`](Self::session_as), for a server that may be down or reject the role.
    ///
    /// # Errors
    ///
    /// Returns the server's or the socket's error.
    pub fn try_session_as(&self, role: &str, database: &str) -> Result<Session, SqlError> {
        Session::open(self.socket_dir(), self.port, role, database)
    }

    /// Replaces the rules of `pg_hba.conf`, for example with `["host all app 127.0.0.1/32 md5"]`,
    /// and waits until they apply. The superuser stays trusted, and so does any role on the Unix
    /// socket that no rule names.
    pub fn set_hba(&self, rules: &[&str]) {
        self.dir.write("data/pg_hba.conf", &programs::hba(rules));
        let mistakes = "SELECT error FROM pg_hba_file_rules WHERE error IS NOT NULL";
        let mistakes = self.session(POSTGRES).rows(mistakes);
        assert!(mistakes.is_empty(), "the server refuses {rules:?}: {mistakes:?}");
        self.reload();
    }

    /// Reloads the server's configuration, and waits until new sessions use it.
    pub fn reload(&self) {
        let loaded = || self.session(POSTGRES).text("SELECT pg_conf_load_time()");
        let before = loaded();
        self.session(POSTGRES).run("SELECT pg_reload_conf()");
        wait_until("the server has read its files", || loaded() != before);
    }

    /// Shuts the server down cleanly, which ends all sessions and keeps every commit.
    pub fn stop(&self) {
        if let Some(mut postmaster) = self.postmaster().take() {
            self.resume_processes(&postmaster);
            process_tree::signal(postmaster.id(), Signal::INT);
            let _ = postmaster.wait();
        }
    }

    /// Kills all the server's processes with SIGKILL. Unwritten asynchronous commits are lost.
    pub fn crash(&self) {
        if let Some(postmaster) = self.postmaster().take() {
            process_tree::kill(postmaster);
            self.dir.record_stopped(&[]);
        }
    }

    /// Kills one session's process, so that the server ends all others and runs crash recovery.
    /// Waits until it responds again.
    pub fn crash_in_place(&self) {
        let mut witness = self.session(POSTGRES);
        let mut victim = self.session(POSTGRES);
        process_tree::signal(victim.pid(), Signal::KILL);
        wait_until("the server has ended its sessions", || witness.query("").is_err());
        wait_until("the server has recovered", || self.try_session_as(POSTGRES, POSTGRES).is_ok());
    }

    /// Starts a stopped or crashed server on the same port, and waits until it responds.
    pub fn start_again(&self) {
        let mut postmaster = self.postmaster();
        assert!(postmaster.is_none(), "the server on port {} still runs", self.port);
        let started = launch(&self.dir, self.port);
        *postmaster = Some(started.unwrap_or_else(|reason| panic!("{reason}")));
    }

    /// Shuts the server down cleanly, and starts it again.
    pub fn restart(&self) {
        self.stop();
        self.start_again();
    }

    /// Suspends all the server's processes with SIGSTOP. Connections stay open, but get no
    /// responses.
    pub fn pause(&self) {
        match &*self.postmaster() {
            Some(postmaster) => self.dir.record_stopped(&process_tree::stop(postmaster)),
            None => panic!("the server on port {} does not run", self.port),
        }
    }

    /// Resumes a paused server with SIGCONT.
    pub fn resume(&self) {
        match &*self.postmaster() {
            Some(postmaster) => self.resume_processes(postmaster),
            None => panic!("the server on port {} does not run", self.port),
        }
    }

    fn resume_processes(&self, postmaster: &Child) {
        process_tree::resume(postmaster);
        self.dir.record_stopped(&[]);
    }

    fn postmaster(&self) -> MutexGuard<'_, Option<Child>> {
        self.postmaster.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for TestPostgres {
    fn drop(&mut self) {
        self.crash();
    }
}

fn url(port: u16, database: &str) -> String {
    format!("postgres://{POSTGRES}@127.0.0.1:{port}/{database}")
}

fn launch(dir: &ServerDir, port: u16) -> Result<Child, String> {
    // A killed server leaves this lock file, whose process id may have been reused by now.
    let _ = fs::remove_file(dir.path().join(format!(".s.PGSQL.{port}.lock")));
    let mut command = dir.command(&programs::path("postgres"));
    command.args(["-D", "data", "-p", &port.to_string(), "-k"]).arg(dir.path());
    dir.serve(command, || Session::open(dir.path(), port, POSTGRES, POSTGRES).is_ok())
}

/// Tries several ports, as another process may take a free port before the server binds it.
fn on_a_free_port(launch: impl Fn(u16) -> Result<Child, String>) -> (u16, Child) {
    let mut failure = String::new();
    for _ in 0..PORT_ATTEMPTS {
        let port = reserve_port();
        match launch(port) {
            Ok(child) => return (port, child),
            Err(reason) => failure = reason,
        }
    }
    panic!("{failure}")
}

/// Polls a condition until it holds. On timeout, panics with a message that names `what`.
fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let give_up = Instant::now() + HANG_LIMIT;
    while !holds() {
        assert!(Instant::now() < give_up, "waited in vain until {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}
