//! Simulated PostgreSQL: a primary with an asynchronous replica, with or without a PgBouncer. The
//! schema is installed already, and its functions are restated in Rust.
//!
//! Bytes pass from the `endpoint`, perhaps through the `pool`, to a `session` of the `server`. That
//! calls the `functions` on the `database`, and notes each commit in the `wal`.

mod database;
mod endpoint;
mod faults;
mod functions;
mod holders;
mod pool;
mod server;
mod session;
mod statement;
mod tables;
mod wal;
mod wire;

use std::time::Duration;

pub use self::database::{Abort, Commit, Database, Pid};
pub use self::endpoint::{Endpoint, Event};
use self::faults::Timer;
pub use self::server::Call;
use self::server::{TERMINATED, micros};
pub use self::tables::Tables;
use crate::deployment::{Deployment, Handover, Holder, LockState, Profile};
use crate::io::{Io, START};
use crate::ms;
use crate::network::{NodeId, SocketId};
use crate::plan::{Fault, Feature};
use crate::rng::Rng;
use crate::timers::MARKER;
use crate::workload::ELECTION;

const HOST: &str = "postgres.test";
/// The port of node 0, or of the pooler. Node 1 has the next one.
const FIRST_PORT: u16 = 5432;
/// The workload's TTLs, in ms. The last one outlasts the pause, so its commits wait for the disk.
const TTLS: [u64; 5] = [600, 2_000, 4_000, 10_000, 35_000];

/// The servers of one run.
#[derive(Debug)]
pub struct Postgres {
    endpoint: Endpoint,
    /// Whether the URL names both nodes. Otherwise its one address moves with a fail-over.
    names_both_nodes: bool,
    ttls: &'static [u64],
    /// The node that is the primary, or was the last one.
    primary: NodeId,
    timers: Vec<(Duration, Timer)>,
    /// Until when a restart or a fail-over is under way, which no other may overlap.
    busy_until: Duration,
    /// How far the clock has stepped back in all.
    stepped_back: Duration,
    /// The shortest pause after a loss of commits; `Duration::MAX` before any loss.
    shortest_pause: Duration,
}

impl Postgres {
    /// Creates the servers, with settings that `rng` chooses.
    pub fn new(has_pooler: bool, rng: &mut Rng) -> Self {
        let database = if rng.one_in(2) { used_database() } else { Database::installed() };
        Self {
            endpoint: Endpoint::new(database, has_pooler, rng),
            names_both_nodes: !has_pooler && rng.one_in(2),
            ttls: &TTLS[..rng.pick(&[2, 4, 4, 5])],
            primary: 0,
            timers: Vec::new(),
            busy_until: Duration::ZERO,
            stepped_back: Duration::ZERO,
            shortest_pause: Duration::MAX,
        }
    }

    fn has_pooler(&self) -> bool {
        self.endpoint.pool.is_some()
    }

    /// Runs the servers until they wait, and passes their output to the network.
    fn run(&mut self, io: &mut Io) {
        while let Some((socket, event)) = self.endpoint.poll_event(io.now) {
            match event {
                Event::Sent(bytes) => io.send(socket, bytes),
                Event::Closed => {
                    io.note_on(socket, || "the connection ends at the server".to_owned());
                    io.close(socket);
                }
                Event::Called(call) => {
                    io.note_on(socket, || call.to_string());
                    if *call.function == *"inspect" && call.values[0].as_deref() == Some(ELECTION) {
                        io.observe_leader(|| call.inspected_holder());
                    }
                    if *call.function == *"acquire_set" {
                        count_set(&call, io);
                    }
                    if *call.function == *"flush" {
                        io.tally.count("group commit: a flush");
                    }
                    if *call.function == *"use" {
                        self.report_pause(io);
                    }
                }
            }
        }
    }
}

fn count_set(call: &Call, io: &mut Io) {
    let Some(rows) = &call.rows else { return };
    let size = call.values[0].as_deref().unwrap_or_default().split(',').count();
    let answers = rows[0][0].as_deref().unwrap_or_default().split(',');
    let granted = answers.filter_map(functions::granted_fence).count();
    crate::rules::sets::count(size, granted, call.values[5].is_some(), io);
}

/// A database whose last holder died two hours ago, so that its clean-up is due.
fn used_database() -> Database {
    let (mut database, then) = (Database::installed(), micros(START) - micros(ms(7_200_000)));
    let acquire = ["alpha", "fl1-AAAAAAAAAAAAAAAAAAAAAA", "600", "", "0", "dead", "f"];
    for (function, values) in [("use", &["600"][..]), ("acquire", &acquire)] {
        let values: Vec<_> = values.iter().map(|&value| Some(value.to_owned())).collect();
        assert!(database.call(function, &values, 1, then).is_ok());
    }
    database
}

