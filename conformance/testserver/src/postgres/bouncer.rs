//! A private `PgBouncer`.

use std::path::Path;
use std::process::Child;

use super::server_dir::ServerDir;
use super::{POSTGRES, Session, TestPostgres, on_a_free_port, url};
use crate::kill_and_reap;

/// The path of Debian's `PgBouncer`, which is not on a normal user's `PATH`.
const DEBIAN_PATH: &str = "/usr/sbin/pgbouncer";

/// A pooler in front of all databases of a server; dropping it stops the pooler.
#[derive(Debug)]
pub struct TestBouncer {
    port: u16,
    child: Child,
    dir: ServerDir,
}

impl TestBouncer {
    /// Starts a pooler that trusts the superuser. Its `mode` is `session`, `transaction` or
    /// `statement`. `FENCELOCK_PGBOUNCER` overrides the path of the program.
    pub fn start(server: &TestPostgres, mode: &str) -> Self {
        Self::start_with(server, mode, &[])
    }

    /// Like [`start`](Self::start), with further settings, such as `["default_pool_size=1"]`.
    pub fn start_with(server: &TestPostgres, mode: &str, settings: &[&str]) -> Self {
        let dir = ServerDir::new();
        dir.write("users", &format!("\"{POSTGRES}\" \"\"\n"));
        let installed = if Path::new(DEBIAN_PATH).exists() { DEBIAN_PATH } else { "pgbouncer" };
        let program = std::env::var_os("FENCELOCK_PGBOUNCER").unwrap_or_else(|| installed.into());
        let (port, child) = on_a_free_port(|port| {
            let text = format!(
                "[databases]\n* = host=127.0.0.1 port={}\n[pgbouncer]\npool_mode={mode}\n\
                 listen_addr=127.0.0.1\nlisten_port={port}\nunix_socket_dir={}\n\
                 auth_type=trust\nauth_file=users\nadmin_users={POSTGRES}\nmax_client_conn=1000\n\
                 log_connections=0\nlog_disconnections=0\n{}\n",
                server.port(),
                dir.path().display(),
                settings.join("\n")
            );
            dir.write("pgbouncer.ini", &text);
            let mut command = dir.command(Path::new(&program));
            command.arg("pgbouncer.ini");
            dir.serve(command, || Session::open(dir.path(), port, POSTGRES, "pgbouncer").is_ok())
        });
        Self { port, child, dir }
    }

    /// The address of the database `postgres` through the pooler.
    pub fn url(&self) -> String {
        self.url_of(POSTGRES)
    }

    /// The address of a database through the pooler.
    pub fn url_of(&self, database: &str) -> String {
        url(self.port, database)
    }

    /// The pooler's port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// A new session through the pooler. The database `pgbouncer` is its console.
    pub fn session(&self, database: &str) -> Session {
        Session::open(self.dir.path(), self.port, POSTGRES, database).unwrap_or_else(|error| {
            panic!("the pooler gives no session: {error}\n{}", self.dir.log())
        })
    }
}

impl Drop for TestBouncer {
    fn drop(&mut self) {
        kill_and_reap(&mut self.child);
    }
}
