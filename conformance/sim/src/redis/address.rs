//! Moves a single server's address to another server, while the old one keeps its connections.

use std::time::Duration;

use super::{Redis, Server, Timer, Topology};
use crate::io::Io;
use crate::network::{NodeId, SocketId};
use crate::violation::Rule;

impl Redis {
    /// Sends new connections to an empty server. The old one runs `until` a moment.
    pub(super) fn move_address(&mut self, until: Duration) {
        let old = std::mem::replace(&mut self.shards[0].primary, self.servers.len());
        let mut server = Server::new(0, true);
        server.forget_scripts();
        self.servers.push(server);
        self.timers.push((until, Timer::ShutDown(old)));
    }

    pub(super) fn shut_down(&mut self, io: &mut Io, node: NodeId) {
        self.kill(io, node);
        self.servers[node].keyspace.flush();
    }

    /// Checks that a client asks a new server for a lock only after its shared connection, which
    /// renews the lease, has moved there.
    pub(super) fn check_one_server(&self, io: &mut Io, id: SocketId, node: NodeId) {
        let client = io.network.socket(id).client;
        if self.topology == Topology::Single
            && node > 0
            && !self.servers[node].clients.contains(&client)
        {
            let message = format!("client {client} acquires on one server, and renews on another");
            io.fail(Rule::OneServer, None, message);
        }
    }
}
