//! Simulated Redis: one server, a primary behind Sentinels, a cluster, or two servers behind a
//! proxy. Each server runs the shipped scripts on the fake of `conformance/reference`.

mod address;
mod cluster;
mod commands;
mod eviction;
mod faults;
mod holders;
mod ledgers;
mod logins;
mod pause;
mod proxy;
mod replication;
mod resp;
mod scripts;
mod sentinel;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fencelock_reference::{Bytes, Keyspace};

use self::cluster::{Slots, slot_of_key};
use self::pause::{History, PAUSE, Pause, PauseKind};
pub use self::proxy::Proxy;
use self::replication::Shard;
use self::resp::Reply;
use self::sentinel::{SENTINELS, View};
use crate::deployment::{Deployment, Handover, Holder, LockState, Profile};
use crate::io::{Io, START};
use crate::ms;
use crate::network::{NodeId, SocketId};
use crate::plan::{Fault, Feature};
use crate::rng::Rng;
use crate::timers::MARKER;

/// The port of node 0. The other nodes follow.
const FIRST_PORT: u16 = 7000;
const HOST: &str = "redis.test";
const PASSWORD: &str = "secret";

/// How the servers are organised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topology {
    /// One server.
    Single,
    /// A primary, its replica, and three Sentinels.
    Sentinel,
    /// Three primaries with a replica each.
    Cluster,
    /// A proxy that spreads the keys over two servers.
    Proxy,
}

/// The settings of the servers and of the clients' URL.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct Settings {
    /// Whether the servers require a login.
    pub has_password: bool,
    /// Whether the servers refuse RESP3, so that messages need a second connection.
    pub is_resp2: bool,
    /// Whether the URL has `min_replicas=1`.
    pub has_min_replicas: bool,
    /// Whether the URL names only one host of a cluster, whose kind the client has to find out.
    pub names_one_host: bool,
    /// The kind of proxy, for [`Topology::Proxy`].
    pub proxy: Proxy,
}

/// The servers of one run.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct Redis {
    topology: Topology,
    settings: Settings,
    /// The proxy, if there is one. It is node 0, and the only one that clients can reach.
    proxy: Option<Proxy>,
    /// The servers. With Sentinels, those follow as further nodes.
    servers: Vec<Server>,
    shards: Vec<Shard>,
    sentinels: Vec<View>,
    slots: Slots,
    sessions: BTreeMap<SocketId, Session>,
    timers: Vec<(Duration, Timer)>,
    /// How far the servers' clocks are ahead of the true time, in µs.
    clock_offset: i64,
    has_clock_stepped: bool,
    /// The sum of the clock's steps back, by which keys last longer.
    stepped_back: Duration,
    has_lost_data: bool,
    /// Whether the records of released locks have expired early.
    has_lost_records: bool,
    /// The number of scripts so far, which orders the writes for `WAIT`.
    writes: u64,
    /// Until when some replies are replaced by an error, after their script has run.
    late_errors_until: Duration,
    pause: Pause,
    /// Whether the user may run `INFO`.
    has_info: bool,
    /// Whether the user may use channels.
    has_channels: bool,
    /// Until when the servers accept no login.
    refuses_logins_until: Duration,
    /// The records of the leases that keep a server full for as long as they have no expiry.
    fillers: Vec<Bytes>,
    /// Whether the servers have the policy `volatile-lru`.
    may_evict: bool,
    /// The locks whose slots have moved, each with the end of its move.
    moved_locks: Vec<(&'static str, Duration)>,
}

#[derive(Debug)]
struct Server {
    keyspace: Keyspace,
    state: State,
    shard: usize,
    /// Whether the server considers itself a primary. After a fail-over, two of a shard may.
    is_primary: bool,
    /// Whether other data than the clients' fills the memory.
    is_full: bool,
    /// The hashes of the scripts that the server has seen since its start.
    scripts: BTreeSet<String>,
    history: History,
    /// The data that a restart from an old snapshot loads.
    snapshot: Keyspace,
    /// The clients that have opened a shared connection to the server.
    clients: BTreeSet<usize>,
}

impl Server {
    fn new(shard: usize, is_primary: bool) -> Self {
        Self {
            keyspace: Keyspace::new(0),
            state: State::Up,
            shard,
            is_primary,
            is_full: false,
            scripts: BTreeSet::new(),
            history: History::default(),
            snapshot: Keyspace::new(0),
            clients: BTreeSet::new(),
        }
    }

