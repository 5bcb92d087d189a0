//! The ledgers in which the eviction guard lists its keys without an expiry: leases that fill a server
//! with such keys, and the check that they are swept once they have ended.

use std::time::Duration;

use fencelock::model::slot_of;
use fencelock_reference::{Bytes, Data, Entry, Keyspace};

use super::cluster::slot_of_key;
use super::holders::SLOT_RANGE;
use super::{Redis, Topology};
use crate::deployment::Deployment;
use crate::io::Io;
use crate::network::NodeId;
use crate::rng::Rng;

/// How the key of a ledger ends.
pub(super) const LEDGER_END: &[u8] = b"held:fl:w";
/// How many leases fill a server.
const FILLERS: usize = 6;
/// A lease that has ended at most this many ms before the last check may have missed the last sweep.
const SWEEP_AGE_MS: i64 = 60_000;

/// The ledger for a lock's slot, whose hash tag is the smallest number in that slot.
fn ledger_of_slot(lock: &str) -> String {
    let slot = slot_of(lock);
    let tag = (0..u32::MAX).find(|number| slot_of(&number.to_string()) == slot).unwrap_or(0);
    format!("fl:c:{{{tag}}}held:fl:w")
}

/// Stores what the guard writes for a lease that `ends` at a ms of the server's clock. The lock's own
/// key is evicted already. Returns the key of the lease's record.
fn store_lease(keyspace: &mut Keyspace, lock: &str, ledger: &str, ends: i64) -> Bytes {
    let token = Bytes::from(&b"fl1-AAAAAAAAAAAAAAAAAAAAAA"[..]);
    let ttl = ends - keyspace.now_ms();
    let text = format!("{} {ttl} {} ", keyspace.now_us(), token.escape_ascii());
    let record = Bytes::from(format!("{{{lock}}}:fl:f").as_bytes());
    let mut listed = match keyspace.entry(ledger) {
        Some(Entry { data: Data::Zset(listed), .. }) => listed.to_vec(),
        _ => Vec::new(),
    };
    listed.push((ends, record.clone()));
    listed.sort();
    let mut store = |key: &[u8], data| keyspace.restore(key.into(), Entry { data, expires: None });
    store(&record, Data::Text(text.as_bytes().into()));
    let lease = vec![(ends * SLOT_RANGE, token)];
    store(format!("{{{lock}}}:fl:h").as_bytes(), Data::Zset(lease.into()));
    store(ledger.as_bytes(), Data::Zset(listed.into()));
    record
}

/// The records that a key lists, if it is a ledger.
fn records_in<'a>((key, entry): (&Bytes, &'a Entry)) -> &'a [(i64, Bytes)] {
    match &entry.data {
        Data::Zset(records) if key.ends_with(LEDGER_END) => records,
        _ => &[],
    }
}

/// Whether the lease with this record lasts, or has ended only lately.
fn lasts(keyspace: &Keyspace, record: &[u8]) -> bool {
    let Some(stem) = record.strip_suffix(b"f") else { return false };
    match keyspace.entry([stem, b"h"].concat()) {
        Some(Entry { data: Data::Zset(ends), .. }) => {
            ends.iter().any(|(end, _)| keyspace.now_ms() - SWEEP_AGE_MS < end / SLOT_RANGE)
        }
        _ => false,
    }
}

impl Redis {
    /// Whether a key without an expiry may stay after the last sweep: a ledger lists it, and its lease
    /// still lasts. A ledger itself may list only such leases.
    pub(super) fn awaits_sweep(&self, node: NodeId, key: &Bytes, entry: &Entry) -> bool {
        let keyspace = &self.servers[node].keyspace;
        let may_stay = |ledger: &[u8], record: &[u8]| {
            lasts(keyspace, record) || !self.is_swept(ledger, record)
        };
        if key.ends_with(LEDGER_END) {
            return records_in((key, entry)).iter().all(|(_, record)| may_stay(key, record));
        }
        let Some((b'f' | b'h' | b'i', stem)) = key.split_last() else { return false };
        let own = [stem, b"f"].concat();
        keyspace.keys().any(|(ledger, entry)| {
            let mut records = records_in((ledger, entry)).iter();
            records.any(|(_, record)| **record == *own) && may_stay(ledger, &own)
        })
    }

    /// Whether an undisturbed client sweeps a record on a server that is not full. It doesn't if a fault
    /// had only hidden a harmless policy, or if the last release wrote a slot's ledger outside a cluster.
    fn is_swept(&self, ledger: &[u8], record: &[u8]) -> bool {
        let is_guarded = self.may_evict || !self.has_info || self.proxy.is_some();
        let has_one_ledger = self.topology != Topology::Cluster;
        let is_of_last_release = self.fillers.iter().any(|filler| **filler == *record);
        is_guarded && !(is_of_last_release && has_one_ledger && ledger.contains(&b'{'))
    }

    /// Fills a primary with the leases of a client that has died, which end after `length`. Each has a
    /// slot that no other lock uses.
    pub(super) fn fill_with_leases(
        &mut self,
        io: &mut Io,
        shard: usize,
        length: Duration,
        rng: &mut Rng,
    ) {
        // A client of the last release that can't prove that it has one server has a ledger for each slot.
        let has_one_ledger = self.topology != Topology::Cluster && !rng.one_in(4);
        let names = std::iter::repeat_with(|| format!("throttle-{}", rng.bits()));
        let own = names.filter(|lock| self.primary_of_lock(lock) == shard);
        for lock in own.take(FILLERS).collect::<Vec<_>>() {
            let ledger =
                if has_one_ledger { "fl:c:held:fl:w".to_owned() } else { ledger_of_slot(&lock) };
            let keyspace = self.keyspace(self.shards[shard].primary, io.now);
            let ends = keyspace.now_ms() + i64::try_from(length.as_millis()).unwrap_or(0);
            let record = store_lease(keyspace, &lock, &ledger, ends);
            self.fillers.push(record);
        }
        self.schedule_sync(io, shard);
    }

    /// Whether a server has a record of those leases that it can't evict.
    pub(super) fn is_filled(&self, node: NodeId) -> bool {
        let keyspace = &self.servers[node].keyspace;
        self.fillers.iter().any(|key| keyspace.entry(key).is_some_and(|it| it.expires.is_none()))
    }

    /// Returns those of a sweep's hash `tags` whose ledgers a node has, and lets a script use. The
    /// others would only cost time: a sweep of all slots has 16,384.
    pub(super) fn tags_with_ledgers(&self, node: NodeId, start: &[u8], tags: &[u8]) -> Vec<u8> {
        let server = &self.servers[node];
        let is_usable = |tag: &&[u8]| {
            self.topology != Topology::Cluster
                || self.slots.shards_of(slot_of_key(tag)) == (server.shard, None)
        };
        let keys = server.keyspace.keys();
        let present = keys.filter_map(|(key, _)| key.strip_suffix(LEDGER_END)?.strip_prefix(start));
        let present: Vec<_> = present.filter(is_usable).collect();
        let listed = tags.split(|&byte| byte == b' ');
        listed.filter(|tag| present.contains(tag)).collect::<Vec<_>>().join(&b' ')
    }
}
