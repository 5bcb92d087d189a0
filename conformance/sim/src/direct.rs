//! Connects a test directly to simulated servers, so that it can compare them with real ones.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::deployment::Deployment;
use crate::io::Io;
use crate::ms;
use crate::network::{Direction, NodeId, Payload, SocketId};

/// A deployment without clients.
#[derive(Debug)]
pub struct Direct<D> {
    /// The servers.
    pub deployment: D,
    /// Their surroundings.
    pub io: Io,
    /// What each connection has received, and the test has not read.
    input: BTreeMap<SocketId, Vec<u8>>,
}

impl<D: Deployment> Direct<D> {
    /// Starts at the time 0.
    pub fn new(deployment: D) -> Self {
        Self { deployment, io: Io::new(0, false), input: BTreeMap::new() }
    }

    /// Begins to open a connection.
    pub fn connect(&mut self, node: NodeId) -> SocketId {
        self.io.network.connect(0, node, self.io.now)
    }

    /// Sends bytes to a node.
    pub fn send(&mut self, socket: SocketId, bytes: Vec<u8>) {
        self.io.network.send(socket, Direction::ToNode, Payload::Data(bytes), self.io.now);
    }

    /// Lets half a second pass, and returns the unread input of a connection.
    pub fn input(&mut self, socket: SocketId) -> &mut Vec<u8> {
        self.advance(ms(500));
        self.input.entry(socket).or_default()
    }

    /// Lets time pass.
    pub fn advance(&mut self, time: Duration) {
        let end = self.io.now + time;
        loop {
            let (timeout, arrival) =
                (self.deployment.next_timeout(), self.io.network.next_arrival());
            self.io.now = self.io.now.max(timeout.min(arrival).min(end));
            if timeout.min(arrival) > end {
                return;
            } else if timeout <= arrival {
                self.deployment.handle_timeout(&mut self.io);
            } else if let Some(packet) = self.io.deliver(&mut self.deployment)
                && let Payload::Data(bytes) = packet.payload
            {
                self.input.entry(packet.socket).or_default().extend(bytes);
            }
        }
    }
}
