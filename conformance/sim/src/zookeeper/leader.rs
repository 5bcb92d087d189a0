//! The leader: it orders the writes, pings its followers, and decides when sessions expire.

use std::collections::BTreeMap;
use std::time::Duration;

use super::links::Message;
use super::tree::{Submission, Transaction, Tree};
use super::wire::{self, SessionId, Write};
use super::{Ensemble, Role};
use crate::io::{Io, START};
use crate::ms;
use crate::network::NodeId;

#[derive(Debug)]
pub(super) struct Leader {
    /// The followers, and when the last message of each arrived.
    pub(super) followers: BTreeMap<NodeId, Duration>,
    /// The sessions that are alive. One leaves as soon as its end is proposed.
    sessions: BTreeMap<SessionId, Session>,
    tick_ms: u64,
    next_ping: Duration,
    next_container_check: Duration,
}

#[derive(Debug)]
struct Session {
    timeout_ms: u64,
    expires_at: Duration,
    /// The server that may submit the session's writes; `None` after an election.
    owner: Option<NodeId>,
}

impl Leader {
    /// Creates a new leader's state, in which each session has its whole timeout again.
    pub(super) fn new(tree: &Tree, tick_ms: u64, now: Duration) -> Self {
        let mut leader = Self {
            followers: BTreeMap::new(),
            sessions: BTreeMap::new(),
            tick_ms,
            next_ping: now,
            next_container_check: now,
        };
        for (&session, &timeout_ms) in &tree.sessions {
            leader.track(session, timeout_ms, now);
        }
        leader
    }

    fn track(&mut self, session: SessionId, timeout_ms: u64, now: Duration) {
        self.sessions.insert(session, Session { timeout_ms, expires_at: now, owner: None });
        self.touch(session, now);
    }

    /// Restarts a session's timeout. Sessions expire only at multiples of the tick.
    pub(super) fn touch(&mut self, session: SessionId, now: Duration) {
        if let Some(session) = self.sessions.get_mut(&session) {
            let end = u64::try_from(now.as_millis()).unwrap_or(0) + session.timeout_ms;
            session.expires_at = ms((end / self.tick_ms + 1) * self.tick_ms);
        }
    }

    pub(super) fn next_timeout(&self) -> Duration {
        self.sessions.values().map(|session| session.expires_at).fold(self.next_ping, Ord::min)
    }

    /// Checks the session of a write from the server `from`, and returns the error, if any.
    fn admit(
        &mut self,
        submission: &Submission,
        from: NodeId,
        now: Duration,
    ) -> Option<wire::Code> {
        match submission.write {
            _ if submission.origin.is_none() => {}
            Write::CreateSession { timeout_ms } => self.track(submission.session, timeout_ms, now),
            Write::CloseSession => _ = self.sessions.remove(&submission.session),
            _ => {
                let Some(session) = self.sessions.get_mut(&submission.session) else {
                    return Some(wire::SESSION_EXPIRED);
                };
                return (*session.owner.get_or_insert(from) != from).then_some(wire::SESSION_MOVED);
            }
        }
        None
    }
}

impl Ensemble {
    pub(super) fn leader(&mut self, node: NodeId) -> &mut Leader {
        match &mut self.servers[node].role {
            Role::Leading(leader) => leader,
            role => panic!("node {node} doesn't lead: {role:?}"),
        }
    }

    /// Handles a message from a follower, or from the leader's own clients.
    pub(super) fn handle_as_leader(
        &mut self,
        io: &mut Io,
        node: NodeId,
        from: NodeId,
        message: Message,
    ) {
        let leader = self.leader(node);
        match leader.followers.get_mut(&from) {
            Some(last_message) => *last_message = io.now,
            None if from == node => {}
            None => return,
        }
        match message {
            // A write that a follower forwards doesn't count as activity of its session.
            Message::Request(submission) => self.propose(io, node, from, submission),
            // Of three servers, the leader and one follower are a quorum.
            Message::Ack(zxid) => {
                if zxid > self.servers[node].tree.zxid {
                    self.broadcast(io, node, &Message::Commit(zxid));
                    self.commit(io, node, zxid);
                }
            }
            Message::Revalidate(socket, session) => {
                leader.touch(session, io.now);
                let is_alive = leader.sessions.get_mut(&session).map(|it| it.owner = Some(from));
                if from == node {
                    self.finish_handshake(io, socket, is_alive.is_some());
                } else {
                    self.send(io, node, from, Message::Revalidated(socket, is_alive.is_some()));
                }
            }
            Message::Activity(sessions) => {
                for session in sessions {
                    leader.touch(session, io.now);
                }
            }
            Message::Closed => _ = leader.followers.remove(&from),
            message => panic!("a leader got {message:?}"),
        }
    }

    /// Proposes a write that no client has sent.
    pub(super) fn propose_own(
        &mut self,
        io: &mut Io,
        node: NodeId,
        session: SessionId,
        write: Write,
    ) {
        self.propose(io, node, node, Submission { session, origin: None, write });
    }

    fn propose(&mut self, io: &mut Io, node: NodeId, from: NodeId, submission: Submission) {
        let transaction = Transaction {
            zxid: self.servers[node].last_zxid() + 1,
            time_ms: i64::try_from((START + io.now).as_millis()).unwrap_or(0),
            refusal: self.leader(node).admit(&submission, from, io.now),
            submission,
        };
        self.servers[node].uncommitted.push_back(transaction.clone());
        self.broadcast(io, node, &Message::Proposal(transaction));
    }

    pub(super) fn broadcast(&mut self, io: &mut Io, node: NodeId, message: &Message) {
        for follower in self.leader(node).followers.keys().copied().collect::<Vec<_>>() {
            self.send(io, node, follower, message.clone());
        }
    }

    pub(super) fn handle_leader_timeout(&mut self, io: &mut Io, node: NodeId) {
        let (now, sync_limit, interval) = (io.now, self.sync_limit, self.container_check_interval);
        let leader = self.leader(node);
        let expired = remove_where(&mut leader.sessions, |session| session.expires_at <= now);
        for session in expired {
            io.note(|| format!("servers: node {node} expires the session {session}"));
            self.propose_own(io, node, session, Write::CloseSession);
        }
        let leader = self.leader(node);
        if leader.next_ping > now {
            return;
        }
        leader.next_ping = now + ms(leader.tick_ms / 2);
        let silent = remove_where(&mut leader.followers, |last| *last + sync_limit < now);
        for follower in silent {
            self.send(io, node, follower, Message::Closed);
        }
        let leader = self.leader(node);
        if leader.followers.is_empty() {
            return self.leave_quorum(io, node, "it has no followers");
        }
        if leader.next_container_check <= now {
            leader.next_container_check = now + interval;
            for path in self.servers[node].tree.emptied_containers() {
                self.propose_own(io, node, 0, Write::DeleteContainer(path));
            }
        }
        self.broadcast(io, node, &Message::Ping);
    }
}

/// Removes the entries that `is_meant` selects, and returns their keys.
fn remove_where<K: Ord + Copy, V>(
    map: &mut BTreeMap<K, V>,
    is_meant: impl Fn(&V) -> bool,
) -> Vec<K> {
    let keys = map.iter().filter(|(_, value)| is_meant(value)).map(|(&key, _)| key).collect();
    map.retain(|_, value| !is_meant(value));
    keys
}
