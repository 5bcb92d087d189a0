//! A client with its sockets, for a program that follows a script.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use fencelock::ClientOptions;
use fencelock::portable::{Address, Client, Event, Lock, LockSettings, Moment};

use super::throttle::{locks_in, name_of};
use crate::deployment::Deployment;
use crate::host::FUNCTIONS;
use crate::io::Io;
use crate::network::{Direction, Packet, Payload, SocketId, endpoints};

/// What a client's clock shows at the start of a run.
const START: Moment = Moment::from_nanos(1_000_000_000_000);
const SUBSCRIBE: &[u8] = b"\r\nSUBSCRIBE\r\n";

pub(super) fn moment(now: Duration) -> Moment {
    START + now
}

pub(super) struct Process {
    number: usize,
    pub(super) client: Client,
    pub(super) sockets: BTreeMap<u32, SocketId>,
    /// The lease of each lock that is held until a step releases it.
    pub(super) leases: BTreeMap<u32, u32>,
    /// How many of the client's writes have named each lock.
    pub(super) writes: BTreeMap<u32, usize>,
    /// When a connection other than a lane last subscribed, as a new shared one to a Redis does.
    pub(super) subscribed_at: Duration,
}

impl Process {
    pub(super) fn new(number: usize, url: &str) -> Self {
        let client = Client::new(url, ClientOptions::new(), FUNCTIONS, START);
        let client = client.unwrap_or_else(|error| panic!("{error}"));
        let (sockets, leases, writes, subscribed_at) = Default::default();
        Self { number, client, sockets, leases, writes, subscribed_at }
    }

    pub(super) fn lock(&self, lock: u32, ttl: Duration, shared: bool) -> Arc<Lock> {
        let settings = LockSettings { ttl: Some(ttl), shared, ..LockSettings::default() };
        self.client.lock(&name_of(lock), &settings).unwrap_or_else(|error| panic!("{error}")).into()
    }

    /// Combines a lock with a second one, as `lock_all` does.
    pub(super) fn pair(&self, first: &Arc<Lock>, second: u32, ttl: Duration) -> Arc<Lock> {
        let pair = self.client.several(first, vec![self.lock(second, ttl, false)]);
        pair.unwrap_or_else(|error| panic!("{error}")).into()
    }

    pub(super) fn next_timeout(&self) -> Duration {
        self.client.wake_at().since(START)
    }

    pub(super) fn receive(&mut self, packet: &Packet, now: Duration) {
        let found = self.sockets.iter().find(|(_, known)| **known == packet.socket);
        let (Some((&connection, _)), now) = (found, moment(now)) else { return };
        match &packet.payload {
            Payload::Open => {
                self.client.connected_from(connection, endpoints(packet.socket), now);
            }
            Payload::Data(bytes) => self.client.received(connection, bytes, now),
            Payload::Close => {
                self.sockets.remove(&connection);
                self.client.broken(connection, 0, "connection reset", now);
            }
        }
    }

    /// Writes the client's bytes, and returns its next event. One about a socket is carried out.
    pub(super) fn next_event(&mut self, io: &mut Io, servers: &dyn Deployment) -> Option<Event> {
        for (connection, bytes) in self.client.take_writes().collect::<Vec<_>>() {
            for lock in locks_in(&bytes).map(|(_, lock)| lock).collect::<BTreeSet<_>>() {
                *self.writes.entry(lock).or_default() += 1;
            }
            let subscribes = bytes.windows(SUBSCRIBE.len()).any(|word| word == SUBSCRIBE);
            if subscribes && !self.client.is_lane(connection) {
                self.subscribed_at = io.now;
            }
            if let Some(&socket) = self.sockets.get(&connection) {
                io.network.send(socket, Direction::ToNode, Payload::Data(bytes), io.now);
            }
        }
        let Some(event) = self.client.next_event() else {
            io.check_invariants(self.number, &self.client);
            return None;
        };
        io.note(|| format!("client {}: {event:?}", self.number));
        match &event {
            Event::Connect { connection, place: Address::Host((host, port)), .. } => {
                let Some(node) = servers.resolve(host, *port) else { panic!("no node at {port}") };
                self.sockets.insert(*connection, io.network.connect(self.number, node, io.now));
            }
            Event::Close(connection) | Event::Reset(connection) => {
                if let Some(socket) = self.sockets.remove(connection) {
                    io.network.send(socket, Direction::ToNode, Payload::Close, io.now);
                }
            }
            _ => {}
        }
        Some(event)
    }
}
