//! The faults of Redis's servers.

use std::time::Duration;

use fencelock::model::slot_of;

use super::replication::Shard;
use super::resp::Reply;
use super::{Redis, State, Timer, Topology};
use crate::deployment::Deployment;
use crate::disturbance::Disturbance;
use crate::io::Io;
use crate::ms;
use crate::network::NodeId;
use crate::plan::Fault;
use crate::rng::Rng;
use crate::workload::SET_LOCKS;

/// Each topology has a range of these faults. One that is listed twice is chosen more often.
const NAMES: [&str; 19] = [
    "flush",
    "restart-empty",
    "stall",
    "short-stall",
    "restart",
    "flush-scripts",
    "expire-logins",
    "late-errors",
    "full-memory",
    "delete-key",
    "clock-back",
    "clock-forward",
    "clock-jumps",
    "cut-replica",
    "fail-over-crashed",
    "fail-over-stalled",
    "fail-over-split",
    "move-slot",
    "move-slot",
];
/// The locks whose keys are deleted, and whose slots move.
pub(super) const VICTIMS: [&str; 6] = ["alpha", "beta", "gamma", "catalog", "pool", "leader"];
/// How long a client may take to go on after an error: its longest pause between retries.
const BACKOFF: Duration = ms(1_200);
/// How long after a new host answers a client may take to send it a keepalive probe or a handshake.
const PROBE_INTERVAL: Duration = ms(1_000);
/// How long after a take-over all Sentinels have announced it.
const ANNOUNCEMENT_TIME: Duration = ms(300);
/// A step of the clock after which the records of all locks have expired, unless they are kept for days.
const RECORD_LIFE: Duration = ms(240_000);

pub(super) fn names(topology: Topology) -> &'static [&'static str] {
    match topology {
        Topology::Single | Topology::Proxy => &NAMES[..13],
        Topology::Sentinel => &NAMES[2..17],
        Topology::Cluster => &NAMES[2..],
    }
}

impl Redis {
    pub(super) fn begin_fault(&mut self, io: &mut Io, fault: &Fault) {
        let (mut rng, now) = (fault.rng(), io.now);
        // After a short stall, clients have replaced their connections, and waiters must have kept their places.
        let length =
            if fault.name == "short-stall" { rng.millis(1_000..1_900) } else { fault.length };
        let shard = rng.index(self.shards.len());
        let (node, until) = (self.shards[shard].primary, now + length);
        let lasting = Disturbance { outage: length + BACKOFF, ..Disturbance::outage(now, length) };
        let lasting = Disturbance { shard: self.shard_of_node(node), ..lasting };
        let needs_shard = ["restart", "fail-", "move-address", "vanish"]
            .iter()
            .any(|it| fault.name.starts_with(it));
        if needs_shard && !self.reserve(shard, now, until) {
            return;
        }
        let listeners = self.listeners(io, node);
        let disturbance = match fault.name {
            "stall" | "short-stall" => {
                let has_one_address = matches!(self.topology, Topology::Single | Topology::Proxy);
                io.stall(if has_one_address { 0 } else { node }, until);
                Disturbance { outage: length + ms(100), reorders: false, ..lasting }
            }
            "snapshot" => {
                self.servers[node].snapshot = self.keyspace(node, now).clone();
                return;
            }
            "restart" | "restart-empty" | "restart-stale" => {
                self.restart(io, node, length * rng.pick(&[0, 1, 2, 4]) / 4, length);
                self.load_data(node, fault.name, lasting)
            }
            "vanish" => self.vanish(io, node, lasting),
            "refuse-writes" | "refuse-logins" | "become-replica" => {
                self.refuse(io, (fault.name, shard), lasting)
            }
            "fill-with-leases" => {
                self.fill_with_leases(io, shard, length, &mut rng);
                Disturbance { spares_releases: true, ..lasting }
            }
            "move-address" => {
                self.move_address(until);
                let lossy = Disturbance { loses_data: true, undoes_writes: true, ..lasting };
                Disturbance { breaks_exclusion: true, ..lossy }
            }
            "fail-back" => self.fail_back(io, shard, lasting),
            "flush" => self.flush(io, node),
            "flush-scripts" => return self.servers[node].forget_scripts(),
            "expire-logins" => self.expire_logins(now),
            "late-errors" => {
                self.late_errors_until = self.late_errors_until.max(until);
                Disturbance { shard: None, ..lasting }
            }
            "full-memory" => {
                self.servers[node].is_full = true;
                self.timers.push((until, Timer::MemoryIsFree(node)));
                Disturbance { spares_releases: true, ..lasting }
            }
            "delete-key" => self.delete_key(io, &mut rng),
            // A shrunk plan may have lost the feature.
            "evict" if !self.may_evict => return,
            "evict" => self.evict(io, &mut rng),
            "clock-back" => self.step_clock(now, Duration::ZERO, length),
            "clock-forward" => self.step_clock(now, length, Duration::ZERO),
            // Only the watermark then keeps the fences from falling.
            "clock-jumps" => self.step_clock(now, RECORD_LIFE, RECORD_LIFE + length),
            "cut-replica" => self.cut_replica(shard, until, lasting),
            "move-slot" => return self.move_slot(io, length, &mut rng),
            _ => {
                self.fail_over(io, shard, fault);
                self.cost_of_fail_over(lasting)
            }
        };
        let disturbance = self.apply_pause(io, (fault.name, shard), listeners, disturbance);
        self.record_disturbance(io, fault, disturbance);
    }

