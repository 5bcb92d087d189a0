//! Takes the clients' connections, and connects each to a session: its own, or one of a pool.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::database::{Database, Pid};
use super::pool::Pool;
use super::server::{self, Call, Server, State};
use super::wire::{Error, Output, Request, take_request};
use crate::network::{NodeId, SocketId};
use crate::passwords;
use crate::rng::Rng;

/// The process id that the pooler reports at each login. No session has it.
const INVENTED_PID: Pid = 7;

/// The servers as their clients see them. It has no network and no clock of its own.
#[derive(Debug)]
pub struct Endpoint {
    pub(super) server: Server,
    /// The pooler's state, if clients connect to one.
    pub(super) pool: Option<Pool>,
    pub(super) connections: BTreeMap<SocketId, Connection>,
    /// The connection that each session serves, or has served until its client left.
    pub(super) links: BTreeMap<Pid, SocketId>,
    /// The number of the oldest valid password; `None` if logins need none.
    pub(super) oldest_password: Option<usize>,
    events: VecDeque<(SocketId, Event)>,
}

#[derive(Debug, Default)]
pub(super) struct Connection {
    node: NodeId,
    input: Vec<u8>,
    /// The messages that wait for a session of the pool.
    pub(super) waiting: Vec<Request>,
    pub(super) session: Option<Pid>,
}

/// What has happened on a connection.
#[derive(Debug)]
pub enum Event {
    /// The server has sent these bytes.
    Sent(Vec<u8>),
    /// The server has closed the connection.
    Closed,
    /// The server has run a function.
    Called(Call),
}

impl Endpoint {
    /// Creates the servers of a database, with or without a pooler in transaction mode.
    pub fn new(database: Database, has_pooler: bool, rng: &mut Rng) -> Self {
        Self {
            server: Server::new(database, Rng::new(rng.bits(), 0)),
            pool: has_pooler.then(|| Pool::new(rng.one_in(2))),
            connections: BTreeMap::new(),
            links: BTreeMap::new(),
            oldest_password: None,
            events: VecDeque::new(),
        }
    }

    /// The primary's database.
    pub fn database(&mut self) -> &mut Database {
        &mut self.server.database
    }

    /// Handles a new connection, and returns whether it is accepted.
    pub fn accept(&mut self, node: NodeId, socket: SocketId, now: Duration) -> bool {
        let is_up = match &self.pool {
            Some(pool) => now >= pool.down_until,
            None => self.server.nodes[node] != State::Down,
        };
        if is_up {
            self.connections.insert(socket, Connection { node, ..Connection::default() });
        }
        is_up
    }

    /// Handles bytes from a client. [`poll_event`](Self::poll_event) gives the response.
    pub fn receive(&mut self, socket: SocketId, bytes: &[u8], now: Duration) {
        if let Some(connection) = self.connections.get_mut(&socket) {
            connection.input.extend_from_slice(bytes);
        }
        while let Some(connection) = self.connections.get_mut(&socket)
            && let Some(request) = take_request(&mut connection.input)
        {
            self.handle_request(socket, request, now);
        }
    }

    /// Handles the end of a connection. The server still runs the requests that it has received.
    pub fn hang_up(&mut self, socket: SocketId, now: Duration) {
        self.handle_request(socket, Request::Terminate, now);
    }

    pub(super) fn handle_request(&mut self, socket: SocketId, request: Request, now: Duration) {
        let Some(connection) = self.connections.get_mut(&socket) else { return };
        match (request, connection.session, &mut self.pool) {
            (Request::Tls, ..) => self.events.push_back((socket, Event::Sent(b"N".to_vec()))),
            (Request::Startup, ..) if self.oldest_password.is_some() => {
                let mut output = Output::default();
                output.request_password();
                self.events.push_back((socket, Event::Sent(output.0)));
            }
            (Request::Password(password), ..)
                if !passwords::is_valid(password.as_bytes(), self.oldest_password.unwrap_or(0)) =>
            {
                let refusal = Error("28P01", "password authentication failed for user \"app\"");
                self.close(socket, Some(refusal));
            }
            (Request::Startup | Request::Password(_), ..) => self.log_in(socket, now),
            (request, Some(pid), _) => self.server.send(pid, request),
            (Request::Terminate, None, _) if connection.waiting.is_empty() => {
                self.close(socket, None);
            }
            // PgBouncer doesn't read from a waiting client, and so sees its end only once it has a session.
            (request, None, Some(pool)) => {
                if connection.waiting.is_empty() {
                    pool.enqueue(socket, now);
                }
                connection.waiting.push(request);
            }
            (request, None, None) => panic!("{request:?} comes before the login"),
        }
    }

    fn log_in(&mut self, socket: SocketId, now: Duration) {
        let Some(connection) = self.connections.get_mut(&socket) else { return };
        let pid = match &self.pool {
            Some(pool) if now < pool.full_until => {
                Err(Error("08P01", "no more connections allowed (max_client_conn)"))
            }
            Some(_) => Ok(INVENTED_PID),
            None => self.server.start_session(connection.node, now).inspect(|&pid| {
                connection.session = Some(pid);
                self.links.insert(pid, socket);
            }),
        };
        match pid {
            Ok(pid) => {
                let mut output = Output::default();
                output.welcome(pid);
                self.events.push_back((socket, Event::Sent(output.0)));
            }
            Err(error) => self.close(socket, Some(error)),
        }
    }

    /// Closes a connection. Its session ends after the requests that it has received.
    pub(super) fn close(&mut self, socket: SocketId, error: Option<Error>) {
        let Some(connection) = self.connections.remove(&socket) else { return };
        if let Some(pid) = connection.session {
            self.server.send(pid, Request::Terminate);
        }
        if let Some(error) = error {
            let mut output = Output::default();
            output.error("FATAL", error);
            self.events.push_back((socket, Event::Sent(output.0)));
        }
        self.events.push_back((socket, Event::Closed));
    }

    /// The connections to a node, or to the pooler as node 0.
    pub(super) fn sockets_of(&self, node: NodeId) -> Vec<SocketId> {
        let connections = self.connections.iter().filter(|(_, connection)| connection.node == node);
        connections.map(|(&socket, _)| socket).collect()
    }

    /// When [`poll_event`](Self::poll_event) has more to do without further input.
    pub fn next_timeout(&self) -> Duration {
        self.server.next_timeout().min(self.next_loan())
    }

    /// Runs what is due, and returns the next event.
    pub fn poll_event(&mut self, now: Duration) -> Option<(SocketId, Event)> {
        while self.events.is_empty() {
            if let Some((pid, event)) = self.server.events.pop_front() {
                self.handle_session_event(pid, event);
            } else if self.next_timeout() <= now {
                self.lend_sessions(now);
                self.server.run(now);
            } else {
                break;
            }
        }
        self.events.pop_front()
    }

    fn handle_session_event(&mut self, pid: Pid, event: server::Event) {
        let Some(&socket) = self.links.get(&pid) else { return };
        let is_open = self.connections.contains_key(&socket);
        match event {
            server::Event::Called(call) => self.events.push_back((socket, Event::Called(call))),
            server::Event::Sent(bytes) if is_open => {
                self.events.push_back((socket, Event::Sent(bytes)));
            }
            server::Event::Idle if is_open && self.pool.is_some() => self.take_back(pid, socket),
            server::Event::Ended => {
                self.links.remove(&pid);
                let error = self.pool.as_ref().map(|_| Error("08P01", "server conn crashed?"));
                self.close(socket, error);
            }
            _ => {}
        }
    }
}
