//! Proxies that spread keys over several servers. They send a script to the server of its first
//! key, and deliver no messages.

use super::cluster::slot_of_key;
use super::commands::{LOADING, NOAUTH};
use super::resp::Reply;
use super::{Redis, State};
use crate::io::Io;
use crate::network::SocketId;

/// A kind of proxy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Proxy {
    /// Closes the connection at a command that it doesn't know.
    #[default]
    Twemproxy,
    /// Replies to such a command with an error.
    Envoy,
}

impl Redis {
    pub(super) fn execute_on_proxy(
        &mut self,
        io: &mut Io,
        id: SocketId,
        proxy: Proxy,
        words: &[&[u8]],
    ) -> Option<Reply> {
        let is_known = matches!(words[0], b"PING" | b"EVAL" | b"EVALSHA");
        if !is_known && proxy == Proxy::Twemproxy {
            self.close(io, id);
            return None;
        }
        Some(match words {
            _ if !self.session(id).is_logged_in => Reply::error(NOAUTH),
            [b"PING"] => Reply::Status("PONG".to_owned()),
            [_, _, _, key, ..] if is_known => {
                let node = slot_of_key(key) % self.servers.len();
                match (self.servers[node].state, proxy) {
                    (State::Up, _) => self.run_script(io, id, node, words),
                    (State::Loading, _) => Reply::error(LOADING),
                    (State::Down, Proxy::Twemproxy) => Reply::error("ERR Connection refused"),
                    (State::Down, Proxy::Envoy) => Reply::error("upstream failure"),
                }
            }
            _ => Reply::Error(format!("ERR unknown command '{}'", words[0].escape_ascii())),
        })
    }
}
