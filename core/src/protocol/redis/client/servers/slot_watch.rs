//! Notices when the slot of a lock with waiters moves to another cluster node.

use super::{PushMode, Servers, Times, slot_channel};
use crate::base::ids::ServerId;

/// How many slots are watched at most. Waiters in another slot notice at their next heartbeat.
const MAX_WATCHED_SLOTS: usize = 100;

impl Servers {
    /// Subscribes to a channel in the lock's slot, so that the node reports when the slot moves.
    /// After a move, waiters would get no more messages from this node.
    pub(crate) fn watch_slot(&mut self, number: ServerId, lock: &str, times: Times) {
        let Some(server) = self.all.get_mut(&number) else { return };
        let Some(link) = server.link.filter(|link| link.mode == PushMode::ShardChannel) else {
            return;
        };
        let channel = slot_channel(&[&*self.config.prefix, lock].concat());
        if server.watched.contains(&channel) {
            return;
        }
        let messages = link.messages.unwrap_or(link.requests);
        let Some(connection) = self.connections.get_mut(&messages) else { return };
        let Some(state) = &mut connection.state else { return };
        // A late subscription ends the connection, which one caller's short timeout must not do.
        let deadline = times.deadline.max(times.sent + self.config.connect_timeout);
        let times = Times { deadline, ..times };
        if server.watched.len() >= MAX_WATCHED_SLOTS
            && let Some(left) = server.watched.pop_front()
        {
            state.unwatch_slot(left, times);
        }
        state.watch_slot(&channel, times);
        server.watched.push_back(channel);
    }
}
