//! A primary and its replica: their sessions, their clock, and the database that they share.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use fencelock::model::postgres::Row;

use super::database::{Database, Pid};
use super::session::Session;
use super::wal::Wal;
use super::wire::{Error, Request};
use crate::deployment::Holder;
use crate::io::START;
use crate::network::NodeId;
use crate::rng::Rng;

pub(super) const TERMINATED: Error =
    Error("57P01", "terminating connection due to administrator command");

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Primary,
    Replica,
    Starting,
    Down,
}

/// What a session has done.
#[derive(Debug)]
pub(super) enum Event {
    Sent(Vec<u8>),
    /// The session has sent the end of a response, and has no further input.
    Idle,
    Ended,
    Called(Call),
}

/// A call of a function, for the timeline.
#[derive(Debug)]
pub struct Call {
    pub(super) function: Rc<str>,
    pub(super) values: Row,
    /// `None` if the call has waited too long for a row.
    pub(super) rows: Option<Vec<Row>>,
    pub(super) notifications: Vec<(String, String)>,
}

/// Until when each fault of the server lasts.
#[derive(Debug, Default)]
pub(super) struct Faults {
    pub(super) stalled_until: Duration,
    /// Logins fail, as there are too many connections.
    pub(super) full_until: Duration,
    /// Some sessions are terminated between a commit and its response.
    pub(super) late_errors_until: Duration,
    /// Each call takes up to `delay`.
    pub(super) slow_until: Duration,
    pub(super) delay: Duration,
}

#[derive(Debug)]
pub(super) struct Server {
    pub(super) database: Database,
    pub(super) wal: Wal,
    pub(super) nodes: [State; 2],
    pub(super) sessions: BTreeMap<Pid, Session>,
    last_pid: Pid,
    /// How far the clock is ahead of the true time, in µs.
    pub(super) clock_offset: i64,
    pub(super) faults: Faults,
    pub(super) rng: Rng,
    pub(super) events: VecDeque<(Pid, Event)>,
}

pub(super) fn micros(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}

impl Server {
    pub(super) fn new(database: Database, rng: Rng) -> Self {
        Self {
            wal: Wal::new(database.tables.clone()),
            database,
            nodes: [State::Primary, State::Replica],
            sessions: BTreeMap::new(),
            last_pid: 100,
            clock_offset: 0,
            faults: Faults::default(),
            rng,
            events: VecDeque::new(),
        }
    }

    /// The server's time, in µs since 1970.
    pub(super) fn clock(&self, now: Duration) -> i64 {
        micros(START + now) + self.clock_offset
    }

    pub(super) fn primary(&self) -> Option<NodeId> {
        self.nodes.iter().position(|state| *state == State::Primary)
    }

    pub(super) fn start_session(&mut self, node: NodeId, now: Duration) -> Result<Pid, Error> {
        if matches!(self.nodes[node], State::Starting | State::Down) {
            return Err(Error("57P03", "the database system is starting up"));
        }
        if now < self.faults.full_until {
            return Err(Error("53300", "sorry, too many clients already"));
        }
        self.last_pid += 1;
        self.sessions.insert(self.last_pid, Session::new(self.last_pid, node, self.clock(now)));
        Ok(self.last_pid)
    }

    /// Adds a message to a session's input. [`run`](Self::run) handles it.
    pub(super) fn send(&mut self, pid: Pid, request: Request) {
        if let Some(session) = self.sessions.get_mut(&pid) {
            session.input.push_back(request);
        }
    }

    /// Ends a session at once, with a last error unless its process is killed.
    pub(super) fn end_session(&mut self, pid: Pid, error: Option<Error>) {
        if let Some(session) = self.sessions.remove(&pid) {
            self.close(session, error);
        }
    }

    pub(super) fn close(&mut self, mut session: Session, error: Option<Error>) {
        if let Some(error) = error {
            session.output.error("FATAL", error);
            session.flush(&mut self.events);
        }
        self.database.advisory_locks.retain(|_, pid| *pid != session.pid);
        self.events.push_back((session.pid, Event::Ended));
    }

    pub(super) fn end_sessions_of(&mut self, node: NodeId, error: Option<Error>) {
        let sessions = self.sessions.values().filter(|session| session.node == node);
        for pid in sessions.map(|session| session.pid).collect::<Vec<_>>() {
            self.end_session(pid, error);
        }
    }

    /// When a session can go on without further input.
    pub(super) fn next_timeout(&self) -> Duration {
        let due = self.sessions.values().filter_map(Session::due).min();
        due.map_or(Duration::MAX, |due| due.max(self.faults.stalled_until))
    }

    /// Runs the sessions until each waits.
    pub(super) fn run(&mut self, now: Duration) {
        while now >= self.faults.stalled_until {
            let due = self.sessions.values().filter(|it| it.due().is_some_and(|due| due <= now));
            let due: Vec<Pid> = due.map(|session| session.pid).collect();
            if due.is_empty() {
                return;
            }
            let pid = self.rng.pick(&due);
            let Some(mut session) = self.sessions.remove(&pid) else { return };
            match session.run(self, now) {
                Ok(()) => _ = self.sessions.insert(pid, session),
                Err(error) => self.close(session, error),
            }
        }
    }
}

impl Call {
    /// The first holder in the result of `inspect`, which shows no token.
    pub(super) fn inspected_holder(&self) -> Option<Holder> {
        let id = self.rows.as_ref()?.first()?.get(1)?.clone()?;
        Some(Holder { token: String::new(), id })
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let join = |row: &Row| {
            row.iter().map(|it| it.as_deref().unwrap_or("null")).collect::<Vec<_>>().join(", ")
        };
        write!(f, "{}({}) -> ", self.function, join(&self.values))?;
        match &self.rows {
            Some(rows) => write!(f, "{}", rows.iter().map(join).collect::<Vec<_>>().join("; "))?,
            None => write!(f, "lock timeout")?,
        }
        self.notifications.iter().try_for_each(|(to, text)| write!(f, "; NOTIFY {to} {text}"))
    }
}
