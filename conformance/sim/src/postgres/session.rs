//! A server's process for one connection.
//!
//! A transaction starts only when all its messages have arrived, and each call commits by itself.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use fencelock::model::postgres::Row;

use super::database::{Abort, Commit, Pid};
use super::server::{Call, Event, Server, State, TERMINATED};
use super::statement::Statement;
use super::wire::{Error, Output, Request};
use crate::ms;
use crate::network::NodeId;

const LOCK_TIMEOUT: Error = Error("55P03", "canceling statement due to lock timeout");

/// Fails if the session ends, with its last error.
type Result<T> = std::result::Result<T, Option<Error>>;

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the states are independent")]
pub(super) struct Session {
    pub(super) pid: Pid,
    pub(super) node: NodeId,
    /// When the session began, by the server's clock.
    started: i64,
    pub(super) input: VecDeque<Request>,
    pub(super) output: Output,
    statements: BTreeMap<String, Statement>,
    portal: Option<(Statement, Row)>,
    /// The value of the setting `fencelock.channel`.
    channel: String,
    channels: BTreeSet<String>,
    /// The notifications that wait for the end of the session's transaction.
    notifications: Output,
    is_in_transaction: bool,
    /// Whether a statement has failed, so that all input up to the next sync is skipped.
    has_failed: bool,
    /// Whether the last call has left its wait for the disk to a flush.
    has_deferred: bool,
    /// Whether any call has done that since the last flush.
    owes_flush: bool,
    pub(super) running: Option<Running>,
}

/// A call that takes time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Running {
    since: Duration,
    /// When the call reaches its rows, and its `lock_timeout` begins.
    starts: Duration,
    pub(super) wakes: Duration,
}

impl Session {
    pub(super) fn new(pid: Pid, node: NodeId, started: i64) -> Self {
        Self { pid, node, started, ..Self::default() }
    }

    /// The process id and the start time, as the client's statements combine them.
    fn id(&self) -> String {
        format!("{} {}", self.pid, seconds(self.started))
    }

    /// When the session can go on; `None` if it needs more input.
    pub(super) fn due(&self) -> Option<Duration> {
        let ends_transaction = |request: &Request| {
            matches!(
                request,
                Request::Sync | Request::Flush | Request::Query(_) | Request::Terminate
            )
        };
        let has_work = self.input.iter().any(ends_transaction)
            || !self.is_in_transaction && !self.notifications.0.is_empty();
        has_work.then(|| self.running.map_or(Duration::ZERO, |running| running.wakes))
    }

    pub(super) fn flush(&mut self, events: &mut VecDeque<(Pid, Event)>) {
        if !self.output.0.is_empty() {
            events.push_back((self.pid, Event::Sent(std::mem::take(&mut self.output.0))));
        }
    }

    /// Runs the next transaction, or its part before a wait.
    pub(super) fn run(&mut self, server: &mut Server, now: Duration) -> Result<()> {
        if !self.is_in_transaction && !self.notifications.0.is_empty() {
            self.output.0.append(&mut self.notifications.0);
            self.flush(&mut server.events);
            return Ok(());
        }
        self.is_in_transaction = true;
        while let Some(request) = self.input.pop_front() {
            match request {
                Request::Terminate => return Err(None),
                Request::Sync => {
                    self.end_response(server);
                    break;
                }
                Request::Flush => {
                    self.flush(&mut server.events);
                    break;
                }
                _ if self.has_failed => {}
                Request::Query(sql) => {
                    for statement in sql.splitn(4, "; ").map(Statement::parse) {
                        self.execute(server, &statement, &[], now);
                    }
                    self.end_response(server);
                    break;
                }
                Request::Parse { name, sql } => {
                    let old = self.statements.insert(name.clone(), Statement::parse(&sql));
                    assert!(old.is_none() || name.is_empty(), "{name} is prepared twice");
                    self.output.parsed();
                }
                Request::Bind { statement, values } => {
                    let Some(prepared) = self.statements.get(&statement) else {
                        panic!("the statement {statement:?} is not prepared in this session")
                    };
                    self.portal = Some((prepared.clone(), values));
                    self.output.bound();
                }
                Request::Execute => match self.portal.take() {
                    Some((Statement::Function(function), values)) => {
                        if !self.call(server, function, values, now)? {
                            self.input.push_front(Request::Execute);
                            break;
                        }
                    }
                    Some((statement, values)) => self.execute(server, &statement, &values, now),
                    None => panic!("no statement is bound"),
                },
                Request::Tls | Request::Startup | Request::Password(_) => {
                    panic!("{request:?} comes after the login")
                }
            }
        }
        Ok(())
    }

    fn end_response(&mut self, server: &mut Server) {
        (self.is_in_transaction, self.has_failed) = (false, false);
        self.output.0.append(&mut self.notifications.0);
        self.output.ready();
        self.flush(&mut server.events);
        if self.input.is_empty() {
            server.events.push_back((self.pid, Event::Idle));
        }
    }

