//! Keeps what a new connection logs in with current: credentials from the host's function, the
//! client's certificate, and the CAs.

use std::sync::Arc;

use super::host::Opening;
use super::{Client, Event};
use crate::base::clock::Moment;
use crate::base::credentials::{CredentialCache, Credentials, Refresh};
use crate::base::error::Result;
use crate::base::ids::ConnectionId;
use crate::base::platform::Platform;
use crate::base::tls::policy::HostTls;
use crate::protocol::Dial;
use crate::protocol::factory::Factory;

#[derive(Clone, Debug)]
pub(super) struct Logins {
    factory: Factory,
    platform: Platform,
    pub(super) tls: Option<HostTls>,
    credentials: Option<Arc<CredentialCache>>,
    /// The connections that wait for credentials. The host does not know them yet.
    delayed: Vec<(ConnectionId, Dial, Refresh)>,
}

impl Logins {
    pub(super) fn new(
        factory: Factory,
        platform: Platform,
        credentials: Option<Arc<CredentialCache>>,
    ) -> Result<Self> {
        let tls = factory.host_tls(&platform)?;
        Ok(Self { factory, platform, tls, credentials, delayed: Vec::new() })
    }

    /// Reads the client's certificate and the CAs again. The last ones stay if the files can't be read.
    pub(super) fn reload_certificate(&mut self) {
        if let Some(tls) = self.tls.as_mut().filter(|tls| tls.cert.is_some() || tls.ca.is_some())
            && let Ok(Some(current)) = self.factory.host_tls(&self.platform)
        {
            (tls.cert, tls.key) = (current.cert, current.key);
            // libpq's default file may have gone, and the system's CAs must not replace it.
            tls.ca = tls.ca.take().map(|last| current.ca.unwrap_or(last));
        }
    }

    /// When the next wait of a delayed connection ends, even without new credentials.
    pub(super) fn next_deadline(&self) -> Moment {
        self.delayed.iter().map(|(.., wait)| wait.until).min().unwrap_or(Moment::NEVER)
    }

    /// Forgets a delayed connection, and returns whether it was one.
    pub(super) fn forget(&mut self, connection: ConnectionId) -> bool {
        self.delayed.extract_if(.., |(delayed, ..)| *delayed == connection).count() > 0
    }
}

impl Client {
    /// Passes the result of the host's function for [`Event::CredentialsWanted`], or the text of its
    /// failure.
    pub fn credentials(&mut self, call: u32, result: Result<Credentials, String>, now: Moment) {
        if let Some(cache) = &self.logins.credentials {
            cache.store(call, result, now);
        }
        for (connection, dial, _) in std::mem::take(&mut self.logins.delayed) {
            self.open_now(connection, dial);
        }
    }

    /// Has the host open a connection, once the credentials for its login are current.
    pub(super) fn open(&mut self, connection: ConnectionId, dial: Dial) {
        self.open_or_delay(connection, dial, self.now);
    }

    fn open_or_delay(&mut self, connection: ConnectionId, dial: Dial, now: Moment) {
        let cache = self.logins.credentials.as_ref();
        match cache.and_then(|cache| cache.prepare(dial.deadline, now)) {
            Some(wait) => {
                self.events.extend(wait.call.map(|call| Event::CredentialsWanted { call }));
                self.logins.delayed.push((connection, dial, wait));
            }
            None => self.open_now(connection, dial),
        }
    }

    /// Continues with the delayed connections whose wait has ended.
    pub(super) fn open_delayed(&mut self, now: Moment) {
        let due = self.logins.delayed.extract_if(.., |(.., wait)| wait.until <= now);
        for (connection, dial, wait) in due.collect::<Vec<_>>() {
            if wait.is_last_wait {
                self.open_now(connection, dial);
            } else {
                self.open_or_delay(connection, dial, now);
            }
        }
    }

    fn open_now(&mut self, connection: ConnectionId, dial: Dial) {
        let Dial { to: place, tls: is_private, probes_often, .. } = dial.clone();
        if is_private {
            self.logins.reload_certificate();
        }
        let event = Event::Connect { connection: connection.0, place, is_private, probes_often };
        self.events.push_back(event);
        self.opening.push((connection, Opening::Dialing(dial)));
    }
}

/// The model checker's clients have neither credentials nor certificates.
#[cfg(feature = "model")]
impl PartialEq for Logins {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[cfg(feature = "model")]
impl Eq for Logins {}

#[cfg(feature = "model")]
impl std::hash::Hash for Logins {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}