impl Deployment for Postgres {
    fn url(&self) -> String {
        let second = self.names_both_nodes.then(|| format!(",{HOST}:{}", FIRST_PORT + 1));
        format!("postgres://app@{HOST}:{FIRST_PORT}{}/shop", second.unwrap_or_default())
    }

    fn profile(&self) -> Profile {
        Profile {
            nodes: if self.has_pooler() { 1 } else { 2 },
            faults: faults::names(self.has_pooler()),
            unsupported: &[Feature::Linger, Feature::ChosenToken],
            ttls: self.ttls,
            // A renewal begins with two thirds of the TTL left.
            tolerated_outage: |ttl| ttl / 2,
            // The pause lasts up to 30 s.
            recovery: ms(38_000),
            waits_for_replicas: false,
            notices_silence_late: false,
            keeps_silent_connections: false,
            handover: if self.has_pooler() { Handover::Poll } else { Handover::Message },
        }
    }

    fn resolve(&self, host: &str, port: u16) -> Option<NodeId> {
        let node = usize::from(port.checked_sub(FIRST_PORT)?);
        let has_moving_address = !self.names_both_nodes && !self.has_pooler();
        (host == HOST && node < 2).then_some(if has_moving_address { self.primary } else { node })
    }

    fn lock_state(&self, lock: &str, now: Duration) -> Option<LockState> {
        self.state_of(lock, now)
    }

    fn extras(&self) -> &'static [Feature] {
        &[Feature::Passing, Feature::Credentials, Feature::Watch, Feature::OutlastOutage]
    }

    fn can_pass(&self) -> bool {
        true
    }

    fn claims_by_renewal(&self) -> bool {
        true
    }

    fn holder(&self, lock: &str, now: Duration) -> Option<Holder> {
        let server = &self.endpoint.server;
        let lock = server.database.tables.locks.get(lock)?;
        let token = lock.token.as_deref().filter(|_| lock.is_held(server.clock(now)))?;
        Some(Holder { token: token.to_owned(), id: functions::holder_id(token) })
    }

    fn end_logins(&mut self, io: &mut Io, _: bool) {
        let server = &mut self.endpoint.server;
        (0..2).for_each(|node| server.end_sessions_of(node, Some(TERMINATED)));
        if self.has_pooler() {
            self.endpoint.restart_pooler(io.now);
        }
        self.run(io);
    }

    fn accept(&mut self, io: &mut Io, node: NodeId, socket: SocketId) -> bool {
        self.endpoint.accept(node, socket, io.now)
    }

    fn receive(&mut self, io: &mut Io, socket: SocketId, bytes: &[u8]) {
        self.endpoint.oldest_password = io.passwords.as_ref().map(|it| it.oldest_valid(io.now));
        self.endpoint.receive(socket, bytes, io.now);
        self.run(io);
    }

    fn hang_up(&mut self, io: &mut Io, socket: SocketId) {
        self.endpoint.hang_up(socket, io.now);
        self.run(io);
    }

    fn next_timeout(&self) -> Duration {
        self.timers.iter().map(|(at, _)| *at).fold(self.endpoint.next_timeout(), Ord::min)
    }

    fn handle_timeout(&mut self, io: &mut Io) {
        while let Some(at) = self.timers.iter().position(|(at, _)| *at <= io.now) {
            let (_, timer) = self.timers.remove(at);
            self.fire(io, timer);
        }
        self.run(io);
    }

    fn inject(&mut self, io: &mut Io, fault: &Fault) {
        self.begin_fault(io, fault);
        self.run(io);
    }

    fn leftovers(&mut self, io: &mut Io) -> Vec<String> {
        let server = &self.endpoint.server;
        let (tables, clock) = (&server.database.tables, server.clock(io.now));
        // The rows of dead holders and waiters stay until the lock's next use, or for an hour.
        let leases = tables.leases(clock).filter(|lease| lease.name != MARKER);
        let mut leftovers: Vec<_> = leases.map(|lease| format!("{lease:?}")).collect();
        let alive = tables.clients.iter().filter(|(_, client)| client.heard >= clock);
        leftovers.extend(alive.map(|(id, _)| format!("a heartbeat of {id}")));
        for lock in tables.locks.values() {
            let waiters = tables.waiters.iter().filter(|waiter| waiter.name == lock.name).count();
            let sharers = tables.sharers.iter().filter(|sharer| sharer.name == lock.name).count();
            if [lock.waiting, lock.sharing].map(usize::try_from) != [Ok(waiters), Ok(sharers)] {
                leftovers.push(format!("{waiters} waiters and {sharers} sharers of {lock:?}"));
            }
        }
        // A client closes its connections after an idle minute.
        let sockets = self.endpoint.connections.keys();
        leftovers.extend(sockets.map(|socket| format!("the connection #{socket}")));
        leftovers
    }
}
