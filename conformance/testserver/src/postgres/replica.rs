//! Asynchronous streaming replicas, and their promotion.

use super::server_dir::ServerDir;
use super::{POSTGRES, TestPostgres, programs, wait_until};

impl TestPostgres {
    /// Starts a replica with this server's settings and all that it has committed so far.
    #[must_use]
    pub fn replica(&self) -> Self {
        let dir = ServerDir::new();
        self.back_up_into(&dir);
        let replica = Self::start_on_a_free_port(dir);
        replica.catch_up_with(self);
        replica
    }

    /// Restarts a stopped or crashed server on the same port, as a new replica of `primary`.
    pub fn start_as_replica_of(&self, primary: &Self) {
        assert!(self.postmaster().is_none(), "the server on port {} still runs", self.port);
        self.dir.remove_data();
        primary.back_up_into(&self.dir);
        self.start_again();
        self.catch_up_with(primary);
    }

    fn back_up_into(&self, dir: &ServerDir) {
        let mut backup = dir.command(&programs::path("pg_basebackup"));
        backup.args(["-D", "data", "-U", POSTGRES, "-p", &self.port.to_string(), "-h"]);
        backup.arg(self.socket_dir());
        backup.args(["--write-recovery-conf", "--checkpoint=fast", "--no-sync", "--no-manifest"]);
        dir.run(backup);
    }

    /// Waits until this replica has replayed everything that its primary has committed so far.
    pub fn catch_up_with(&self, primary: &Self) {
        let mut session = primary.session(POSTGRES);
        // A synchronous commit also flushes the asynchronous ones before it.
        session.run("SET synchronous_commit = local; SELECT pg_logical_emit_message(true, '', '')");
        let written = session.text("SELECT pg_current_wal_flush_lsn()");
        let replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{written}'");
        let mut session = self.session(POSTGRES);
        wait_until("the replica has caught up", || session.truth(&replayed));
    }

    /// Stops replication, so that this replica misses all later writes of its primary.
    pub fn cut_off(&self) {
        let mut session = self.session(POSTGRES);
        session.run("ALTER SYSTEM SET primary_conninfo = ''");
        self.reload();
        let ended = "SELECT NOT EXISTS (SELECT FROM pg_stat_wal_receiver)";
        wait_until("the replica receives nothing", || session.truth(ended));
    }

    /// Promotes this replica, and waits until it accepts writes.
    pub fn promote(&self) {
        let mut session = self.session(POSTGRES);
        // The server's own wait polls only ten times a second.
        session.run("SELECT pg_promote(wait => false)");
        wait_until("the replica is promoted", || !session.truth("SELECT pg_is_in_recovery()"));
    }
}
