//! A cluster's slots: who serves them, the redirects, and a slot's move to another shard.

use std::collections::BTreeMap;
use std::time::Duration;

use fencelock::model::slot_of;

use super::resp::Reply;
use super::{HOST, Redis, Topology, port_of};
use crate::io::Io;
use crate::network::NodeId;

const SLOTS: usize = 16_384;
/// The first slot of each shard at the start.
const FIRST_SLOTS: [usize; 3] = [0, 5_461, 10_923];
const TRYAGAIN: &str = "TRYAGAIN Multiple keys request during rehashing of slot";

#[derive(Debug, Default)]
pub(super) struct Slots {
    /// The shards of the slots that have moved, or are moving from there.
    moved: BTreeMap<usize, usize>,
    /// The slot that is moving, and its new shard.
    moving: Option<(usize, usize)>,
}

pub(super) fn slot_of_key(key: &[u8]) -> usize {
    slot_of(&String::from_utf8_lossy(key))
}

impl Slots {
    pub(super) fn shard_of(&self, slot: usize) -> usize {
        let first_owner = || FIRST_SLOTS.iter().rposition(|&first| first <= slot).unwrap_or(0);
        self.moved.get(&slot).copied().unwrap_or_else(first_owner)
    }

    /// The shard of a slot, and the one that it is moving to.
    pub(super) fn shards_of(&self, slot: usize) -> (usize, Option<usize>) {
        (self.shard_of(slot), self.moving.filter(|(moving, _)| *moving == slot).map(|(_, to)| to))
    }

    /// The slots that have moved, and that this shard neither has nor is importing.
    pub(super) fn moved_elsewhere(&self, shard: usize) -> Vec<usize> {
        let is_elsewhere = |&slot: &usize| {
            let (owner, importer) = self.shards_of(slot);
            owner != shard && importer != Some(shard)
        };
        self.moved.keys().copied().filter(is_elsewhere).collect()
    }

    pub(super) fn has_moved(&self) -> bool {
        !self.moved.is_empty()
    }

    /// The shard of a lock whose slot has never moved.
    pub(super) fn fixed_shard_of(&self, lock: &str) -> Option<usize> {
        let slot = slot_of(lock);
        (!self.moved.contains_key(&slot)).then(|| self.shard_of(slot))
    }
}

impl Redis {
    /// The primary of a shard, as a node sees it. A former primary names itself until it is demoted.
    fn primary_seen_by(&self, node: NodeId, shard: usize) -> NodeId {
        let server = &self.servers[node];
        if server.is_primary && server.shard == shard { node } else { self.shards[shard].primary }
    }

    fn redirect_to(&self, code: &str, node: NodeId, slot: usize, shard: usize) -> Reply {
        Reply::Error(format!("{code} {slot} {HOST}:{}", port_of(self.primary_seen_by(node, shard))))
    }

    /// The error with which a node refuses a script for these keys, if it does.
    pub(super) fn redirect(
        &mut self,
        node: NodeId,
        keys: &[&[u8]],
        is_asking: bool,
        now: Duration,
    ) -> Option<Reply> {
        let slot = slot_of_key(keys.first().filter(|_| self.topology == Topology::Cluster)?);
        if keys.iter().any(|key| slot_of_key(key) != slot) {
            return Some(Reply::error("CROSSSLOT Keys in request don't hash to the same slot"));
        }
        let (owner, target) = self.slots.shards_of(slot);
        let keyspace = self.keyspace(node, now);
        let missing = keys.iter().filter(|key| keyspace.entry(key).is_none()).count();
        let is_owner = self.primary_seen_by(node, owner) == node;
        match target {
            Some(to) if is_owner && missing == keys.len() => {
                Some(self.redirect_to("ASK", node, slot, to))
            }
            Some(_) if is_owner && missing > 0 => Some(Reply::error(TRYAGAIN)),
            Some(to) if is_asking && self.primary_seen_by(node, to) == node => {
                (keys.len() > 1 && missing > 0).then(|| Reply::error(TRYAGAIN))
            }
            _ => (!is_owner).then(|| self.redirect_to("MOVED", node, slot, owner)),
        }
    }

