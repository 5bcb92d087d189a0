//! Keeps a subscribed socket open until its replacement is subscribed, so that waiters keep their
//! places ([`UnusableReason::keeps_subscription`]).

use super::{Link, Moment, PushMode, ServerEvent, Servers, UnusableReason};
use crate::base::ids::{ConnectionId, ServerId};

/// A connection that the client no longer uses, but whose socket stays open for its subscription.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Retired {
    pub(super) connection: ConnectionId,
    pub(super) server: ServerId,
    /// When to close the socket even without a replacement.
    pub(super) until: Moment,
}

impl Servers {
    /// Retires the connection on which a link receives messages.
    pub(super) fn retire(&mut self, server: ServerId, link: Link, now: Moment) {
        if link.mode != PushMode::None {
            let connection = link.messages.unwrap_or(link.requests);
            self.retired.push(Retired { connection, server, until: now + UnusableReason::RETIRED });
        }
    }

    pub(super) fn is_retired(&self, connection: ConnectionId) -> bool {
        self.retired.iter().any(|retired| retired.connection == connection)
    }

    /// Closes the retired connections to a server.
    pub(crate) fn close_retired_of(&mut self, server: ServerId) {
        self.close_retired(|retired| retired.server == server);
    }

    pub(super) fn close_retired(&mut self, is_meant: impl Fn(&Retired) -> bool) {
        for Retired { connection, .. } in self.retired.extract_if(.., |retired| is_meant(retired)) {
            // A connection with outstanding requests is closed when it ends.
            if !self.connections.contains_key(&connection) {
                self.events.push_back(ServerEvent::Close(connection));
            }
        }
    }
}
