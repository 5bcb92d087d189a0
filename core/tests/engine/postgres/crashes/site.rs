//! A PostgreSQL server that loses exactly the commits that a test chooses.

use std::time::Duration;

use fencelock::blocking::Client;
use fencelock_testserver::{Session, TestPostgres};
use rustix::process::{Pid, Signal, kill_process};

use super::gate::Gate;
use crate::postgres::eventually;

/// Long enough to outlast a test, and short enough that grants commit asynchronously.
pub(super) const TTL: Duration = Duration::from_secs(25);

pub(super) struct CrashServer {
    pub(super) server: TestPostgres,
    gate: Gate,
}

impl CrashServer {
    pub(super) fn new() -> Self {
        // Autovacuum and the background writer would flush the WAL at unpredictable times.
        Self::of(TestPostgres::start_with(&["autovacuum=off", "bgwriter_lru_maxpages=0"]))
    }

    pub(super) fn of(server: TestPostgres) -> Self {
        Self { gate: Gate::before(server.port()), server }
    }

    pub(super) fn sql(&self) -> Session {
        self.server.session("postgres")
    }

    /// Returns a client that connects directly to the server.
    pub(super) fn direct_client(&self) -> Client {
        Client::connect(&self.server.url()).unwrap()
    }

    /// Returns a client behind the gate, which can't reconnect after a crash until `open_gate`.
    pub(super) fn gated_client(&self) -> Client {
        client_of(&[self.gate.port])
    }

    pub(super) fn gate(&self) -> &Gate {
        &self.gate
    }

    /// What was committed so far survives the next crash. What follows is lost, unless a commit waits for the disk.
    pub(super) fn lose_later_commits(&self, ttl: Duration) {
        // The first lock of a TTL waits for the disk.
        self.direct_client().lock("first").ttl(ttl).acquire().unwrap().release().unwrap();
        self.sql().run("CHECKPOINT");
        self.stop_writing_the_wal();
    }

    pub(super) fn stop_writing_the_wal(&self) {
        let mut sql = self.sql();
        let writer = "FROM pg_stat_activity WHERE backend_type = 'walwriter'";
        eventually("the WAL writer has begun", || {
            sql.truth(&format!("SELECT EXISTS (SELECT {writer})"))
        });
        let pid = i32::try_from(sql.number(&format!("SELECT pid {writer}"))).unwrap();
        let signal = |signal| kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
        let is_stopped =
            || std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap().contains(") T ");
        // Stopped in the middle of a flush, the WAL writer would block all other writes to the WAL.
        eventually("the WAL writer stands still between two rounds", || {
            signal(Signal::STOP);
            eventually("the WAL writer stands still", is_stopped);
            let rests = format!("SELECT coalesce(wait_event = 'WalWriterMain', false) {writer}");
            let rests = sql.truth(&rests);
            if !rests {
                signal(Signal::CONT);
            }
            rests
        });
    }

    pub(super) fn crash(&self) {
        self.gate.shut();
        self.server.crash();
        self.server.start_again();
    }

    /// Shuts the gate and ends all TCP sessions, while the server keeps running.
    pub(super) fn disconnect_clients(&self) {
        self.gate.shut();
        self.sql().run(
            "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
             WHERE client_addr IS NOT NULL",
        );
    }

    pub(super) fn open_gate(&self) {
        self.gate.open();
    }

    /// Returns the fences of a lock's leases on the server, in ascending order.
    pub(super) fn fences(&self, name: &str) -> Vec<u64> {
        let held = format!("SELECT fence FROM fencelock.inspect('{name}') ORDER BY fence");
        self.sql().rows(&held).concat().iter().flatten().map(|f| f.parse().unwrap()).collect()
    }

    pub(super) fn waiters(&self, name: &str) -> i64 {
        self.sql().number(&format!("SELECT max(waiters) FROM fencelock.inspect('{name}')"))
    }

    /// Whether a transaction that calls `check` may commit.
    pub(super) fn passes_check(&self, name: &str, fence: u64) -> bool {
        let checked = self.sql().query(&format!("SELECT fencelock.check('{name}', {fence})"));
        checked.inspect_err(|error| assert_eq!(error.code, "FL001", "{error}")).is_ok()
    }

    /// Ends the pause, which has to be running, so that the test need not wait for it.
    pub(super) fn end_pause(&self) {
        let end =
            "UPDATE fencelock.boot SET opens = 0 WHERE opens > fencelock.clock() RETURNING one";
        assert!(self.sql().truth(end));
    }
}

pub(super) fn client_of(ports: &[u16]) -> Client {
    let hosts: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    Client::connect(&format!("postgres://postgres@{}/postgres", hosts.join(","))).unwrap()
}
