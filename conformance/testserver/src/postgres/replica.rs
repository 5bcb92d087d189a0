//! Replicas that stream asynchronously, and take over.

use super::home::Home;
use super::{POSTGRES, TestPostgres, programs, wait_until};

impl TestPostgres {
    /// Starts a replica with this server's settings and all that it has committed so far.
    #[must_use]
    pub fn replica(&self) -> Self {
        let home = Home::new();
        self.back_up_into(&home);
        let replica = Self::start_on_a_free_port(home);
        replica.catch_up_with(self);
        replica
    }

    /// Starts a server that has stopped or crashed on the same port, as a new replica of another.
    pub fn start_as_replica_of(&self, primary: &Self) {
        assert!(self.postmaster().is_none(), "the server on port {} still runs", self.port);
        self.home.remove_data();
        primary.back_up_into(&self.home);
        self.start_again();
        self.catch_up_with(primary);
    }

    fn back_up_into(&self, home: &Home) {
        let mut backup = home.command(&programs::path("pg_basebackup"));
        backup.args(["-D", "data", "-U", POSTGRES, "-p", &self.port.to_string(), "-h"]);
        backup.arg(self.socket_dir());
        backup.args(["--write-recovery-conf", "--checkpoint=fast", "--no-sync", "--no-manifest"]);
        home.run(backup);
    }

    /// Returns when this replica shows all that its primary has committed so far.
    pub fn catch_up_with(&self, primary: &Self) {
        let mut session = primary.session(POSTGRES);
        // A commit that waits for the disk takes the asynchronous ones before it along.
        session.run("SET synchronous_commit = local; SELECT pg_logical_emit_message(true, '', '')");
        let written = session.text("SELECT pg_current_wal_flush_lsn()");
        let replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{written}'");
        let mut session = self.session(POSTGRES);
        wait_until("the replica has caught up", || session.truth(&replayed));
    }

    /// Ends this replica's replication: it misses all that its primary does after the return.
    pub fn cut_off(&self) {
        let mut session = self.session(POSTGRES);
        session.run("ALTER SYSTEM SET primary_conninfo = ''");
        self.reload();
        let ended = "SELECT NOT EXISTS (SELECT FROM pg_stat_wal_receiver)";
        wait_until("the replica receives nothing", || session.truth(ended));
    }

    /// Makes this replica a primary, and returns when it takes writes.
    pub fn promote(&self) {
        let mut session = self.session(POSTGRES);
        // The server's own wait looks only ten times a second.
        session.run("SELECT pg_promote(wait => false)");
        wait_until("the replica is promoted", || !session.truth("SELECT pg_is_in_recovery()"));
    }
}
