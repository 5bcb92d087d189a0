//! `AUTH`, and the end of logins when the password changes.

use super::resp::Reply;
use super::{PASSWORD, Redis};
use crate::io::Io;
use crate::network::SocketId;
use crate::passwords;

impl Redis {
    pub(super) fn log_in(&mut self, io: &Io, id: SocketId, password: &[u8]) -> Reply {
        let is_valid = match &io.passwords {
            Some(valid) => passwords::is_valid(password, valid.oldest_valid(io.now)),
            None => password == PASSWORD.as_bytes(),
        };
        let is_valid = is_valid && self.refuses_logins_until <= io.now;
        self.session(id).is_logged_in |= is_valid;
        match self.proxy {
            _ if is_valid => Reply::ok(),
            Some(_) => Reply::error("ERR invalid password"),
            None => Reply::error("WRONGPASS invalid username-password pair or user is disabled."),
        }
    }

    /// Closes the connections to the servers, or makes them refuse their next commands.
    pub(super) fn log_out(&mut self, io: &mut Io, disconnects: bool) {
        for node in 0..self.servers.len() {
            for socket in self.sockets_of(node) {
                self.session(socket).is_logged_in = false;
                if disconnects {
                    self.close(io, socket);
                }
            }
        }
    }
}
