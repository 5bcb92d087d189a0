//! The faults of the network and of the clients, which are the same for every backend.

use std::time::Duration;

use crate::caller::RESPONSE_TIMEOUT;
use crate::disturbance::Disturbance;
use crate::ms;
use crate::network::{Aim, Direction, Effect, Hit, Hold, HoldKind, NodeId, Socket, SocketId};
use crate::plan::Fault;
use crate::rng::Rng;
use crate::workload::EXCLUSIVE_LOCKS;
use crate::world::World;

pub(crate) const NAMES: &[&str] = &[
    "slow-network",
    "split-packets",
    "reset",
    "flaky-link",
    "half-open",
    "partition",
    "no-new-connections",
    "pause-client",
    "block-callers",
    "kill-client",
    "force-release",
];

/// Cuts a client off, whose requests TCP then sends again with growing pauses.
pub(crate) const LOST_PACKETS: &str = "lost-packets";
/// Closes the threads' idle lanes, as a server's idle timeout does. That may cost nothing.
pub(crate) const CLOSE_IDLE_LANES: &str = "close-idle-lanes";

/// The faults that hit single packets; see [`Effect`].
pub(crate) const LOSSY_LINKS: &str = "lossy-links";
pub(crate) const STRANDED_REQUESTS: &str = "stranded-requests";
pub(crate) const CUT_AFTER_REQUEST: &str = "cut-after-request";
/// How long that cut waits for a request.
pub(crate) const AIMING_TIME: Duration = ms(3_000);

/// How long a client takes to replace a connection that has ended.
const RECONNECT_TIME: Duration = ms(300);
/// How long a client takes to notice a silent connection, and to replace it.
const SILENCE_TIME: Duration = ms(2_500);
/// How long the login and the checks of a new connection take at most.
const LOGIN_TIME: Duration = ms(200);
/// The client's default limit for opening a connection, which includes its login.
const CONNECT_TIMEOUT: Duration = ms(5_000);
/// How long TCP's keepalive probes take to end a dead connection.
const KEEPALIVE_TIME: Duration = ms(45_000);
const BOTH_ENDS: &[Direction] = &[Direction::ToNode, Direction::ToClient];