    /// The redirect for a shard channel, which any node of the slot's shard serves.
    pub(super) fn redirect_channel(&self, node: NodeId, channel: &[u8]) -> Option<Reply> {
        let slot = slot_of_key(channel);
        let owner = self.slots.shard_of(slot);
        (self.servers[node].shard != owner).then(|| self.redirect_to("MOVED", node, slot, owner))
    }

    pub(super) fn cluster_slots(&self, node: NodeId) -> Reply {
        let moved = self.slots.moved.keys().flat_map(|&slot| [slot, slot + 1]);
        let mut bounds: Vec<usize> = FIRST_SLOTS.into_iter().chain(moved).chain([SLOTS]).collect();
        bounds.sort_unstable();
        bounds.dedup();
        let range = |bounds: &[usize]| {
            let primary = self.primary_seen_by(node, self.slots.shard_of(bounds[0]));
            let address = Reply::List(vec![Reply::text(HOST), Reply::count(port_of(primary))]);
            Reply::List(vec![Reply::count(bounds[0]), Reply::count(bounds[1] - 1), address])
        };
        Reply::List(bounds.windows(2).map(range).collect())
    }

    /// Begins to move a slot to a shard.
    pub fn begin_move(&mut self, slot: usize, to: usize) {
        self.slots.moved.insert(slot, self.slots.shard_of(slot));
        self.slots.moving = Some((slot, to));
    }

    /// Moves one key of the moving slot. Returns whether there was one.
    pub fn move_key(&mut self, io: &mut Io) -> bool {
        let Some((slot, to)) = self.slots.moving else { return false };
        let from = self.slots.shard_of(slot);
        let source = self.keyspace(self.shards[from].primary, io.now);
        let keys = source.keys().filter(|(key, _)| slot_of_key(key) == slot);
        let mut keys: Vec<_> = keys.map(|(key, entry)| (key.clone(), entry.clone())).collect();
        if keys.is_empty() {
            return false;
        }
        let (key, entry) = keys.swap_remove(io.rng.index(keys.len()));
        source.delete(&key);
        self.keyspace(self.shards[to].primary, io.now).restore(key, entry);
        self.schedule_sync(io, from);
        self.schedule_sync(io, to);
        true
    }

    /// Counts the keys of the moving slot that both servers have, if this node is the new one.
    pub(super) fn count_copied_keys(&self, node: NodeId) -> usize {
        let Some((slot, _)) = self.slots.moving.filter(|(_, to)| self.shards[*to].primary == node)
        else {
            return 0;
        };
        let source = &self.servers[self.shards[self.slots.shard_of(slot)].primary].keyspace;
        let keys = self.servers[node].keyspace.keys().filter(|(key, _)| slot_of_key(key) == slot);
        keys.filter(|(key, _)| source.entry(key).is_some()).count()
    }

    /// Moves the remaining keys, and gives the slot to its new shard.
    pub fn end_move(&mut self, io: &mut Io) {
        while self.move_key(io) {}
        let Some((slot, to)) = self.slots.moving.take() else { return };
        self.slots.moved.insert(slot, to);
        for node in 0..self.servers.len() {
            self.end_foreign_subscriptions(io, node);
        }
    }

    /// Ends the subscriptions to shard channels whose slot is on another shard.
    pub(super) fn end_foreign_subscriptions(&mut self, io: &mut Io, node: NodeId) {
        for socket in self.sockets_of(node) {
            for channel in self.sessions[&socket].shard_channels.clone() {
                if self.redirect_channel(node, &channel).is_some() {
                    let message = self.unsubscribe_shard(socket, node, &channel);
                    io.note_on(socket, || message.to_string());
                    self.send(io, socket, &message);
                }
            }
        }
    }
}
