//! The connections between the servers. Each delivers its messages in order.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use super::tree::{Submission, Transaction};
use super::wire::SessionId;
use super::{Ensemble, SIZE};
use crate::io::Io;
use crate::network::{NodeId, SocketId};

#[derive(Clone, Debug)]
pub(super) enum Message {
    Request(Submission),
    Proposal(Transaction),
    Ack(i64),
    Commit(i64),
    /// A client wants to resume its session on this connection.
    Revalidate(SocketId, SessionId),
    /// Whether that session is alive.
    Revalidated(SocketId, bool),
    Ping,
    /// The answer to a ping: the sessions that were active since the last one.
    Activity(BTreeSet<SessionId>),
    /// The sender has closed the connection.
    Closed,
}

/// The messages on their way from each server to each other, with their times of arrival.
pub(super) type Links = [[VecDeque<(Duration, Message)>; SIZE]; SIZE];

impl Ensemble {
    pub(super) fn send(&mut self, io: &mut Io, from: NodeId, to: NodeId, message: Message) {
        let (lag, lags_until) = self.servers[to].lag;
        let lag = if io.now < lags_until && self.leader_of(to) == Some(from) {
            lag
        } else {
            Duration::ZERO
        };
        let arrival = io.now + Duration::from_micros(io.rng.number(100..1_500)) + lag;
        self.links[from][to].push_back((arrival, message));
    }

    /// Sends a message to a server's leader, which may be the server itself.
    pub(super) fn send_to_leader(&mut self, io: &mut Io, node: NodeId, message: Message) {
        match self.leader_of(node) {
            Some(leader) if leader == node => self.handle_as_leader(io, node, node, message),
            Some(leader) => self.send(io, node, leader, message),
            None => {}
        }
    }

    /// When the next message arrives, with its sender and its receiver. TCP sends again what a
    /// partition has dropped.
    pub(super) fn next_message(&self) -> Option<(Duration, NodeId, NodeId)> {
        let mut next = None;
        for (from, links) in self.links.iter().enumerate() {
            for (to, link) in links.iter().enumerate() {
                let Some((arrival, _)) = link.front() else { continue };
                let at = self.servers[to].reachable_at().max(self.servers[from].cut_until);
                let this = (at.max(*arrival), from, to);
                next = Some(next.map_or(this, |earlier| this.min(earlier)));
            }
        }
        next
    }

    pub(super) fn deliver(&mut self, io: &mut Io, from: NodeId, to: NodeId) {
        let Some((_, message)) = self.links[from][to].pop_front() else { return };
        match self.leader_of(to) {
            Some(leader) if leader == to => self.handle_as_leader(io, to, from, message),
            Some(leader) if leader == from => self.handle_as_follower(io, to, from, message),
            _ => {}
        }
    }
}