    /// Runs a statement that is no call of a function.
    fn execute(
        &mut self,
        server: &mut Server,
        what: &Statement,
        values: &[Option<String>],
        now: Duration,
    ) {
        let value = values.first().cloned().flatten().unwrap_or_default();
        let row = |columns: &[&str]| columns.iter().map(|&it| Some(it.to_owned())).collect::<Row>();
        let rows = match what {
            Statement::Ignored(tag) => return self.output.complete(tag),
            Statement::Listen(channel) => {
                self.channels.insert(channel.unwrap_or(&self.channel).to_owned());
                return self.output.complete(if channel.is_some() { "LISTEN" } else { "DO" });
            }
            Statement::ServerInfo => {
                let read_only = if server.primary() == Some(self.node) { "off" } else { "on" };
                let (pid, age) = (self.pid.to_string(), seconds(server.clock(now) - self.started));
                vec![row(&[
                    "PostgreSQL 15.0",
                    "150000",
                    read_only,
                    &pid,
                    "t",
                    "t",
                    &self.id(),
                    &age,
                ])]
            }
            Statement::SchemaVersion => vec![[row(&["7", "1"]), vec![None]].concat()],
            Statement::NameSession => vec![row(&["fencelock"])],
            Statement::SetChannel => {
                self.channel = value;
                vec![row(&[&self.channel])]
            }
            Statement::AdvisoryLock => {
                let old = server.database.advisory_locks.insert(value, self.pid);
                assert!(old.is_none(), "two sessions have one client id");
                vec![row(&[""])]
            }
            Statement::EndSession => {
                let mut sessions = server.sessions.values();
                let pid =
                    sessions.find(|it| it.node == self.node && it.id() == value).map(|it| it.pid);
                let ended = pid.inspect(|&pid| server.end_session(pid, Some(TERMINATED)));
                ended.map(|_| row(&["t"])).into_iter().collect()
            }
            Statement::FindSlowCall => {
                let is_slow = |other: &&Session| {
                    other.running.is_some_and(|running| running.since + ms(500) < now)
                        && (value.is_empty() || other.id() == value)
                };
                server.sessions.values().find(is_slow).map(|_| row(&["1"])).into_iter().collect()
            }
            Statement::Defer => self.has_deferred.then(Row::new).into_iter().collect(),
            Statement::Function(function) => panic!("{function} is called by a simple query"),
        };
        self.output.rows(&rows);
    }

    /// Calls a function. Returns false if the call has to wait, and leaves it in the portal then.
    fn call(
        &mut self,
        server: &mut Server,
        function: Rc<str>,
        values: Row,
        now: Duration,
    ) -> Result<bool> {
        assert!(server.nodes[self.node] == State::Primary, "{function} is called on a replica");
        let mut running = self.running.take().unwrap_or_else(|| {
            let share =
                if now < server.faults.slow_until { server.rng.pick(&[0, 1, 4]) } else { 0 };
            let starts = now + server.faults.delay * share / 4;
            Running { since: now, starts, wakes: starts }
        });
        running.wakes = running.starts;
        let is_flush = &*function == "flush";
        let values = if is_flush { vec![Some(self.owes_flush.to_string())] } else { values };
        let clock = server.clock(now);
        let outcome = (now >= running.starts)
            .then(|| server.database.call(&function, &values, self.pid, clock));
        let mut call = Call { function, values, rows: None, notifications: Vec::new() };
        match outcome {
            Some(Ok(commit)) => {
                self.commit(server, &commit, is_flush, now);
                let is_lost = now < server.faults.late_errors_until && server.rng.one_in(4);
                if !is_lost || server.rng.one_in(2) {
                    self.output.rows(&commit.rows);
                }
                (call.rows, call.notifications) = (Some(commit.rows), commit.notifications);
                server.events.push_back((self.pid, Event::Called(call)));
                return if is_lost { Err(Some(TERMINATED)) } else { Ok(true) };
            }
            Some(Err(Abort::Duplicate)) => panic!("{call} violates a unique index"),
            Some(Err(Abort::RowIsLocked(timeout))) if now >= running.starts + timeout => {
                self.output.error("ERROR", LOCK_TIMEOUT);
                self.flush(&mut server.events);
                self.has_failed = true;
                server.events.push_back((self.pid, Event::Called(call)));
                return Ok(true);
            }
            Some(Err(Abort::RowIsLocked(timeout))) => running.wakes += timeout,
            None => {}
        }
        self.running = Some(running);
        self.portal = Some((Statement::Function(call.function), call.values));
        Ok(false)
    }

    /// Whether the next statement is `defer()`. A call commits before that runs, so it looks ahead.
    fn is_defer_next(&self) -> bool {
        match self.input.front() {
            Some(Request::Parse { sql, .. }) => Statement::parse(sql) == Statement::Defer,
            Some(Request::Bind { statement, .. }) => {
                self.statements.get(statement) == Some(&Statement::Defer)
            }
            _ => false,
        }
    }

    fn commit(&mut self, server: &mut Server, commit: &Commit, is_flush: bool, now: Duration) {
        server.wal.append(now, &server.database.tables);
        self.has_deferred = commit.is_durable && self.is_defer_next();
        self.owes_flush = self.has_deferred || self.owes_flush && !is_flush;
        if commit.is_durable && !self.has_deferred {
            server.wal.flush(now);
        }
        let sender = self.pid;
        for session in server.sessions.values_mut().chain([self]) {
            for (channel, text) in &commit.notifications {
                if session.channels.contains(channel) {
                    session.notifications.notification(sender, channel, text);
                }
            }
        }
    }
}

/// Formats µs as `date_part('epoch', …)` does.
fn seconds(micros: i64) -> String {
    let (sign, size) = (if micros < 0 { "-" } else { "" }, micros.unsigned_abs());
    format!("{sign}{}.{:06}", size / 1_000_000, size % 1_000_000)
}
