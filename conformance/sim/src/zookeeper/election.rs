//! Elections. The votes are not simulated: servers that reach each other agree after a short time,
//! and a new follower copies its leader's state at once.

use std::collections::BTreeSet;
use std::time::Duration;

use super::follower::Follower;
use super::leader::Leader;
use super::links::Message;
use super::{Ensemble, Role, SIZE};
use crate::io::Io;
use crate::network::NodeId;

impl Ensemble {
    /// Makes a server stop serving, and look for a leader.
    pub(super) fn leave_quorum(&mut self, io: &mut Io, node: NodeId, reason: &str) {
        io.note(|| format!("servers: node {node} stops serving, as {reason}"));
        match self.leader_of(node) {
            Some(leader) if leader == node => self.broadcast(io, node, &Message::Closed),
            Some(leader) => self.send(io, node, leader, Message::Closed),
            None => {}
        }
        self.servers[node].role = Role::Looking;
        self.close_all(io, node, None, "the server stops serving");
    }

    /// The reachable servers that look for a leader, and the reachable leader that they would join.
    fn electorate(&self, now: Duration) -> (Vec<NodeId>, Option<NodeId>) {
        let reachable = (0..SIZE).filter(|&node| self.servers[node].reachable_at() <= now);
        let is_looking = |&node: &NodeId| matches!(self.servers[node].role, Role::Looking);
        let is_current_leader = |&node: &NodeId| {
            self.leader_of(node) == Some(node) && self.servers[node].tree.zxid >> 32 == self.epoch
        };
        (reachable.clone().filter(is_looking).collect(), reachable.clone().find(is_current_leader))
    }

    /// Starts, cancels or ends an election, as the state of the servers requires.
    pub(super) fn run_election(&mut self, io: &mut Io) {
        let (looking, leader) = self.electorate(io.now);
        if looking.len() < if leader.is_some() { 1 } else { 2 } {
            self.election_ends = None;
            return;
        }
        // A server waits 200 ms for better votes.
        if *self.election_ends.get_or_insert_with(|| io.now + io.rng.millis(210..500)) > io.now {
            return;
        }
        self.election_ends = None;
        let best = looking.iter().copied().max_by_key(|&node| self.servers[node].last_zxid());
        let Some(leader) = leader.or_else(|| best.inspect(|&node| self.lead(io, node))) else {
            return;
        };
        for node in looking.into_iter().filter(|&node| node != leader) {
            self.follow(io, node, leader);
        }
    }

    /// Begins a new epoch, in which all transactions in the leader's log count as committed.
    pub(super) fn lead(&mut self, io: &mut Io, node: NodeId) {
        io.note(|| format!("servers: node {node} leads"));
        self.commit(io, node, i64::MAX);
        self.epoch += 1;
        if let Some(outage) = &self.outage {
            io.disturbances.0[outage.index].restarts_sessions = true;
        }
        let server = &mut self.servers[node];
        server.tree.zxid = self.epoch << 32;
        server.role = Role::Leading(Leader::new(&server.tree, self.tick_ms, io.now));
    }

    pub(super) fn follow(&mut self, io: &mut Io, node: NodeId, leader: NodeId) {
        io.note(|| format!("servers: node {node} follows node {leader}"));
        self.links[node][leader].clear();
        self.links[leader][node].clear();
        self.leader(leader).followers.insert(node, io.now);
        let follower = Follower { leader, last_message: io.now, active: BTreeSet::new() };
        self.servers[node].role = Role::Following(follower);
        let copy = (self.servers[leader].tree.clone(), self.servers[leader].uncommitted.clone());
        (self.servers[node].tree, self.servers[node].uncommitted) = copy;
        self.send(io, node, leader, Message::Ack(self.servers[node].last_zxid()));
    }

    /// The leader that can commit writes now, if there is one.
    pub(super) fn working_leader(&self, now: Duration) -> Option<NodeId> {
        let leader = self.electorate(now).1?;
        let Role::Leading(state) = &self.servers[leader].role else { return None };
        let is_working = |&node: &NodeId| {
            self.servers[node].reachable_at() <= now && self.leader_of(node) == Some(leader)
        };
        state.followers.keys().any(is_working).then_some(leader)
    }
}
