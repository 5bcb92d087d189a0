//! Sentinels, which name the primary and announce fail-overs.

use super::resp::Reply;
use super::{HOST, Redis, port_of};
use crate::io::Io;
use crate::network::{NodeId, SocketId};

pub(super) const SENTINELS: usize = 3;
const GROUP: &str = "locks";
const SWITCH_CHANNEL: &[u8] = b"+switch-master";

/// What one Sentinel knows.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct View {
    primary: NodeId,
    epoch: usize,
}

impl Redis {
    pub(super) fn execute_on_sentinel(
        &mut self,
        id: SocketId,
        index: usize,
        words: &[&[u8]],
    ) -> Reply {
        let View { primary, epoch } = self.sentinels[index];
        let (port, epoch) = (port_of(primary).to_string(), epoch.to_string());
        let list = |words: &[&str]| Reply::List(words.iter().map(Reply::text).collect());
        match *words {
            [b"AUTH", ..] => Reply::error(
                "ERR AUTH <password> called without any password configured for the default user. \
                 Are you sure your configuration is correct?",
            ),
            [b"HELLO"] => list(&["server", "redis", "version", "7.0.0", "mode", "sentinel"]),
            [b"SENTINEL", b"MASTERS"] => {
                let fields = ["name", GROUP, "ip", HOST, "port", &port, "config-epoch", &epoch];
                let others = (SENTINELS - 1).to_string();
                let counts = ["num-other-sentinels", &others, "quorum", "2"];
                Reply::List(vec![list(&[&fields[..], &counts].concat())])
            }
            [b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", _] => list(&[HOST, &port]),
            [b"SUBSCRIBE", channel] => {
                self.session(id).channels.insert(channel.to_vec());
                let count = Reply::count(self.session(id).channels.len());
                Reply::Push(vec![Reply::text("subscribe"), Reply::text(channel), count])
            }
            _ => panic!("the simulated Sentinel lacks {}", words.join(&b' ').escape_ascii()),
        }
    }

    /// Lets a Sentinel learn of the last fail-over, and tell its subscribers.
    pub(super) fn announce_primary(&mut self, io: &mut Io, index: usize) {
        let view = View { primary: self.shards[0].primary, epoch: self.shards[0].epoch };
        let (old, new) = (port_of(self.sentinels[index].primary), port_of(view.primary));
        self.sentinels[index] = view;
        let text = Reply::text(format!("{GROUP} {HOST} {old} {HOST} {new}"));
        let message = Reply::Push(vec![Reply::text("message"), Reply::text(SWITCH_CHANNEL), text]);
        for socket in self.sockets_of(self.servers.len() + index) {
            if self.sessions[&socket].channels.contains(SWITCH_CHANNEL) {
                self.send(io, socket, &message);
            }
        }
    }
}
