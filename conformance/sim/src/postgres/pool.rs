//! A PgBouncer in transaction mode: it lends a session to a client until the end of a response.

use std::collections::VecDeque;
use std::time::Duration;

use super::database::Pid;
use super::endpoint::Endpoint;
use super::wire::{Error, Request};
use crate::network::SocketId;

#[derive(Debug, Default)]
pub(super) struct Pool {
    /// Whether clients fail while the server is down, as after a failed login, or wait for it.
    fails_fast: bool,
    /// The clients that wait for a session, each with the earliest time at which it gets one.
    queue: VecDeque<(Duration, SocketId)>,
    pub(super) down_until: Duration,
    /// Until when logins fail, as there are too many connections.
    pub(super) full_until: Duration,
    /// Until when the application's transactions make each client wait for `delay`.
    pub(super) crowded_until: Duration,
    pub(super) delay: Duration,
}

impl Pool {
    pub(super) fn new(fails_fast: bool) -> Self {
        Self { fails_fast, ..Self::default() }
    }

    pub(super) fn enqueue(&mut self, socket: SocketId, now: Duration) {
        let delay = self.delay.min(self.crowded_until.saturating_sub(now));
        self.queue.push_back((now + delay, socket));
    }
}

impl Endpoint {
    /// When the next waiting client gets a session, or an error.
    pub(super) fn next_loan(&self) -> Duration {
        let pool = self.pool.as_ref().filter(|it| it.fails_fast || self.server.primary().is_some());
        pool.and_then(|pool| pool.queue.front()).map_or(Duration::MAX, |(at, _)| *at)
    }

    pub(super) fn lend_sessions(&mut self, now: Duration) {
        while self.next_loan() <= now
            && let Some((_, socket)) = self.pool.as_mut().and_then(|pool| pool.queue.pop_front())
        {
            let Some(pid) = self.free_session(now) else {
                self.close(socket, Some(Error("08P01", "pgbouncer cannot connect to server")));
                continue;
            };
            let Some(connection) = self.connections.get_mut(&socket) else { continue };
            connection.session = Some(pid);
            self.links.insert(pid, socket);
            connection.waiting.drain(..).for_each(|request| self.server.send(pid, request));
        }
    }

    /// Chooses any idle session, as the application's transactions shuffle them, or starts one.
    fn free_session(&mut self, now: Duration) -> Option<Pid> {
        let primary = self.server.primary()?;
        let idle = self.server.sessions.values().filter(|session| {
            session.node == primary
                && session.input.is_empty()
                && !self.links.contains_key(&session.pid)
        });
        let idle: Vec<Pid> = idle.map(|session| session.pid).collect();
        if idle.len() < 2 {
            return self.server.start_session(primary, now).ok();
        }
        Some(self.server.rng.pick(&idle))
    }

    pub(super) fn take_back(&mut self, pid: Pid, socket: SocketId) {
        self.links.remove(&pid);
        if let Some(connection) = self.connections.get_mut(&socket) {
            connection.session = None;
        }
    }

    /// Kills the pooler, which is back at `until`.
    pub(super) fn restart_pooler(&mut self, until: Duration) {
        let Some(pool) = &mut self.pool else { return };
        pool.down_until = pool.down_until.max(until);
        pool.queue.clear();
        self.sockets_of(0).into_iter().for_each(|socket| self.close(socket, None));
        let sessions = self.server.sessions.values_mut();
        sessions.for_each(|session| session.input.push_back(Request::Terminate));
    }
}
