//! The policy `volatile-lru`.

use std::time::Duration;

use fencelock_reference::Keyspace;

use super::Redis;
use super::holders::evicted_holder;
use crate::deployment::Deployment;
use crate::disturbance::Disturbance;
use crate::io::Io;
use crate::rng::Rng;

/// Excuses the loss of a lock whose key is evicted around a move of its slot. A renewal in a move
/// reaches only that key, so it neither rebuilds the key nor prolongs the guard's copy.
fn excuse_moved_lock(io: &mut Io, lock: &str, until: Duration) {
    let lasting =
        Disturbance { until: until.max(io.now), ..Disturbance::outage(io.now, Duration::ZERO) };
    let lock = Some(lock.to_owned());
    // The lock's key and the guard's copy may then disagree about the lease.
    let lasting = Disturbance { undoes_writes: true, ..lasting };
    io.disturb(Disturbance { lock, loses_data: true, breaks_exclusion: true, ..lasting });
}

impl Redis {
    /// Records that a lock's slot moves `until` a moment.
    pub(super) fn note_moved_lock(&mut self, io: &mut Io, lock: &'static str, until: Duration) {
        self.moved_locks.push((lock, until));
        let is_evicted =
            |data: &Keyspace| data.entry(lock).is_none() && evicted_holder(data, lock).is_some();
        if self.may_evict && self.servers.iter().any(|server| is_evicted(&server.keyspace)) {
            excuse_moved_lock(io, lock, until);
        }
    }

    /// Removes all keys that have an expiry from the primaries, or some of those keys.
    pub(super) fn evict(&mut self, io: &mut Io, rng: &mut Rng) -> Disturbance {
        let one_in = rng.pick(&[1, 2, 4]);
        for node in 0..self.servers.len() {
            if !self.servers[node].is_primary {
                continue;
            }
            let keyspace = self.keyspace(node, io.now);
            let volatile = keyspace.keys().filter(|(_, entry)| entry.expires.is_some());
            let victims = volatile.filter(|_| rng.one_in(one_in)).map(|(key, _)| key.clone());
            for key in victims.collect::<Vec<_>>() {
                io.note(|| format!("servers: {} is evicted", key.escape_ascii()));
                keyspace.delete(&key);
            }
            self.schedule_sync(io, self.servers[node].shard);
        }
        for &(lock, until) in &self.moved_locks {
            if io.now < until + self.profile().longest_ttl() {
                excuse_moved_lock(io, lock, until);
            }
        }
        let instant = Disturbance::outage(io.now, Duration::ZERO);
        Disturbance { evicts: true, forgets_places: true, ..instant }
    }
}