    /// Stops a shard's replication, which only clients with `min_replicas` notice.
    fn cut_replica(&mut self, shard: usize, until: Duration, lasting: Disturbance) -> Disturbance {
        self.shards[shard].cut_until = self.shards[shard].cut_until.max(until);
        let outage = if self.settings.has_min_replicas { lasting.outage } else { Duration::ZERO };
        Disturbance { outage, reorders: self.settings.has_min_replicas, ..lasting }
    }

    /// Records a fault's disturbance, and whether fences may fall after this fault and earlier ones.
    fn record_disturbance(&mut self, io: &mut Io, fault: &Fault, disturbance: Disturbance) {
        self.has_lost_data |= disturbance.loses_data || disturbance.evicts;
        self.has_lost_records |= fault.name == "clock-jumps";
        let breaks_fencing = self.has_lost_data && self.has_clock_stepped
            || self.has_lost_records && self.may_lack_watermark();
        io.disturb(Disturbance { breaks_fencing, ..disturbance });
    }

    /// Makes a shard's primary refuse its clients in the way that the fault's name says.
    fn refuse(
        &mut self,
        io: &mut Io,
        (name, shard): (&str, usize),
        lasting: Disturbance,
    ) -> Disturbance {
        let Shard { primary, refuses_writes_until, .. } = &mut self.shards[shard];
        let node = *primary;
        match name {
            "refuse-writes" => *refuses_writes_until = lasting.until.max(*refuses_writes_until),
            "refuse-logins" => {
                self.refuses_logins_until = lasting.until;
                self.log_out(io, true);
            }
            _ => {
                self.set_lone_role(io, node, false);
                self.timers.push((lasting.until, Timer::LeadAgain(node)));
            }
        }
        Disturbance { refuses_writes: name == "refuse-writes", ..lasting }
    }

    /// Lets a server's host vanish in silence. An empty server answers at its address afterwards.
    fn vanish(&mut self, io: &mut Io, node: NodeId, lasting: Disturbance) -> Disturbance {
        let address = if self.topology == Topology::Single { 0 } else { node };
        let length = lasting.until.saturating_sub(io.now);
        io.network.vanish((address, &self.sockets_of(node)), io.now, lasting.until);
        self.restart(io, node, length, length);
        let lasting = Disturbance { outage: lasting.outage + PROBE_INTERVAL, ..lasting };
        self.load_data(node, "restart-empty", lasting)
    }

    /// Gives the primary its lagging replica's data, and promotes it again without a restart.
    fn fail_back(&mut self, io: &mut Io, shard: usize, lasting: Disturbance) -> Disturbance {
        for _ in 0..2 {
            let old = self.shards[shard].primary;
            self.promote(io, shard);
            self.demote(io, old);
        }
        // To the clients, the primary has stayed the same.
        Disturbance { repeats_releases: false, ..self.cost_of_fail_over(lasting) }
    }

    /// Gives a server its data after the restart `name`, and adds what that may cost to the outage.
    fn load_data(&mut self, node: NodeId, name: &str, lasting: Disturbance) -> Disturbance {
        let server = &mut self.servers[node];
        let (loses_data, is_stale) = (name != "restart", name == "restart-stale");
        if is_stale {
            server.keyspace.go_back_to(&server.snapshot);
        } else if loses_data {
            server.keyspace.flush();
        }
        Disturbance {
            loses_data,
            breaks_exclusion: loses_data,
            ends_leases: !is_stale,
            is_announced: self.proxy.is_none(),
            undoes_writes: is_stale,
            forgets_places: loses_data,
            ..lasting
        }
    }

