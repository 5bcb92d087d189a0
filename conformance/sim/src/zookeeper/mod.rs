//! A simulated `ZooKeeper` ensemble of three servers.
//!
//! Each server has its own copy of the tree, so a follower can lag. The leader decides when a
//! session expires, and learns of its activity on a follower only from the answers to its pings.

mod connections;
mod election;
mod faults;
mod follower;
mod holders;
mod leader;
mod links;
mod tree;
mod wire;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use self::connections::Connection;
use self::faults::Outage;
use self::follower::Follower;
use self::leader::Leader;
use self::links::Links;
use self::tree::{Transaction, Tree};
use crate::deployment::{Deployment, Handover, Holder, LockState, Profile};
use crate::io::Io;
use crate::ms;
use crate::network::{NodeId, SocketId};
use crate::plan::{Fault, Feature};
use crate::rng::Rng;
use crate::workload::SLOTS;

const SIZE: usize = 3;
const HOSTS: [&str; SIZE] = ["zk0.test", "zk1.test", "zk2.test"];
const PORT: u16 = 2181;

/// The servers of one run.
#[derive(Debug)]
pub struct Ensemble {
    tick_ms: u64,
    /// How long a leader and a follower wait for each other: `syncLimit` ticks.
    sync_limit: Duration,
    container_check_interval: Duration,
    /// Whether a multi of a moved session gets an error, and its connection stays open, as before
    /// the fix of ZOOKEEPER-2886.
    reports_moved_sessions: bool,
    /// The parts of the URL before and after the hosts.
    login: &'static str,
    query: &'static str,
    servers: [Server; SIZE],
    links: Links,
    connections: BTreeMap<SocketId, Connection>,
    /// The number of elections so far.
    epoch: i64,
    election_ends: Option<Duration>,
    outage: Option<Outage>,
    /// When the timers last ran.
    last_run: Duration,
}

#[derive(Debug)]
struct Server {
    role: Role,
    tree: Tree,
    /// The transactions that the server has logged, but not applied. They survive a crash.
    uncommitted: VecDeque<Transaction>,
    down_until: Duration,
    stalled_until: Duration,
    /// Until when the server is cut off from the others. Its clients still reach it.
    cut_until: Duration,
    /// How late the leader's messages arrive, and until when.
    lag: (Duration, Duration),
}

#[derive(Debug)]
enum Role {
    Down,
    /// The server has no leader. It accepts connections, and closes them at their handshake.
    Looking,
    Following(Follower),
    Leading(Leader),
}

impl Server {
    fn new() -> Self {
        Self {
            role: Role::Looking,
            tree: Tree::new(),
            uncommitted: VecDeque::new(),
            down_until: Duration::ZERO,
            stalled_until: Duration::ZERO,
            cut_until: Duration::ZERO,
            lag: (Duration::ZERO, Duration::ZERO),
        }
    }

    /// The id of the last transaction in the server's log.
    fn last_zxid(&self) -> i64 {
        self.uncommitted.back().map_or(self.tree.zxid, |last| last.zxid)
    }

    /// From when on the server handles the messages of the others.
    fn reachable_at(&self) -> Duration {
        self.stalled_until.max(self.cut_until)
    }

    /// When the server acts next by itself.
    fn next_timeout(&self, sync_limit: Duration) -> Duration {
        let timeout = match &self.role {
            Role::Down => self.down_until,
            Role::Looking => Duration::MAX,
            Role::Following(follower) => follower.last_message + sync_limit,
            Role::Leading(leader) => leader.next_timeout(),
        };
        timeout.max(self.stalled_until)
    }
}

impl Ensemble {
    /// Creates the servers, with settings that `rng` chooses.
    pub fn new(rng: &mut Rng) -> Self {
        // The first is the sample configuration.
        let (tick_ms, sync_limit) = rng.pick(&[(2_000, 5), (2_000, 2), (500, 4)]);
        Self {
            container_check_interval: ms(rng.pick(&[1_000, 60_000])),
            reports_moved_sessions: rng.one_in(3),
            login: rng.pick(&["", "", "app:secret@"]),
            query: rng.pick(&["", "?acl=inherit", "?layout=kazoo", "?layout=curator-rw"]),
            ..Self::with_tick(tick_ms, sync_limit, rng.index(SIZE))
        }
    }

    /// Creates servers that have already elected `leader`. `sync_limit` is in ticks.
    pub fn with_tick(tick_ms: u64, sync_limit: u64, leader: NodeId) -> Self {
        let mut ensemble = Self {
            tick_ms,
            sync_limit: ms(tick_ms * sync_limit),
            container_check_interval: ms(60_000),
            reports_moved_sessions: false,
            login: "",
            query: "",
            servers: std::array::from_fn(|_| Server::new()),
            links: Links::default(),
            connections: BTreeMap::new(),
            epoch: 0,
            election_ends: None,
            outage: None,
            last_run: Duration::ZERO,
        };
        let mut io = Io::new(0, false);
        ensemble.lead(&mut io, leader);
        for node in (0..SIZE).filter(|&node| node != leader) {
            ensemble.follow(&mut io, node, leader);
        }
        ensemble
    }

