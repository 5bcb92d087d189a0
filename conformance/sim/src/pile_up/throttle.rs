//! Limits the rate at which servers read one client's requests.
//!
//! A request costs as much as it names locks. That measure needs no parser for each protocol, and
//! makes logins and the texts of scripts free.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::deployment::{Deployment, LockState, Profile};
use crate::io::Io;
use crate::network::{NodeId, SocketId};
use crate::plan::Fault;

/// The start of each lock's name. A number of [`DIGITS`] digits follows.
const PREFIX: &str = "job-";
const DIGITS: usize = 5;
/// How many names a node reads from one connection before it turns to the next.
const NAMES_PER_READ: usize = 4;

pub(super) fn name_of(lock: u32) -> String {
    format!("{PREFIX}{lock:0DIGITS$}")
}

/// Returns the offset and the number of each lock's name in these bytes.
pub(super) fn locks_in(bytes: &[u8]) -> impl Iterator<Item = (usize, u32)> {
    bytes.windows(PREFIX.len() + DIGITS).enumerate().filter_map(|(at, name)| {
        Some((at, str::from_utf8(name.strip_prefix(PREFIX.as_bytes())?).ok()?.parse().ok()?))
    })
}

/// Returns the offsets and numbers of the names that cost time. In an array, PostgreSQL's batch of renewals,
/// only one in six does.
fn charged_names(bytes: &[u8]) -> impl Iterator<Item = (usize, u32)> {
    let is_free = |&(at, lock): &(usize, u32)| bytes[..at].ends_with(b"\",\"") && lock % 6 != 0;
    locks_in(bytes).filter(move |name| !is_free(name))
}

/// Servers that are slow for client 0. Each serves its connections in turn, as Redis does.
pub(super) struct Throttled {
    pub(super) inner: Box<dyn Deployment>,
    /// How long a node takes for each name.
    pub(super) time_per_name: Duration,
    /// When the servers spent that time, and on which lock.
    pub(super) work: Vec<(Duration, u32)>,
    /// Whether the servers refuse new connections.
    pub(super) is_full: bool,
    nodes: BTreeMap<NodeId, Node>,
}

#[derive(Default)]
struct Node {
    busy_until: Duration,
    unread: VecDeque<(SocketId, Vec<u8>)>,
}

impl Throttled {
    pub(super) fn new(inner: Box<dyn Deployment>, time_per_name: Duration) -> Self {
        Self { inner, time_per_name, work: Vec::new(), is_full: false, nodes: BTreeMap::new() }
    }
}

impl Deployment for Throttled {
    fn url(&self) -> String {
        self.inner.url()
    }

    fn profile(&self) -> Profile {
        self.inner.profile()
    }

    fn resolve(&self, host: &str, port: u16) -> Option<NodeId> {
        self.inner.resolve(host, port)
    }

    fn lock_state(&self, lock: &str, now: Duration) -> Option<LockState> {
        self.inner.lock_state(lock, now)
    }

    fn accept(&mut self, io: &mut Io, node: NodeId, socket: SocketId) -> bool {
        !self.is_full && self.inner.accept(io, node, socket)
    }

    fn receive(&mut self, io: &mut Io, socket: SocketId, bytes: &[u8]) {
        if io.network.socket(socket).client != 0 {
            return self.inner.receive(io, socket, bytes);
        }
        let node = self.nodes.entry(io.network.socket(socket).node).or_default();
        match node.unread.iter_mut().find(|(known, _)| *known == socket) {
            Some((_, unread)) => unread.extend_from_slice(bytes),
            None => node.unread.push_back((socket, bytes.to_vec())),
        }
    }

    fn hang_up(&mut self, io: &mut Io, socket: SocketId) {
        self.inner.hang_up(io, socket);
    }

    fn next_timeout(&self) -> Duration {
        let busy = self.nodes.values().filter(|node| !node.unread.is_empty());
        busy.map(|node| node.busy_until).fold(self.inner.next_timeout(), Duration::min)
    }

    fn handle_timeout(&mut self, io: &mut Io) {
        if self.inner.next_timeout() <= io.now {
            self.inner.handle_timeout(io);
        }
        for node in self.nodes.values_mut() {
            if node.busy_until <= io.now
                && let Some((socket, mut bytes)) = node.unread.pop_front()
                && io.network.socket(socket).is_open_at_node
            {
                let next_read = charged_names(&bytes).nth(NAMES_PER_READ);
                node.unread.extend(next_read.map(|(at, _)| (socket, bytes.split_off(at))));
                node.busy_until =
                    charged_names(&bytes).fold(io.now, |at, _| at + self.time_per_name);
                self.work.extend(charged_names(&bytes).map(|(_, lock)| (io.now, lock)));
                self.inner.receive(io, socket, &bytes);
            }
        }
    }

    fn inject(&mut self, io: &mut Io, fault: &Fault) {
        self.inner.inject(io, fault);
    }

    fn leftovers(&mut self, io: &mut Io) -> Vec<String> {
        self.inner.leftovers(io)
    }
}
