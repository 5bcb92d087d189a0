//! Keeps a subscribed socket open until its replacement is subscribed, so that waiters keep their
//! places ([`Doubt::keeps_subscription`]).

use super::{Doubt, Link, Moment, News, PushMode, Servers};

/// A connection that the host does not close yet, although the client has given it up.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Retired {
    pub(super) connection: u32,
    pub(super) server: u32,
    /// When it is closed even without a replacement.
    pub(super) until: Moment,
}

impl Servers {
    /// Retires the connection of a link on which its messages come.
    pub(super) fn retire(&mut self, server: u32, link: Link, now: Moment) {
        if link.mode != PushMode::None {
            let connection = link.messages.unwrap_or(link.requests);
            self.retired.push(Retired { connection, server, until: now + Doubt::RETIRED });
        }
    }

    pub(super) fn is_retired(&self, connection: u32) -> bool {
        self.retired.iter().any(|retired| retired.connection == connection)
    }

    /// Closes the retired connections to a server.
    pub(in crate::portable) fn close_retired_of(&mut self, server: u32) {
        self.close_retired(|retired| retired.server == server);
    }

    pub(super) fn close_retired(&mut self, is_meant: impl Fn(&Retired) -> bool) {
        for Retired { connection, .. } in self.retired.extract_if(.., |retired| is_meant(retired)) {
            // A connection with outstanding requests is closed when it ends.
            if !self.connections.contains_key(&connection) {
                self.news.push_back(News::Close(connection));
            }
        }
    }
}