    /// Adds what a fail-over may cost to the outage that it is.
    fn cost_of_fail_over(&self, lasting: Disturbance) -> Disturbance {
        let has_sentinels = self.topology == Topology::Sentinel;
        // Sentinels announce the new primary, which has no replica until the end of the fault.
        let serves_at_once = has_sentinels && !self.settings.has_min_replicas;
        let take_over = lasting.until.saturating_sub(lasting.from) / 2 + ANNOUNCEMENT_TIME;
        Disturbance {
            outage: if serves_at_once { take_over } else { lasting.outage },
            loses_data: true,
            breaks_exclusion: !self.settings.has_min_replicas,
            is_announced: has_sentinels,
            undoes_writes: true,
            repeats_releases: has_sentinels,
            ..lasting
        }
    }

    /// Empties a running server, as `FLUSHALL` does.
    fn flush(&mut self, io: &mut Io, node: NodeId) -> Disturbance {
        self.servers[node].keyspace.flush();
        self.servers[node].history.forget_pause();
        let message = Reply::Push(vec![Reply::text("invalidate"), Reply::Nil]);
        for socket in self.sockets_of(node) {
            if self.sessions[&socket].is_tracking && self.sessions[&socket].is_resp3 {
                self.send(io, socket, &message);
            } else if self.sessions[&socket].channels.contains(&b"fl:c:forced"[..])
                && io.network.follows_broken_setup(socket)
            {
                // The client has left `CLIENT TRACKING` out, as a proxy may hang up at it.
                let client = Some(io.network.socket(socket).client);
                io.disturb(Disturbance { client, ..Disturbance::outage(io.now, Duration::ZERO) });
            }
        }
        Disturbance {
            loses_data: true,
            breaks_exclusion: true,
            ends_leases: true,
            is_announced: self.proxy.is_none() && !self.settings.is_resp2,
            forgets_places: true,
            ..Disturbance::outage(io.now, Duration::ZERO)
        }
    }

    fn expire_logins(&mut self, now: Duration) -> Disturbance {
        let has_password = self.settings.has_password;
        self.sessions.values_mut().for_each(|session| session.is_logged_in = !has_password);
        // The client notices only at its next request, which may be much later.
        Disturbance { from: now, until: now + ms(10_000), outage: ms(300), ..Default::default() }
    }

    /// Reserves a shard for a fault that another restart, fail-over or move must not overlap.
    fn reserve(&mut self, shard: usize, now: Duration, until: Duration) -> bool {
        let is_free = self.shards[shard].busy_until < now;
        if is_free {
            self.shards[shard].busy_until = until + ms(20);
        }
        is_free
    }

    pub(super) fn kill(&mut self, io: &mut Io, node: NodeId) {
        self.servers[node].history.restart(io.now);
        self.servers[node].state = State::Down;
        self.servers[node].scripts.clear();
        if self.proxy.is_none() {
            self.sockets_of(node).into_iter().for_each(|socket| self.close(io, socket));
        }
    }

    /// Kills a server. It starts to load its data after `downtime`, and serves after `length`.
    pub fn restart(&mut self, io: &mut Io, node: NodeId, downtime: Duration, length: Duration) {
        self.kill(io, node);
        self.timers.push((io.now + downtime, Timer::Enter(node, State::Loading)));
        self.timers.push((io.now + length, Timer::Enter(node, State::Up)));
    }

    /// Cuts a primary off from its replica, which takes over after half of the fault's length.
    fn fail_over(&mut self, io: &mut Io, shard: usize, fault: &Fault) {
        let (node, until) = (self.shards[shard].primary, io.now + fault.length);
        self.shards[shard].cut_until = until + ms(10);
        self.timers.push((io.now + fault.length / 2, Timer::Promote { shard }));
        match fault.name {
            "fail-over-crashed" => {
                self.kill(io, node);
                // The promise of the pause needs an old primary that returns only as a replica.
                let back = if self.pause.is_on() { until + ms(6) } else { until };
                self.timers.push((back, Timer::Enter(node, State::Up)));
            }
            "fail-over-stalled" => io.stall(node, until),
            // A client may be on the old primary's side of the split.
            _ if fault.seed.is_multiple_of(2) => {
                let others = (0..self.profile().nodes).filter(|&other| other != node);
                io.cut_off(0, others, fault.length);
            }
            _ => {}
        }
        // A stalled server first runs the requests that it has received meanwhile.
        self.timers.push((until + ms(5), Timer::Demote(node)));
    }