    fn forget_scripts(&mut self) {
        self.scripts.clear();
        self.history.seem_new();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Up,
    Loading,
    Down,
}

/// A server's state of one connection.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
struct Session {
    node: NodeId,
    input: Vec<u8>,
    is_logged_in: bool,
    is_resp3: bool,
    /// Whether the connection is told of a flush.
    is_tracking: bool,
    /// Whether the last command was `ASKING`.
    is_asking: bool,
    channels: BTreeSet<Vec<u8>>,
    shard_channels: BTreeSet<Vec<u8>>,
    /// The value of [`Redis::writes`] after this connection's last script.
    last_write: u64,
    /// The deadline of the `WAIT` that blocks the connection.
    waits_until: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Timer {
    Sync {
        shard: usize,
    },
    WaitEnds,
    Enter(NodeId, State),
    MemoryIsFree(NodeId),
    Promote {
        shard: usize,
    },
    Demote(NodeId),
    /// Ends a single server's time as a replica.
    LeadAgain(NodeId),
    SentinelLearns(usize),
    MoveKey,
    EndMove,
    ShutDown(NodeId),
}

impl Redis {
    /// Creates the servers, with settings that `rng` chooses.
    pub fn new(topology: Topology, rng: &mut Rng) -> Self {
        let has_replicas = matches!(topology, Topology::Sentinel | Topology::Cluster);
        let settings = Settings {
            has_password: rng.one_in(2),
            is_resp2: topology != Topology::Cluster && rng.one_in(5),
            has_min_replicas: has_replicas && rng.one_in(3),
            names_one_host: topology == Topology::Cluster && rng.one_in(3),
            proxy: rng.pick(&[Proxy::Twemproxy, Proxy::Envoy]),
        };
        Self::with(topology, settings)
    }

    /// Creates the servers.
    pub fn with(topology: Topology, settings: Settings) -> Self {
        let (shards, has_replicas) = match topology {
            Topology::Single => (1, false),
            Topology::Sentinel => (1, true),
            Topology::Cluster => (3, true),
            Topology::Proxy => (2, false),
        };
        let server = |node| {
            let mut server = Server::new(node % shards, node < shards);
            // A primary has had its first pause, unless the plan says otherwise.
            server.scripts.extend(server.is_primary.then(scripts::pause_hash));
            server
        };
        let shard = |node| Shard::new(node, has_replicas.then_some(node + shards));
        Self {
            topology,
            settings,
            proxy: (topology == Topology::Proxy).then_some(settings.proxy),
            servers: (0..shards * (1 + usize::from(has_replicas))).map(server).collect(),
            shards: (0..shards).map(shard).collect(),
            sentinels: vec![
                View::default();
                SENTINELS * usize::from(topology == Topology::Sentinel)
            ],
            slots: Slots::default(),
            sessions: BTreeMap::new(),
            timers: Vec::new(),
            clock_offset: 0,
            has_clock_stepped: false,
            stepped_back: Duration::ZERO,
            has_lost_data: false,
            has_lost_records: false,
            writes: 0,
            late_errors_until: Duration::ZERO,
            pause: Pause::default(),
            has_info: true,
            has_channels: true,
            refuses_logins_until: Duration::ZERO,
            fillers: Vec::new(),
            may_evict: false,
            moved_locks: Vec::new(),
        }
    }

    /// A server's data, with its clock set to the present.
    fn keyspace(&mut self, node: NodeId, now: Duration) -> &mut Keyspace {
        let micros = i64::try_from((START + now).as_micros()).unwrap_or(i64::MAX);
        let keyspace = &mut self.servers[node].keyspace;
        keyspace.set_clock(micros + self.clock_offset);
        keyspace
    }

    /// As [`keyspace`](Self::keyspace), set to refuse what the server refuses a script at present.
    fn keyspace_for_script(&mut self, node: NodeId, now: Duration) -> &mut Keyspace {
        let is_full = self.servers[node].is_full || self.is_filled(node);
        let is_replica = !self.servers[node].is_primary;
        let lacks_replicas = self.refuses_writes(node, now);
        let denies_channels = !self.has_channels;
        let keyspace = self.keyspace(node, now);
        keyspace.set_out_of_memory(is_full);
        keyspace.set_read_only(is_replica);
        keyspace.set_lacks_replicas(lacks_replicas);
        keyspace.set_denies_channels(denies_channels);
        keyspace
    }

    fn session(&mut self, socket: SocketId) -> &mut Session {
        self.sessions.entry(socket).or_default()
    }

    fn sockets_of(&self, node: NodeId) -> Vec<SocketId> {
        let sessions = self.sessions.iter().filter(|(_, session)| session.node == node);
        sessions.map(|(&socket, _)| socket).collect()
    }

    fn send(&self, io: &mut Io, socket: SocketId, reply: &Reply) {
        let Some(session) = self.sessions.get(&socket) else { return };
        let mut bytes = Vec::new();
        reply.encode(session.is_resp3, &mut bytes);
        io.send(socket, bytes);
    }

    fn close(&mut self, io: &mut Io, socket: SocketId) {
        io.close(socket);
        self.hang_up(io, socket);
    }