    /// The server that a server takes for the leader, which may be the server itself.
    fn leader_of(&self, node: NodeId) -> Option<NodeId> {
        match &self.servers[node].role {
            Role::Following(follower) => Some(follower.leader),
            Role::Leading(_) => Some(node),
            Role::Down | Role::Looking => None,
        }
    }
}

impl Deployment for Ensemble {
    fn url(&self) -> String {
        format!("zookeeper://{}{}{}", self.login, HOSTS.join(","), self.query)
    }

    fn profile(&self) -> Profile {
        Profile {
            nodes: SIZE,
            faults: faults::NAMES,
            unsupported: &[
                Feature::FixedExpiry,
                Feature::ChosenToken,
                Feature::Once,
                Feature::Periodic,
            ],
            // A server shortens a TTL of more than 20 ticks.
            ttls: if self.tick_ms < 2_000 {
                &[4_000, 10_000]
            } else {
                &[2_000, 4_000, 10_000, 40_000, 40_000]
            },
            tolerated_outage: |ttl| ttl / 4,
            recovery: ms(8_000),
            waits_for_replicas: false,
            notices_silence_late: true,
            keeps_silent_connections: false,
            handover: Handover::Session,
        }
    }

    fn resolve(&self, host: &str, port: u16) -> Option<NodeId> {
        HOSTS.iter().position(|known| *known == host && port == PORT)
    }

    fn lock_state(&self, lock: &str, now: Duration) -> Option<LockState> {
        let tree = &self.servers[self.working_leader(now)?].tree;
        // After a forced release, only the holder's client or the end of its session frees a slot.
        let has_stuck_slot = (tree.slots(lock))
            .any(|slot| tree.is_orphaned(lock, slot) && !self.is_connected(slot.stat.owner));
        let lacks_free_slot = has_stuck_slot
            && (tree.slots(lock).count() >= SLOTS.into() || tree.has_later_reservation(lock));
        Some(LockState { lacks_free_slot, ..tree.lock_state(lock) })
    }

    fn entry_id(&self, token: &str) -> String {
        holders::id_of(token)
    }

    fn extras(&self) -> &'static [Feature] {
        &[Feature::Passing, Feature::Watch, Feature::OutlastOutage]
    }

    fn holder(&self, lock: &str, now: Duration) -> Option<Holder> {
        self.servers[self.working_leader(now)?].tree.holder(lock)
    }

    fn accept(&mut self, _: &mut Io, node: NodeId, socket: SocketId) -> bool {
        let is_up = !matches!(self.servers[node].role, Role::Down);
        if is_up {
            self.connections.insert(socket, Connection::new(node));
        }
        is_up
    }

    fn receive(&mut self, io: &mut Io, socket: SocketId, bytes: &[u8]) {
        if let Some(connection) = self.connections.get_mut(&socket) {
            connection.input.extend_from_slice(bytes);
            self.serve(io, socket);
        }
    }

    fn hang_up(&mut self, _: &mut Io, socket: SocketId) {
        self.connections.remove(&socket);
    }

    fn next_timeout(&self) -> Duration {
        let mut next = self.next_message().map_or(Duration::MAX, |(at, ..)| at);
        for server in &self.servers {
            next = next.min(server.next_timeout(self.sync_limit));
            if server.reachable_at() > self.last_run {
                next = next.min(server.reachable_at());
            }
        }
        let outage = self.outage.as_ref().map(|outage| outage.next_update);
        [self.election_ends, outage].into_iter().flatten().fold(next, Ord::min)
    }

    fn handle_timeout(&mut self, io: &mut Io) {
        self.last_run = io.now;
        while let Some((_, from, to)) = self.next_message().filter(|(at, ..)| *at <= io.now) {
            self.deliver(io, from, to);
        }
        for node in 0..SIZE {
            match self.servers[node].role {
                _ if self.servers[node].next_timeout(self.sync_limit) > io.now => {}
                Role::Down | Role::Looking => self.servers[node].role = Role::Looking,
                Role::Following(_) => self.leave_quorum(io, node, "its leader is silent"),
                Role::Leading(_) => self.handle_leader_timeout(io, node),
            }
        }
        self.run_election(io);
        self.measure_outage(io);
    }

    fn inject(&mut self, io: &mut Io, fault: &Fault) {
        self.begin_fault(io, fault);
        self.handle_timeout(io);
    }

    fn leftovers(&mut self, _: &mut Io) -> Vec<String> {
        let nodes = self.servers.iter().enumerate().flat_map(|(node, server)| {
            server.tree.ephemerals().map(move |(path, _)| format!("{path} on node {node}"))
        });
        nodes.collect()
    }
}
