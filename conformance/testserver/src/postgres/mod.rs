//! Private `PostgreSQL` servers, their replicas, and a pooler in front of them.

mod bouncer;
mod family;
mod home;
mod programs;
mod replica;
mod session;

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Child;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::Signal;

pub use bouncer::TestBouncer;
use home::Home;
pub use session::{Rows, Session, SqlError};

use crate::{Authority, Issued, PORT_ATTEMPTS, START_LIMIT, fixed_port, next_number};

/// The superuser, and the database that every server has.
const POSTGRES: &str = "postgres";

/// Nothing has to outlast the machine, and what a killed process has written is kept without
/// `fsync`. Shared memory is kept in files, which go with the directory.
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
/// Its programs are those in `FENCELOCK_POSTGRES_BIN`, or else Debian's newest.
#[derive(Debug)]
pub struct TestPostgres {
    port: u16,
    home: Home,
    postmaster: Mutex<Option<Child>>,
}

impl TestPostgres {
    /// Starts a server that trusts every role, and returns when it answers.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with further settings, such as `["max_connections=5"]`.
    pub fn start_with(settings: &[&str]) -> Self {
        Self::start_in(programs::new_cluster(), settings)
    }

    /// Starts a server that speaks TLS, too, on the same port, and shows this certificate.
    pub fn start_tls(shown: &Issued) -> Self {
        Self::start_tls_with(shown, None, &[])
    }

    /// As [`start_tls`](Self::start_tls), with further settings. The server believes the
    /// certificates of `clients`, and demands one where [`set_hba`](Self::set_hba) says `cert`.
    pub fn start_tls_with(shown: &Issued, clients: Option<&Authority>, settings: &[&str]) -> Self {
        let home = programs::new_cluster();
        home.write("data/server.crt", &home::read(&shown.cert));
        home.write("data/server.key", &home::read(&shown.key));
        let mut tls = vec!["ssl=on"];
        if let Some(authority) = clients {
            home.write("data/clients.crt", &home::read(&authority.ca()));
            tls.push("ssl_ca_file=clients.crt");
        }
        Self::start_in(home, &[&tls, settings].concat())
    }

    fn start_in(home: Home, settings: &[&str]) -> Self {
        // Settings in this file can be changed by `ALTER SYSTEM`, unlike those in arguments.
        let mut text = String::new();
        for setting in SETTINGS.iter().chain(settings) {
            let Some((name, value)) = setting.split_once('=') else {
                panic!("`{setting}` is not of the form name=value")
            };
            let _ = writeln!(text, "{name} = '{}'", value.replace('\'', "''"));
        }
        home.write("data/postgresql.conf", &text);
        Self::start_on_a_free_port(home)
    }