    /// Runs the commands that a connection has sent, until one blocks.
    fn serve(&mut self, io: &mut Io, socket: SocketId) {
        while let Some(session) = self.sessions.get_mut(&socket)
            && session.waits_until.is_none()
            && let Some(words) = resp::take_command(&mut session.input)
        {
            let reply = self.execute(io, socket, &words);
            io.note_on(socket, || {
                let reply = reply.as_ref().map_or_else(|| "…".to_owned(), Reply::to_string);
                format!("{} -> {reply}", scripts::describe(&words))
            });
            if let Some(reply) = reply {
                self.send(io, socket, &reply);
            }
            if words[0].ends_with(b"SUBSCRIBE") {
                self.run_older_client(io, socket);
            }
        }
    }

    fn fire(&mut self, io: &mut Io, timer: Timer) {
        if !matches!(timer, Timer::Sync { .. } | Timer::WaitEnds) {
            io.note(|| format!("servers: {timer:?}"));
        }
        match timer {
            Timer::Sync { shard } => self.sync(io, shard),
            Timer::WaitEnds => self.end_waits(io),
            Timer::Enter(node, state) => {
                self.servers[node].state = state;
                self.schedule_sync(io, self.servers[node].shard);
            }
            Timer::MemoryIsFree(node) => self.servers[node].is_full = false,
            Timer::Promote { shard } => self.promote(io, shard),
            Timer::Demote(node) => self.demote(io, node),
            Timer::LeadAgain(node) => self.set_lone_role(io, node, true),
            Timer::SentinelLearns(index) => self.announce_primary(io, index),
            Timer::MoveKey => _ = self.move_key(io),
            Timer::ShutDown(node) => self.shut_down(io, node),
            Timer::EndMove => self.end_move(io),
        }
    }
}

fn port_of(node: NodeId) -> usize {
    usize::from(FIRST_PORT) + node
}

impl Deployment for Redis {
    fn url(&self) -> String {
        let nodes = match self.topology {
            Topology::Sentinel => self.servers.len()..self.servers.len() + SENTINELS,
            Topology::Cluster if !self.settings.names_one_host => 0..3,
            _ => 0..1,
        };
        let hosts: Vec<_> = nodes.map(|node| format!("{HOST}:{}", port_of(node))).collect();
        let login =
            if self.settings.has_password { format!(":{PASSWORD}@") } else { String::new() };
        let replicas = self.settings.has_min_replicas.then(|| "min_replicas=1".to_owned());
        let pause = match self.pause.kind {
            PauseKind::Short => None,
            PauseKind::Fixed => Some(format!("recovery_pause={PAUSE:?}")),
            PauseKind::Off => Some("recovery_pause=0".to_owned()),
        };
        let options: Vec<_> = replicas.into_iter().chain(pause).collect();
        let query =
            if options.is_empty() { String::new() } else { format!("?{}", options.join("&")) };
        format!("redis://{login}{}{query}", hosts.join(","))
    }

    fn profile(&self) -> Profile {
        Profile {
            nodes: if self.proxy.is_some() { 1 } else { self.servers.len() + self.sentinels.len() },
            faults: faults::names(self.topology),
            unsupported: if self.settings.has_min_replicas { &[Feature::Linger] } else { &[] },
            ttls: &[600, 2_000, 4_000, 10_000],
            // A renewal begins with two thirds of the TTL left.
            tolerated_outage: |ttl| ttl / 2,
            recovery: ms(8_000) + PAUSE * u32::from(self.pause.is_on()),
            waits_for_replicas: self.settings.has_min_replicas,
            notices_silence_late: false,
            keeps_silent_connections: true,
            handover: if self.proxy.is_none() && self.has_channels {
                Handover::Message
            } else {
                Handover::Poll
            },
        }
    }

    fn resolve(&self, host: &str, port: u16) -> Option<NodeId> {
        let node = usize::from(port.checked_sub(FIRST_PORT)?);
        (host == HOST && node < self.profile().nodes).then_some(node)
    }

    fn shard_of_node(&self, node: NodeId) -> Option<usize> {
        (self.topology == Topology::Cluster).then(|| self.servers[node].shard)
    }

    fn shard_of_lock(&self, lock: &str) -> Option<usize> {
        self.slots.fixed_shard_of(lock).filter(|_| self.topology == Topology::Cluster)
    }

    fn primaries(&self) -> usize {
        self.shards.len()
    }

    fn primary_of_lock(&self, lock: &str) -> usize {
        let slot = slot_of_key(lock.as_bytes());
        match self.topology {
            Topology::Cluster => self.slots.shard_of(slot),
            _ => slot % self.shards.len(),
        }
    }

    fn lock_state(&self, lock: &str, now: Duration) -> Option<LockState> {
        Some(self.state_of(lock, now))
    }

