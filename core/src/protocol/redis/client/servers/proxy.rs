//! Finds out whether the server is a proxy that hangs up at commands it does not know, as twemproxy
//! does at `HELLO`, `INFO` and `SUBSCRIBE`.
//!
//! A server that restarts hangs up, too. So the client first waits for the reply to a `PING`, and
//! then sends `HELLO` on the same connection. Only if the server hangs up then, on several
//! connections in a row, does the client avoid those commands, and let its waiters poll.

use super::{Command, Connection, Moment, PushMode, Sent, Servers, Times};
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::ids::{ConnectionId, ServerId};
use crate::base::log::log;
use crate::base::url::RedisUrl;

/// How many probes in a row must end in a hang-up. An unreliable network can break any one of them,
/// and once a connection has opened, the verdict lasts as long as the client.
const PROBES: u8 = 3;

/// What is known about whether a server closes the connection on `HELLO` or `INFO`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum HelloHangUp {
    Unknown,
    /// The server hung up during a login with `HELLO` or `INFO`. The next login omits them. The
    /// number is that of the probes which have ended in a hang-up.
    Suspected(u8),
    /// The server has replied to `PING`, and the deciding `HELLO` is in flight.
    Probing(u8),
    Confirmed,
    /// The server has answered `HELLO`.
    None,
}

impl HelloHangUp {
    /// Whether a login may include `HELLO` or `INFO`.
    pub(super) fn allows_hello(self) -> bool {
        matches!(self, Self::Unknown | Self::None)
    }
}

/// The advice for a hang-up during a login that such a proxy would refuse. The client can't tell that
/// from a restart or from a TLS port, so the advice names all three.
pub(super) fn login_advice(url: &RedisUrl) -> Option<&'static str> {
    macro_rules! advice {
        ($remedy:literal) => {
            Some(concat!(
                "check that the server runs, and that only a TLS port has rediss://. Behind a \
                 proxy such as twemproxy, use ",
                $remedy
            ))
        };
    }
    match (url.db != 0, url.login.username.is_some()) {
        (true, true) => advice!("database 0 and no user name: redis://:password@host"),
        (true, false) => advice!("database 0"),
        (false, true) => advice!("no user name: redis://:password@host"),
        (false, false) => None,
    }
}

impl Servers {
    pub(crate) fn is_proxy(&self, server: ServerId) -> bool {
        self.all.get(&server).is_some_and(|server| server.hello_hang_up == HelloHangUp::Confirmed)
    }

    /// Names the proxy as the likely cause of an unanswered `SCAN` or `INFO`. The error stays
    /// retryable, as a server that restarted twice can be mistaken for a proxy.
    pub(crate) fn explain_listing_error(&self, server: ServerId, error: Error) -> Error {
        if !self.is_proxy(server) || error.kind() != ErrorKind::Unavailable {
            return error;
        }
        error.advise(
            "this seems to be a proxy such as twemproxy, which lacks SCAN and INFO; connect to \
             each server behind it",
        )
    }

    /// Fails if the server is a proxy that closes the connection on unknown commands, as it would
    /// on `WAIT`.
    pub(crate) fn check_replicas(&self, server: ServerId) -> Result<()> {
        if !self.is_proxy(server) {
            return Ok(());
        }
        Err(Error::new(
            ErrorKind::Unsupported,
            "min_replicas does not work behind a proxy such as twemproxy, which lacks WAIT",
            "connect to the server itself, or leave min_replicas out",
        ))
    }

    /// Notes that the server has closed a connection. Returns whether it is worth opening another.
    pub(super) fn note_hang_up(&mut self, number: ConnectionId) -> bool {
        let Some(Connection { server: ServerId::ONLY, state: Some(state), .. }) =
            self.connections.get(&number)
        else {
            return false;
        };
        let Some(server) = self.all.get_mut(&ServerId::ONLY).filter(|_| !self.has_sentinels) else {
            return false;
        };
        let is_at_hello = state.is_logging_in() && state.refusal().is_none() && !server.was_open;
        let before = server.hello_hang_up;
        server.hello_hang_up = match before {
            HelloHangUp::Unknown if is_at_hello => HelloHangUp::Suspected(0),
            HelloHangUp::Probing(count) if count + 1 < PROBES => HelloHangUp::Suspected(count + 1),
            HelloHangUp::Probing(_) => HelloHangUp::Confirmed,
            HelloHangUp::Suspected(_) => HelloHangUp::Unknown,
            // The login without `HELLO` has broken, too, so the link was the cause.
            HelloHangUp::Confirmed if !server.was_open => {
                (server.commands.mode, server.resp2) = (server.mode, self.config.url.resp2);
                server.is_known = false;
                HelloHangUp::Unknown
            }
            other => other,
        };
        if server.hello_hang_up == HelloHangUp::Confirmed && before != HelloHangUp::Confirmed {
            log!(
                warn,
                "{} hangs up at HELLO, as twemproxy does, so the first waiter of each queue polls",
                server.name
            );
            (server.commands.mode, server.resp2) = (PushMode::None, true);
        }
        server.hello_hang_up != before && server.hello_hang_up != HelloHangUp::Unknown
    }

    /// Sends the deciding `HELLO` if the server is suspected. Returns whether it was sent.
    pub(crate) fn probe(&mut self, number: ConnectionId, now: Moment) -> bool {
        let Some(Connection { server, state: Some(state), deadline, .. }) =
            self.connections.get_mut(&number)
        else {
            return false;
        };
        let Some(server) = self.all.get_mut(server) else { return false };
        let HelloHangUp::Suspected(count) = server.hello_hang_up else { return false };
        server.hello_hang_up = HelloHangUp::Probing(count);
        state.command(
            &Command::new("HELLO"),
            Times { sent: now, deadline: *deadline },
            Sent::Probe,
        );
        true
    }
}