impl World<'_> {
    fn inject_into_servers(&mut self, fault: &Fault) {
        self.io.note(|| format!("FAULT {} for {:.0?}", fault.name, fault.length));
        self.deployment.inject(&mut self.io, fault);
        // The fault may move a held lock to another shard.
        for holding in &mut self.history.holdings {
            holding.shard = self.deployment.shard_of_lock(&holding.lock);
        }
    }

    pub(crate) fn inject(&mut self, fault: &Fault) {
        if self.inject_extra(fault) || self.aim(fault) {
            return;
        }
        if !NAMES.contains(&fault.name) && ![LOST_PACKETS, CLOSE_IDLE_LANES].contains(&fault.name) {
            return self.inject_into_servers(fault);
        }
        let mut rng = fault.rng();
        let (client, node) = (rng.index(self.hosts.len()), rng.index(self.profile.nodes));
        let (now, name, length) = (self.io.now, fault.name, fault.length);
        self.io.note(|| format!("FAULT {name} for {length:.0?} (client {client}, node {node})"));
        let of_client = Disturbance { client: Some(client), ..Disturbance::outage(now, length) };
        let shard = self.deployment.shard_of_node(node);
        let hold = |client, node, kind| Hold { client, node, kind, until: now + length };
        let disturbance = match name {
            "slow-network" => {
                let delay = length / rng.pick(&[2, 10, 50]);
                self.io.network.holds.push(hold(Some(client), None, HoldKind::Slow(delay)));
                // Opening a connection takes several round trips.
                Disturbance { outage: delay * 12, ..of_client }
            }
            "split-packets" => {
                self.io.network.holds.push(hold(None, None, HoldKind::Split));
                return;
            }
            "reset" => {
                self.reset(&mut rng, |socket| socket.client == client);
                Disturbance { outage: RECONNECT_TIME, until: now, ..of_client }
            }
            "flaky-link" => {
                self.io.network.holds.push(hold(Some(client), None, HoldKind::Flaky));
                Disturbance { outage: length + ms(1_000), ..of_client }
            }
            "half-open" => {
                let outage = self.make_half_open(&mut rng, client);
                // The outage of an idle connection begins only at its next use.
                let (until, is_noticed_late) =
                    (now + KEEPALIVE_TIME, self.profile.notices_silence_late);
                Disturbance { until, outage, is_noticed_late, ..of_client }
            }
            "partition" => {
                let node = rng.one_in(2).then_some(node);
                self.io.network.holds.push(hold(Some(client), node, HoldKind::Partition));
                Disturbance { shard: node.and(shard), outage: length + ms(1_000), ..of_client }
            }
            LOST_PACKETS => {
                self.io.network.holds.push(hold(Some(client), None, HoldKind::Loss));
                // A connection stays silent for up to as long again, unless its client replaces it.
                let limit =
                    if self.profile.notices_silence_late { RESPONSE_TIMEOUT } else { ms(1_000) };
                Disturbance { outage: length + length.min(limit) + ms(1_000), ..of_client }
            }
            CLOSE_IDLE_LANES => {
                return self
                    .hosts
                    .iter_mut()
                    .for_each(|host| host.lanes_break_until = now + length);
            }
            "no-new-connections" => return self.refuse_connections(&mut rng, node, length),
            "pause-client" => {
                self.io.network.holds.push(hold(Some(client), None, HoldKind::ClientPaused));
                self.hosts[client].pause(now + length + rng.millis(0..2));
                Disturbance { outage: length + RECONNECT_TIME, ..of_client }
            }
            "block-callers" => {
                self.hosts[client].block_callers(now + length);
                Disturbance { outage: Duration::ZERO, ..of_client }
            }
            "kill-client" => return self.kill(client, rng.one_in(3), length),
            _ => return self.force_release(client, rng.pick(&EXCLUSIVE_LOCKS)),
        };
        self.io.disturb(disturbance);
    }

    /// Starts a fault that hits single packets of all clients. Returns false for any other fault.
    fn aim(&mut self, &Fault { name, length, .. }: &Fault) -> bool {
        let (effect, time) = match name {
            LOSSY_LINKS => (Effect::Delay, length),
            STRANDED_REQUESTS => (Effect::Strand, length),
            CUT_AFTER_REQUEST => (Effect::Cut(length), AIMING_TIME),
            _ => return false,
        };
        self.io.note(|| format!("FAULT {name} for {length:.0?}"));
        let (from, until) = (self.io.now, self.io.now + time);
        let aims = (0..self.hosts.len()).map(|client| Aim { client, effect, from, until });
        self.io.network.aims.extend(aims);
        true
    }

    /// Records what the latest hits may cost.
    pub(crate) fn record_hits(&mut self) {
        while let Some(Hit { socket, effect, length }) = self.io.network.hits.pop() {
            self.io.note_on(socket, || format!("FAULT {effect:.0?} of a packet, for {length:.0?}"));
            let client = Some(self.io.network.socket(socket).client);
            let hit = Disturbance {
                client,
                delays_requests: true,
                ..Disturbance::outage(self.io.now, length)
            };
            self.io.disturb(match effect {
                Effect::Delay => {
                    let is_noticed_late = self.profile.notices_silence_late;
                    Disturbance { outage: length + RECONNECT_TIME, is_noticed_late, ..hit }
                }
                Effect::Strand => {
                    // The request also takes the network's usual time.
                    let until = self.io.network.last_arrival(socket);
                    Disturbance { outage: RECONNECT_TIME, until, ..hit }
                }
                Effect::Cut(_) => {
                    Disturbance { outage: length + ms(1_000), delays_requests: false, ..hit }
                }
            });
        }
    }

    fn open_sockets(&self, is_meant: impl Fn(&Socket) -> bool) -> Vec<SocketId> {
        let sockets = (0..).zip(&self.io.network.sockets);
        let meant = sockets.filter(|(_, socket)| socket.is_open_at_node && is_meant(socket));
        meant.map(|(id, _)| id).collect()
    }

    /// Breaks some connections. A node may still get the requests that were on their way.
    fn reset(&mut self, rng: &mut Rng, is_meant: impl Fn(&Socket) -> bool) {
        let (takes_all, now) = (rng.one_in(2), self.io.now);
        for socket in self.open_sockets(is_meant) {
            if takes_all || rng.one_in(2) {
                self.io.network.reset(socket, rng.pick(&[BOTH_ENDS, &[Direction::ToClient]]), now);
                self.dead_connections.push((now + ms(100), socket));
            }
        }
    }

    /// Makes some connections drop their packets for good, as a firewall does that has forgotten them.
    /// Returns how long the client may take to replace them.
    fn make_half_open(&mut self, rng: &mut Rng, client: usize) -> Duration {
        let mut outage = SILENCE_TIME;
        let (takes_all, drops) = (rng.one_in(2), rng.pick(&[[true; 2], [false, true]]));
        for socket in self.open_sockets(|socket| socket.client == client) {
            if takes_all || rng.one_in(2) {
                self.io.network.socket(socket).drops = drops;
                self.expire_by_keepalive(socket);
                if self.io.now < self.io.network.socket(socket).opened_at + LOGIN_TIME {
                    outage = CONNECT_TIMEOUT;
                }
            }
        }
        outage
    }

    /// Lets both ends find out that a connection is dead, as TCP's keepalive probes do.
    fn expire_by_keepalive(&mut self, socket: SocketId) {
        let at = self.io.now + KEEPALIVE_TIME;
        self.dead_connections.push((at, socket));
        let client = Some(self.io.network.socket(socket).client);
        // A connection that only listens is not replaced until then, so grants may get lost.
        let lasting = Disturbance::outage(self.io.now, KEEPALIVE_TIME);
        let lasting = Disturbance { leaves_dead_connections: true, ..lasting };
        self.io.disturb(Disturbance { client, outage: Duration::ZERO, ..lasting });
    }

    /// Makes all nodes ignore new connections, and may break the open connections of one node.
    fn refuse_connections(&mut self, rng: &mut Rng, node: NodeId, length: Duration) {
        let (from, until) = (self.io.now, self.io.now + length);
        let kind = HoldKind::NoNewConnections;
        self.io.network.holds.push(Hold { client: None, node: None, kind, until });
        self.io.disturb(Disturbance {
            from,
            until,
            blocks_connections: true,
            ..Default::default()
        });
        if rng.one_in(2) {
            self.reset(rng, |socket| socket.node == node);
            let shard = self.deployment.shard_of_node(node);
            self.io.disturb(Disturbance { shard, ..Disturbance::outage(from, length) });
        }
    }

    /// Kills a client's process, and starts another after `length`. If its machine vanishes, the
    /// nodes don't see its connections end.
    fn kill(&mut self, client: usize, vanishes: bool, length: Duration) {
        for socket in self.open_sockets(|socket| vanishes && socket.client == client) {
            self.io.network.socket(socket).drops = [true; 2];
            self.expire_by_keepalive(socket);
        }
        let restart = self.io.now + length;
        let (host, mut context) = self.host(client);
        host.stop(&mut context, restart);
    }

    fn force_release(&mut self, client: usize, lock: &'static str) {
        let now = self.io.now;
        self.hosts[client].force_release(lock, now);
        if !self.profile.keeps_silent_connections {
            return;
        }
        // A forced release must not be retried, so its client keeps a silent connection open for the
        // response. TCP then also delivers the other requests that were lost on that connection.
        let is_loss = |hold: &&Hold| hold.kind == HoldKind::Loss && hold.client == Some(client);
        let losses = self.io.network.holds.iter().filter(is_loss);
        if let Some(until) = losses.map(|hold| hold.until).max().filter(|until| now < *until) {
            self.io.disturb(Disturbance {
                from: now,
                until,
                client: Some(client),
                delays_requests: true,
                ..Disturbance::default()
            });
        }
    }
}