    fn start_on_a_free_port(home: Home) -> Self {
        let (port, postmaster) = on_a_free_port(|port| launch(&home, port));
        Self { port, home, postmaster: Mutex::new(Some(postmaster)) }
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

    /// The directory of its Unix socket, whose name ends with the [`port`](Self::port).
    pub fn socket_dir(&self) -> &Path {
        self.home.path()
    }

    /// What the server has logged since its first start.
    pub fn log(&self) -> String {
        self.home.log()
    }

    /// Makes an empty database, and gives its name.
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

    /// As [`session_as`](Self::session_as), with a server that may be down or refuse.
    ///
    /// # Errors
    ///
    /// What the server or the socket says.
    pub fn try_session_as(&self, role: &str, database: &str) -> Result<Session, SqlError> {
        Session::open(self.socket_dir(), self.port, role, database)
    }

    /// Replaces the rules of `pg_hba.conf`, as by `["host all app 127.0.0.1/32 scram-sha-256"]`,
    /// and returns when they hold. The superuser stays trusted, and so does a role on the Unix
    /// socket that no rule names.
    pub fn set_hba(&self, rules: &[&str]) {
        self.home.write("data/pg_hba.conf", &programs::hba(rules));
        let mistakes = "SELECT error FROM pg_hba_file_rules WHERE error IS NOT NULL";
        let mistakes = self.session(POSTGRES).rows(mistakes);
        assert!(mistakes.is_empty(), "the server refuses {rules:?}: {mistakes:?}");
        self.reload();
    }

    /// Has the server read its files anew, and returns when new sessions go by them.
    pub fn reload(&self) {
        let loaded = || self.session(POSTGRES).text("SELECT pg_conf_load_time()");
        let before = loaded();
        self.session(POSTGRES).run("SELECT pg_reload_conf()");
        wait_until("the server has read its files", || loaded() != before);
    }

    /// Shuts the server down cleanly, which ends all sessions and keeps every commit.
    pub fn stop(&self) {
        if let Some(mut postmaster) = self.postmaster().take() {
            self.let_go_on(&postmaster);
            family::signal(postmaster.id(), Signal::INT);
            let _ = postmaster.wait();
        }
    }

    /// Kills all its processes (SIGKILL): asynchronous commits that were not written yet are lost.
    pub fn crash(&self) {
        if let Some(postmaster) = self.postmaster().take() {
            family::kill(postmaster);
            self.home.note_stopped(&[]);
        }
    }

    /// Kills the process of one session, at which the server ends all others and recovers as from
    /// a crash. Returns when it answers again.
    pub fn crash_in_place(&self) {
        let mut witness = self.session(POSTGRES);
        let mut victim = self.session(POSTGRES);
        family::signal(victim.pid(), Signal::KILL);
        wait_until("the server has ended its sessions", || witness.query("").is_err());
        wait_until("the server has recovered", || self.try_session_as(POSTGRES, POSTGRES).is_ok());
    }

    /// Starts a server that has stopped or crashed, on the same port; returns when it answers.
    pub fn start_again(&self) {
        let mut postmaster = self.postmaster();
        assert!(postmaster.is_none(), "the server on port {} still runs", self.port);
        let started = launch(&self.home, self.port);
        *postmaster = Some(started.unwrap_or_else(|reason| panic!("{reason}")));
    }

    /// Shuts the server down cleanly, and starts it again.
    pub fn restart(&self) {
        self.stop();
        self.start_again();
    }

    /// Stops all its processes (SIGSTOP): connections stay open, nothing answers.
    pub fn pause(&self) {
        match &*self.postmaster() {
            Some(postmaster) => self.home.note_stopped(&family::stop(postmaster)),
            None => panic!("the server on port {} does not run", self.port),
        }
    }

    /// Lets a paused server go on (SIGCONT).
    pub fn resume(&self) {
        match &*self.postmaster() {
            Some(postmaster) => self.let_go_on(postmaster),
            None => panic!("the server on port {} does not run", self.port),
        }
    }

    fn let_go_on(&self, postmaster: &Child) {
        family::resume(postmaster);
        self.home.note_stopped(&[]);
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

fn launch(home: &Home, port: u16) -> Result<Child, String> {
    // A killed server leaves this lock, and its process id may be another's by now.
    let _ = fs::remove_file(home.path().join(format!(".s.PGSQL.{port}.lock")));
    let mut command = home.command(&programs::path("postgres"));
    command.args(["-D", "data", "-p", &port.to_string(), "-k"]).arg(home.path());
    home.serve(command, || Session::open(home.path(), port, POSTGRES, POSTGRES).is_ok())
}

/// Tries several ports, as somebody may take one between our look and the server's start.
fn on_a_free_port(launch: impl Fn(u16) -> Result<Child, String>) -> (u16, Child) {
    let mut failure = String::new();
    for _ in 0..PORT_ATTEMPTS {
        let port = fixed_port();
        match launch(port) {
            Ok(child) => return (port, child),
            Err(reason) => failure = reason,
        }
    }
    panic!("{failure}")
}

/// Waits for a state that nothing announces.
fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let give_up = Instant::now() + START_LIMIT;
    while !holds() {
        assert!(Instant::now() < give_up, "[timing] waited in vain until {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}
