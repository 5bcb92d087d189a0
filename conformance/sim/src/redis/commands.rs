//! The commands of a Redis 7 that clients send outside of scripts.

use std::time::Duration;

use fencelock_reference::Published;

use super::resp::{Reply, number};
use super::{Redis, State, Topology};
use crate::io::Io;
use crate::network::{NodeId, SocketId, endpoints};

pub(super) const NOAUTH: &str = "NOAUTH Authentication required.";
pub(super) const LOADING: &str = "LOADING Redis is loading the dataset in memory";
const NO_CHANNELS: &str =
    "NOPERM this user has no permissions to access one of the channels used as arguments";

impl Redis {
    /// Executes a command. Returns `None` if its reply comes later, or never.
    pub(super) fn execute(
        &mut self,
        io: &mut Io,
        id: SocketId,
        words: &[Vec<u8>],
    ) -> Option<Reply> {
        let session = self.session(id);
        let (node, is_logged_in) = (session.node, session.is_logged_in);
        let is_asking = std::mem::take(&mut session.is_asking);
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        if node >= self.servers.len() {
            return Some(self.execute_on_sentinel(id, node - self.servers.len(), &words));
        }
        if let [b"AUTH", password] = words[..] {
            return Some(self.log_in(io, id, password));
        }
        if let Some(proxy) = self.proxy {
            return self.execute_on_proxy(io, id, proxy, &words);
        }
        let is_loading = self.servers[node].state == State::Loading;
        Some(match words[..] {
            _ if !is_logged_in => Reply::error(NOAUTH),
            [b"PING" | b"EVAL" | b"EVALSHA" | b"WAIT" | b"ASKING", ..] if is_loading => {
                Reply::error(LOADING)
            }
            [b"PING"] => Reply::Status("PONG".to_owned()),
            [b"HELLO", b"3"] if self.settings.is_resp2 => {
                Reply::error("NOPROTO unsupported protocol version")
            }
            [b"HELLO", ref version @ ..] => {
                self.session(id).is_resp3 |= !version.is_empty();
                self.hello(node)
            }
            [b"INFO", ..] if !self.has_info => {
                Reply::error("NOPERM this user has no permissions to run the 'info' command")
            }
            [b"INFO", ..] => Reply::text(self.info(node, io.now)),
            [b"CLIENT", b"INFO"] => Reply::text(format!("id={id} addr={}\n", endpoints(id).0)),
            [b"CLIENT", b"TRACKING", ..] => {
                self.session(id).is_tracking = true;
                Reply::ok()
            }
            [b"CLUSTER", b"SLOTS"] => self.cluster_slots(node),
            [b"ASKING"] => {
                self.session(id).is_asking = true;
                Reply::ok()
            }
            [b"EVAL" | b"EVALSHA", _, count, ref rest @ ..] => {
                let redirect = self.redirect(node, &rest[..number(count)], is_asking, io.now);
                redirect.unwrap_or_else(|| self.run_script(io, id, node, &words))
            }
            [b"WAIT", b"1", timeout] => return self.wait(io, id, node, number(timeout)),
            _ => self.pub_sub(io, id, node, &words),
        })
    }

    fn mode(&self) -> &'static str {
        if self.topology == Topology::Cluster { "cluster" } else { "standalone" }
    }

    fn hello(&self, node: NodeId) -> Reply {
        let role = if self.servers[node].is_primary { "master" } else { "replica" };
        let fields = ["server", "redis", "version", "7.0.0", "mode", self.mode(), "role", role];
        Reply::Map(fields.map(Reply::text).into())
    }

    pub(super) fn info(&self, node: NodeId, now: Duration) -> String {
        let (mode, replicas) = (self.mode(), usize::from(self.replica_of(node).is_some()));
        let role = if self.servers[node].is_primary { "master" } else { "slave" };
        let (limit, policy) = if self.may_evict { (1, "volatile-lru") } else { (0, "noeviction") };
        format!(
            "redis_mode:{mode}\r\nmaxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n\
             role:{role}\r\nconnected_slaves:{replicas}\r\n{}",
            self.servers[node].history.info(node, now)
        )
    }

    fn pub_sub(&mut self, io: &mut Io, id: SocketId, node: NodeId, words: &[&[u8]]) -> Reply {
        if words[0] == b"SUBSCRIBE" {
            self.servers[node].clients.insert(io.network.socket(id).client);
        }
        let uses_channel =
            matches!(words[0], b"SUBSCRIBE" | b"SSUBSCRIBE" | b"PUBLISH" | b"SPUBLISH");
        if uses_channel && !self.has_channels {
            return Reply::error(NO_CHANNELS);
        }
        if let [b"SSUBSCRIBE" | b"SUNSUBSCRIBE" | b"SPUBLISH", channel, ..] = words
            && let Some(redirect) = self.redirect_channel(node, channel)
        {
            return redirect;
        }
        let confirmation = |kind: &str, channel: &[u8], count| {
            Reply::Push(vec![Reply::text(kind), Reply::text(channel), Reply::count(count)])
        };
        match *words {
            [b"SUBSCRIBE", channel] => {
                self.note_return(io, id, node, channel);
                self.servers[node].keyspace.subscribe(id, channel);
                self.session(id).channels.insert(channel.to_vec());
                confirmation("subscribe", channel, self.session(id).channels.len())
            }
            [b"SSUBSCRIBE", channel] => {
                self.note_return(io, id, node, channel);
                self.servers[node].keyspace.subscribe_shard(id, channel);
                self.session(id).shard_channels.insert(channel.to_vec());
                confirmation("ssubscribe", channel, self.session(id).shard_channels.len())
            }
            [b"SUNSUBSCRIBE", channel] => self.unsubscribe_shard(id, node, channel),
            [b"PUBLISH" | b"SPUBLISH" | b"PUBSUB", ..] => {
                let (reply, published) = self.servers[node].keyspace.command(words);
                self.publish(io, node, published);
                reply.into()
            }
            _ => panic!("the simulated Redis lacks {}", words.join(&b' ').escape_ascii()),
        }
    }

    /// Ends a subscription to a shard channel, and returns the message that confirms it.
    pub(super) fn unsubscribe_shard(
        &mut self,
        id: SocketId,
        node: NodeId,
        channel: &[u8],
    ) -> Reply {
        self.servers[node].keyspace.unsubscribe(id, channel);
        self.session(id).shard_channels.remove(channel);
        let count = Reply::count(self.session(id).shard_channels.len());
        Reply::Push(vec![Reply::text("sunsubscribe"), Reply::text(channel), count])
    }

    /// Delivers messages. A cluster sends those of plain channels to all its nodes.
    pub(super) fn publish(&self, io: &mut Io, node: NodeId, messages: Vec<Published>) {
        for Published { channel, payload, mut to } in messages {
            if self.topology == Topology::Cluster && !channel.shard {
                let others = self.sessions.iter().filter(|(_, session)| {
                    session.node != node && session.channels.contains(&*channel.name)
                });
                to.extend(others.map(|(&socket, _)| socket));
            }
            let kind = if channel.shard { "smessage" } else { "message" };
            let parts = vec![Reply::text(kind), Reply::text(channel.name), Reply::text(&payload)];
            let message = Reply::Push(parts);
            for socket in to {
                io.note_on(socket, || format!("message {}", Reply::text(&payload)));
                self.send(io, socket, &message);
            }
        }
    }
}
