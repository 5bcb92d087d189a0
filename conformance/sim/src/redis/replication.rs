//! Asynchronous replication, `WAIT`, and fail-overs.

use std::time::Duration;

use super::resp::Reply;
use super::{Redis, State, Timer, Topology};
use crate::io::Io;
use crate::ms;
use crate::network::{NodeId, SocketId};

/// A primary and its replica.
#[derive(Debug)]
pub(super) struct Shard {
    pub(super) primary: NodeId,
    /// `None` from a promotion until the former primary has become a replica.
    pub(super) replica: Option<NodeId>,
    /// The number of fail-overs.
    pub(super) epoch: usize,
    /// Until when the replica gets nothing.
    pub(super) cut_until: Duration,
    /// Until when a fault has a server of the shard down, or fails it over.
    pub(super) busy_until: Duration,
    /// Until when the primary lacks the replicas that `min-replicas-to-write` asks for.
    pub(super) refuses_writes_until: Duration,
    /// The last write that the replica has.
    synced: u64,
}

impl Shard {
    pub(super) fn new(primary: NodeId, replica: Option<NodeId>) -> Self {
        Self {
            primary,
            replica,
            epoch: 0,
            cut_until: Duration::ZERO,
            busy_until: Duration::ZERO,
            refuses_writes_until: Duration::ZERO,
            synced: 0,
        }
    }
}

impl Redis {
    /// The running replica of a server.
    pub(super) fn replica_of(&self, node: NodeId) -> Option<NodeId> {
        let shard = &self.shards[self.servers[node].shard];
        shard.replica.filter(|&one| shard.primary == node && self.servers[one].state == State::Up)
    }

    pub(super) fn refuses_writes(&self, node: NodeId, now: Duration) -> bool {
        now < self.shards[self.servers[node].shard].refuses_writes_until
    }

    /// Makes a single server a replica that keeps its data, or a primary again. Its connections end, as
    /// a provider's do when the role behind an address changes.
    pub(super) fn set_lone_role(&mut self, io: &mut Io, node: NodeId, is_primary: bool) {
        self.servers[node].is_primary = is_primary;
        if is_primary {
            self.servers[node].history.promote();
        }
        self.sockets_of(node).into_iter().for_each(|socket| self.close(io, socket));
    }

    pub(super) fn schedule_sync(&mut self, io: &mut Io, shard: usize) {
        let timer = Timer::Sync { shard };
        if self.shards[shard].replica.is_some() && !self.timers.iter().any(|(_, of)| *of == timer) {
            self.timers
                .push((self.shards[shard].cut_until.max(io.now) + io.rng.millis(0..4), timer));
        }
    }

    /// Gives the replica all that its primary has.
    pub(super) fn sync(&mut self, io: &mut Io, shard: usize) {
        let Shard { primary, cut_until, .. } = self.shards[shard];
        if io.now < cut_until {
            return self.schedule_sync(io, shard);
        }
        if let Some(replica) = self.replica_of(primary)
            && self.servers[primary].state == State::Up
        {
            let data = std::mem::take(self.keyspace(primary, io.now));
            self.keyspace(replica, io.now).go_back_to(&data);
            self.servers[primary].keyspace = data;
            self.shards[shard].synced = self.writes;
            self.end_waits(io);
        }
    }

    pub(super) fn wait(
        &mut self,
        io: &Io,
        id: SocketId,
        node: NodeId,
        timeout: usize,
    ) -> Option<Reply> {
        if !self.servers[node].is_primary {
            return Some(Reply::error("ERR WAIT cannot be used with replica instances."));
        }
        if self.is_replicated(id) {
            return Some(Reply::Int(1));
        }
        let until = io.now + ms(timeout as u64);
        self.session(id).waits_until = Some(until);
        self.timers.push((until, Timer::WaitEnds));
        None
    }

    fn is_replicated(&self, id: SocketId) -> bool {
        let session = &self.sessions[&id];
        let shard = &self.shards[self.servers[session.node].shard];
        self.replica_of(session.node).is_some() && shard.synced >= session.last_write
    }

    /// Replies to each `WAIT` that is satisfied, has timed out, or whose server has become a replica.
    pub(super) fn end_waits(&mut self, io: &mut Io) {
        let waiting = self.sessions.iter();
        let waiting = waiting.filter_map(|(&id, one)| Some((id, one.node, one.waits_until?)));
        for (id, node, until) in waiting.collect::<Vec<_>>() {
            let reply = if !self.servers[node].is_primary {
                Reply::error(
                    "UNBLOCKED force unblock from blocking operation, instance state changed",
                )
            } else if self.is_replicated(id) || until <= io.now {
                Reply::Int(self.is_replicated(id).into())
            } else {
                continue;
            };
            io.note_on(id, || format!("WAIT -> {reply}"));
            self.send(io, id, &reply);
            self.session(id).waits_until = None;
            self.serve(io, id);
        }
    }

    /// Makes a shard's replica its primary. The former primary doesn't know of that yet.
    pub fn promote(&mut self, io: &mut Io, shard: usize) {
        let Some(replica) = self.shards[shard].replica.take() else { return };
        (self.shards[shard].primary, self.shards[shard].synced) = (replica, 0);
        self.shards[shard].epoch += 1;
        self.servers[replica].is_primary = true;
        self.servers[replica].history.promote();
        self.disconnect_for_new_role(io, replica);
        self.note_unseen_promotion(io, replica);
        for index in 0..self.sentinels.len() {
            self.timers.push((io.now + io.rng.millis(0..300), Timer::SentinelLearns(index)));
        }
    }

    /// Makes a former primary the replica of its successor. It loses the writes that only it has.
    pub(super) fn demote(&mut self, io: &mut Io, node: NodeId) {
        let shard = self.servers[node].shard;
        self.servers[node].is_primary = false;
        (self.shards[shard].replica, self.shards[shard].cut_until) = (Some(node), io.now);
        self.disconnect_for_new_role(io, node);
        self.end_waits(io);
        self.end_foreign_subscriptions(io, node);
        self.sync(io, shard);
    }

    /// Sentinels disconnect the clients of a server whose role they change.
    fn disconnect_for_new_role(&mut self, io: &mut Io, node: NodeId) {
        if self.topology == Topology::Sentinel {
            self.sockets_of(node).into_iter().for_each(|socket| self.close(io, socket));
        }
    }
}
