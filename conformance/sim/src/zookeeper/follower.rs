//! A follower: it applies the leader's transactions, and reports its clients' activity.

use std::collections::BTreeSet;
use std::time::Duration;

use super::links::Message;
use super::wire::SessionId;
use super::{Ensemble, Role};
use crate::io::Io;
use crate::network::NodeId;

#[derive(Debug)]
pub(super) struct Follower {
    pub(super) leader: NodeId,
    /// When the leader's last message arrived. The follower serves until `syncLimit` after that.
    pub(super) last_message: Duration,
    /// The sessions that have sent a request since the leader's last ping.
    pub(super) active: BTreeSet<SessionId>,
}

impl Ensemble {
    /// Records that a server has received a request of a session.
    pub(super) fn note_activity(&mut self, io: &Io, node: NodeId, session: SessionId) {
        match &mut self.servers[node].role {
            Role::Following(follower) => _ = follower.active.insert(session),
            Role::Leading(leader) => leader.touch(session, io.now),
            Role::Down | Role::Looking => {}
        }
    }

    pub(super) fn handle_as_follower(
        &mut self,
        io: &mut Io,
        node: NodeId,
        leader: NodeId,
        message: Message,
    ) {
        let Role::Following(follower) = &mut self.servers[node].role else { return };
        follower.last_message = io.now;
        match message {
            Message::Proposal(transaction) => {
                self.send(io, node, leader, Message::Ack(transaction.zxid));
                self.servers[node].uncommitted.push_back(transaction);
            }
            Message::Commit(zxid) => self.commit(io, node, zxid),
            Message::Revalidated(socket, is_alive) => self.finish_handshake(io, socket, is_alive),
            Message::Ping => {
                let active = std::mem::take(&mut follower.active);
                self.send(io, node, leader, Message::Activity(active));
            }
            Message::Closed => self.leave_quorum(io, node, "its leader has closed the connection"),
            message => panic!("a follower got {message:?}"),
        }
    }

    /// Applies a server's transactions up to `zxid`.
    pub(super) fn commit(&mut self, io: &mut Io, node: NodeId, zxid: i64) {
        while self.servers[node].uncommitted.front().is_some_and(|next| next.zxid <= zxid)
            && let Some(transaction) = self.servers[node].uncommitted.pop_front()
        {
            self.apply(io, node, &transaction);
        }
    }
}
