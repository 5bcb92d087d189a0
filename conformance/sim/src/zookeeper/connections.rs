//! How a server serves its clients: handshakes, the order of responses, and watches.

use std::collections::{BTreeSet, VecDeque};

use super::links::Message;
use super::tree::{Submission, Transaction};
use super::wire::{self, Handshake, Read, Request, Response, SessionId, Write};
use super::{Ensemble, Role};
use crate::io::Io;
use crate::network::{NodeId, SocketId};
use crate::workload::ELECTION;

/// A server's state of one client's connection.
#[derive(Debug, Default)]
pub(super) struct Connection {
    pub(super) node: NodeId,
    pub(super) input: Vec<u8>,
    /// 0 until the handshake has arrived.
    session: SessionId,
    timeout_ms: u64,
    /// Whether the handshake was answered. Until then, the server reads nothing else.
    is_established: bool,
    /// The requests without a response, with their ids. A read waits for the writes before it.
    requests: VecDeque<(i32, Request)>,
    watches: BTreeSet<String>,
}

impl Ensemble {
    pub(super) fn is_connected(&self, session: SessionId) -> bool {
        self.connections.values().any(|connection| connection.session == session)
    }

    /// Handles the complete messages in a connection's input.
    pub(super) fn serve(&mut self, io: &mut Io, socket: SocketId) {
        while let Some(connection) = self.connections.get_mut(&socket)
            && (connection.is_established || connection.session == 0)
            && let Some(message) = wire::take_message(&mut connection.input)
        {
            let (node, session) = (connection.node, connection.session);
            if session == 0 {
                self.handle_handshake(io, node, socket, &wire::parse_handshake(&message));
                continue;
            }
            let (xid, request) = wire::parse_request(&message);
            if matches!(request, Request::Login) {
                io.send(socket, wire::response(xid, 0, &Response::Done));
                continue;
            }
            connection.requests.push_back((xid, request.clone()));
            self.note_activity(io, node, session);
            match request {
                Request::Write(write) => {
                    let submission = Submission { session, origin: Some(socket), write };
                    self.send_to_leader(io, node, Message::Request(submission));
                }
                _ => self.answer_reads(io, socket),
            }
        }
    }

    fn handle_handshake(&mut self, io: &mut Io, node: NodeId, socket: SocketId, hello: &Handshake) {
        let server = &self.servers[node];
        if matches!(server.role, Role::Looking) {
            return self.close(io, socket, "the server has no leader");
        }
        if hello.last_zxid > server.tree.zxid {
            return self.close(io, socket, "the client has seen later transactions");
        }
        let timeout_ms = hello.timeout_ms.clamp(2 * self.tick_ms, 20 * self.tick_ms);
        let (session, message) = if hello.session == 0 {
            let (session, write) = (i64::from(socket) + 1, Write::CreateSession { timeout_ms });
            (session, Message::Request(Submission { session, origin: Some(socket), write }))
        } else {
            assert_eq!(hello.password, wire::password_of(hello.session), "a wrong password");
            self.close_all(io, node, Some(hello.session), "the session has a new connection");
            (hello.session, Message::Revalidate(socket, hello.session))
        };
        io.note_on(socket, || format!("handshake for the session {session}"));
        if let Some(connection) = self.connections.get_mut(&socket) {
            (connection.session, connection.timeout_ms) = (session, timeout_ms);
        }
        self.send_to_leader(io, node, message);
    }

    /// Answers a handshake, after the leader has decided whether the session is alive.
    pub(super) fn finish_handshake(&mut self, io: &mut Io, socket: SocketId, is_alive: bool) {
        let Some(connection) = self.connections.get_mut(&socket) else { return };
        if !is_alive {
            io.send(socket, wire::welcome(0, 0));
            return self.close(io, socket, "the session has expired");
        }
        connection.is_established = true;
        io.note_on(socket, || format!("welcome, with a timeout of {} ms", connection.timeout_ms));
        io.send(socket, wire::welcome(connection.session, connection.timeout_ms));
        self.serve(io, socket);
    }

    fn answer_reads(&mut self, io: &mut Io, socket: SocketId) {
        let Some(connection) = self.connections.get_mut(&socket) else { return };
        let tree = &self.servers[connection.node].tree;
        while let Some((_, Request::Read(read))) = connection.requests.front() {
            let response = tree.read(read);
            // An inspection also learns the leader from which of the queue's nodes are still there.
            if matches!(read, Read::Children(path) if path.ends_with(ELECTION))
                || matches!(read, Read::Data { path, watch: false } if path.contains(ELECTION))
            {
                io.observe_leader(|| tree.holder(ELECTION));
            }
            if let (Read::Data { path, watch: true }, Response::Data(..)) = (read, &response) {
                connection.watches.insert(path.clone());
            }
            connection.respond(io, socket, tree.zxid, &response);
        }
    }

    /// Applies a committed transaction on a server, and notifies that server's clients.
    pub(super) fn apply(&mut self, io: &mut Io, node: NodeId, transaction: &Transaction) {
        let (response, changes) = self.servers[node].tree.apply(transaction);
        for (event, path) in changes {
            for (&socket, connection) in &mut self.connections {
                if connection.node == node && connection.watches.remove(&path) {
                    io.note_on(socket, || format!("watch: {event:?} {path}"));
                    io.send(socket, wire::watch_event(event, &path));
                }
            }
        }
        let Submission { session, origin, write } = &transaction.submission;
        if let Some(socket) = *origin
            && let Some(connection) = self.connections.get_mut(&socket)
            && connection.node == node
        {
            let is_reported = self.reports_moved_sessions
                && matches!(write, Write::Multi(_) | Write::CreateAll(_));
            if matches!(write, Write::CreateSession { .. }) {
                self.finish_handshake(io, socket, true);
            } else if transaction.refusal == Some(wire::SESSION_MOVED) && !is_reported {
                self.close(io, socket, "the session has moved");
            } else {
                connection.respond(io, socket, transaction.zxid, &response);
                self.answer_reads(io, socket);
            }
        }
        if matches!(write, Write::CloseSession) {
            self.close_all(io, node, Some(*session), "the session has ended");
        }
    }

    /// Closes a server's connections: those of one session, or all.
    pub(super) fn close_all(
        &mut self,
        io: &mut Io,
        node: NodeId,
        session: Option<SessionId>,
        reason: &str,
    ) {
        let is_meant =
            |one: &Connection| one.node == node && session.is_none_or(|id| id == one.session);
        let meant = self.connections.iter().filter(|(_, connection)| is_meant(connection));
        for socket in meant.map(|(&socket, _)| socket).collect::<Vec<_>>() {
            self.close(io, socket, reason);
        }
    }

    fn close(&mut self, io: &mut Io, socket: SocketId, reason: &str) {
        io.note_on(socket, || format!("closed, as {reason}"));
        io.close(socket);
        self.connections.remove(&socket);
    }
}

impl Connection {
    pub(super) fn new(node: NodeId) -> Self {
        Self { node, ..Self::default() }
    }

    /// Responds to the oldest request.
    fn respond(&mut self, io: &mut Io, socket: SocketId, zxid: i64, response: &Response) {
        let Some((xid, request)) = self.requests.pop_front() else { return };
        io.note_on(socket, || wire::describe(&request, response));
        io.send(socket, wire::response(xid, zxid, response));
    }
}