    fn move_slot(&mut self, io: &mut Io, length: Duration, rng: &mut Rng) {
        let (lock, now, until) = (rng.pick(&VICTIMS), io.now, io.now + length);
        // The hash tag 3 is the one that clients choose for their channel on the first shard.
        let slot = slot_of(if rng.one_in(4) { "3" } else { lock });
        let from = self.slots.shard_of(slot);
        let to = (from + 1 + rng.index(2)) % self.shards.len();
        if !(self.reserve(from, now, until) && self.reserve(to, now, until)) {
            return;
        }
        io.note(|| format!("servers: slot {slot} moves from shard {from} to shard {to}"));
        self.begin_move(slot, to);
        for _ in 0..4 {
            self.timers.push((now + length * rng.pick(&[0, 1, 2, 3]) / 4, Timer::MoveKey));
        }
        self.timers.push((until, Timer::EndMove));
        // Any request may wait for the new map. Only exclusive leases are renewed during the move.
        io.disturb(Disturbance { outage: ms(300), ..Disturbance::outage(now, length) });
        if slot != slot_of(lock) {
            return;
        }
        let moved = if lock == SET_LOCKS[0] { &SET_LOCKS[..] } else { &[lock] };
        for lock in moved {
            self.disturb_moved_lock(io, lock, length);
            self.note_moved_lock(io, lock, until);
        }
    }

    fn disturb_moved_lock(&self, io: &mut Io, lock: &str, length: Duration) {
        let now = io.now;
        // The slot's new server makes no pause for the leases that the old one has forgotten.
        if self.pause.has_forgotten_leases(now) {
            let (lock, outage) = (Some(lock.to_owned()), Duration::ZERO);
            io.disturb(Disturbance {
                lock,
                outage,
                breaks_exclusion: true,
                ..Disturbance::outage(now, length)
            });
        }
        // Only an exclusive lease can be renewed by its key alone, while the keys are on two nodes.
        io.disturb(Disturbance {
            lock: Some(lock.to_owned()),
            spares_exclusive: true,
            outage: length + BACKOFF,
            ..Disturbance::outage(now, length)
        });
    }

    /// Deletes one key of a lock, as an operator or the policy `allkeys-lru` might.
    fn delete_key(&mut self, io: &mut Io, rng: &mut Rng) -> Disturbance {
        let lock = rng.pick(&VICTIMS);
        let suffix = rng.pick(&["", "", "f", "q", "w", "h", "i"]);
        let key =
            if suffix.is_empty() { lock.to_owned() } else { format!("{{{lock}}}:fl:{suffix}") };
        io.note(|| format!("servers: {key} is deleted"));
        self.servers.iter_mut().for_each(|server| _ = server.keyspace.delete(key.as_bytes()));
        Disturbance {
            lock: Some(lock.to_owned()),
            loses_data: true,
            // Where keys are evicted, the record may be all that is left of a lease.
            breaks_exclusion: !matches!(suffix, "q" | "w") && (suffix != "f" || self.may_evict),
            ends_leases: true,
            ..Disturbance::outage(io.now, Duration::ZERO)
        }
    }

    /// Steps the clocks of all servers forward, and then back.
    fn step_clock(&mut self, now: Duration, forward: Duration, back: Duration) -> Disturbance {
        let micros = |step: Duration| i64::try_from(step.as_micros()).unwrap_or(0);
        self.clock_offset += micros(forward);
        // Keys that have expired must stay gone.
        (0..self.servers.len()).for_each(|node| _ = self.keyspace(node, now));
        self.clock_offset -= micros(back);
        self.stepped_back += back.saturating_sub(forward);
        self.has_clock_stepped = true;
        let breaks_exclusion = !forward.is_zero();
        let (steps_clock_back, instant) =
            (back > forward, Disturbance::outage(now, Duration::ZERO));
        Disturbance { breaks_exclusion, steps_clock_back, forgets_places: true, ..instant }
    }

    /// Whether some clients may use the watermark, and others not: an error fails a client's proof
    /// that there is one server.
    pub(super) fn may_lack_watermark(&self) -> bool {
        matches!(self.topology, Topology::Single | Topology::Sentinel)
            && !self.late_errors_until.is_zero()
    }
}
