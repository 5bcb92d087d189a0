//! Checks that a further connection has reached the same server as the shared one.
//!
//! Each connection looks the server's name up anew, and the name may have moved while the old server
//! stays up. The server is recognized by the shared connection's subscription: the `run_id` needs
//! `INFO`, and a proxy's front ends differ in everything that they report about themselves.

use super::{Command, PushMode, Reply, Server, Servers};
use crate::base::clock::Moment;
use crate::base::error::Error;
use crate::base::ids::ServerId;
use crate::base::log::log;
use crate::protocol::lane::{Closing, LaneEnd};
use crate::protocol::redis::protocol::channel;
use crate::protocol::redis::watermark::count_subscribers;

impl Server {
    /// The command that counts the subscribers of the client's channel.
    pub(crate) fn identity_check(&self) -> Command {
        let channel = channel(&self.commands.client);
        if self.commands.mode == PushMode::ShardChannel {
            let mut count = Command::new("PUBSUB");
            count.arg("SHARDNUMSUB").arg(channel);
            return count;
        }
        // A proxy's front end may answer PUBSUB by itself, but it passes a script on.
        count_subscribers(&self.commands.prefix, &channel)
    }
}

/// Whether the reply to an identity check has found the subscription; `None` if it has no count.
pub(crate) fn is_same_server(reply: &Reply) -> Option<bool> {
    match reply.list().and_then(<[Reply]>::last).unwrap_or(reply) {
        Reply::Int(count) => Some(*count > 0),
        _ => None,
    }
}

/// Why all connections end when one of them has reached another server.
pub(crate) fn moved() -> LaneEnd {
    let why = Error::unavailable("the server's address now leads to another server").maybe_done();
    LaneEnd { why, how: Closing::Finish }
}

impl Servers {
    /// Replaces all connections to a server, as one of them has reached another server.
    pub(crate) fn follow_move(&mut self, server: ServerId, now: Moment) {
        if self.is_open(server) {
            log!(info, "{} leads to another server now, so the client reconnects", self.config.url);
            self.distrust(server, moved(), now);
            self.events.push_back(super::ServerEvent::Reopen { server });
        }
    }
}