    fn extras(&self) -> &'static [Feature] {
        &[Feature::Passing, Feature::Credentials, Feature::Watch, Feature::OutlastOutage]
    }

    fn can_pass(&self) -> bool {
        true
    }

    fn holder(&self, lock: &str, now: Duration) -> Option<Holder> {
        self.shards.iter().find_map(|shard| self.holder_on(shard.primary, lock, now))
    }

    fn configure(&mut self, features: &[Feature]) {
        self.pause = Pause::new(features);
        self.has_info = !features.contains(&Feature::NoInfo);
        self.has_channels = !features.contains(&Feature::NoChannels);
        self.settings.has_password |= features.contains(&Feature::RefusedClient);
        self.may_evict = features.contains(&Feature::Eviction);
        if features.contains(&Feature::FirstPause) {
            self.servers.iter_mut().for_each(Server::forget_scripts);
        }
    }

    fn require_login(&mut self) {
        self.settings.has_password = true;
    }

    fn end_logins(&mut self, io: &mut Io, disconnects: bool) {
        self.log_out(io, disconnects);
    }

    fn accept(&mut self, _: &mut Io, node: NodeId, socket: SocketId) -> bool {
        // The address of a single server may have moved.
        let node = if self.topology == Topology::Single { self.shards[0].primary } else { node };
        let is_down = self.servers.get(node).is_some_and(|server| server.state == State::Down);
        if is_down && self.proxy.is_none() {
            return false;
        }
        let is_logged_in = !self.settings.has_password;
        self.sessions.insert(socket, Session { node, is_logged_in, ..Session::default() });
        true
    }

    fn receive(&mut self, io: &mut Io, socket: SocketId, bytes: &[u8]) {
        self.session(socket).input.extend_from_slice(bytes);
        self.serve(io, socket);
    }

    fn hang_up(&mut self, _: &mut Io, socket: SocketId) {
        let node = self.sessions.remove(&socket).map(|session| session.node);
        if let Some(server) = node.and_then(|node| self.servers.get_mut(node)) {
            server.keyspace.disconnect(socket);
        }
    }

    fn next_timeout(&self) -> Duration {
        self.timers.iter().map(|(at, _)| *at).min().unwrap_or(Duration::MAX)
    }

    fn handle_timeout(&mut self, io: &mut Io) {
        while let Some(at) = self.timers.iter().position(|(at, _)| *at <= io.now) {
            let (_, timer) = self.timers.remove(at);
            self.fire(io, timer);
        }
    }

    fn inject(&mut self, io: &mut Io, fault: &Fault) {
        self.begin_fault(io, fault);
    }

    fn needs_sweep(&self) -> bool {
        let mut keys = self.servers.iter().flat_map(|server| server.keyspace.keys());
        keys.any(|(key, _)| key.ends_with(ledgers::LEDGER_END))
    }

    fn leftovers(&mut self, io: &mut Io) -> Vec<String> {
        let mut leftovers = Vec::new();
        let has_proxy = self.proxy.is_some();
        // Without channels, a client can't prove that it has one server, and so has no watermark.
        let keeps_records =
            self.may_lack_watermark() || !self.has_channels && self.topology != Topology::Cluster;
        let record_life = i64::try_from((ms(120_000) + self.stepped_back).as_millis()).unwrap_or(0);
        let marker_keys =
            [MARKER.to_owned(), format!("{{{MARKER}}}:fl:f"), format!("{{{MARKER}}}:fl:i")];
        for node in 0..self.servers.len() {
            // A restart from a snapshot can restore keys of a slot that has moved away since. Redis
            // keeps them, and no client can reach them.
            let foreign_slots = self.slots.moved_elsewhere(self.servers[node].shard);
            self.keyspace(node, io.now);
            let keyspace = &self.servers[node].keyspace;
            for (key, entry) in keyspace.keys() {
                let may_stay = match entry.expires.map(|expires| expires - keyspace.now_ms()) {
                    _ if foreign_slots.contains(&slot_of_key(key)) => true,
                    Some(_) if marker_keys.iter().any(|own| own.as_bytes() == &key[..]) => true,
                    Some(_) if key.ends_with(b"watermark:fl:w") => !has_proxy,
                    _ if key.ends_with(b"pause:fl:w") => true,
                    // A sweep that finds a ledger by a scan doesn't know whether it needs the records.
                    Some(_) if self.fillers.contains(key) => true,
                    Some(life) if key.ends_with(b":f") => {
                        has_proxy || keeps_records || life <= record_life
                    }
                    None => self.awaits_sweep(node, key, entry),
                    Some(_) => false,
                };
                if !may_stay {
                    leftovers.push(format!("{} on node {node}", key.escape_ascii()));
                }
            }
        }
        leftovers
    }
}
