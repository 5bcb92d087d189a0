//! The settings of a Redis client.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::base::credentials::{CredentialCache, Credentials};
use crate::base::error::{Error, Result};
use crate::base::options::ClientOptions;
use crate::base::password_origin::PasswordOrigin;
use crate::base::tls::handshake;
use crate::base::url::{self, Host, RedisUrl, Secret, parse_password_file};
use crate::protocol::Address;
use crate::protocol::redis::command::Command;
use crate::protocol::redis::login::auth;

/// How many bytes of a password file are read. A file that reaches this size is refused.
const PASSWORD_LIMIT: usize = 65_537;

/// Reads a file up to the given number of bytes, or returns the reason for the failure.
pub(crate) type ReadFile = fn(&Path, usize) -> Result<Vec<u8>, String>;

/// The settings that stay the same for the client's lifetime.
#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) url: RedisUrl,
    /// The id by which the servers know this client.
    pub(crate) client: String,
    pub(super) prefix: String,
    pub(super) connect_timeout: Duration,
    /// Whether the client only inspects locks.
    pub(super) is_observer: bool,
    read: ReadFile,
    credentials: Option<Arc<CredentialCache>>,
}

/// Compares only the client ids, which are unique.
#[cfg(feature = "model")]
impl PartialEq for Config {
    fn eq(&self, other: &Self) -> bool {
        self.client == other.client
    }
}

#[cfg(feature = "model")]
impl Eq for Config {}

#[cfg(feature = "model")]
impl std::hash::Hash for Config {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.client.hash(state);
    }
}

impl Config {
    pub(crate) fn new(
        url: RedisUrl,
        options: &ClientOptions,
        client: String,
        read: ReadFile,
    ) -> Self {
        let prefix = options.prefix.clone().unwrap_or_default();
        let credentials = options.credential_cache.clone();
        let &ClientOptions { connect_timeout, is_observer, .. } = options;
        Self { url, client, prefix, connect_timeout, is_observer, read, credentials }
    }

    pub(super) fn has_tls(&self) -> bool {
        matches!(self.url.address, url::Address::Tcp { tls: true, .. })
    }

    /// The parts of the URL that decide which database it names.
    pub(super) fn database_address(&self) -> String {
        let mut hosts = match &self.url.address {
            url::Address::Unix(path) => vec![path.display().to_string()],
            url::Address::Tcp { hosts, .. } => {
                hosts.iter().map(|(host, port)| format!("{host}:{port}")).collect()
            }
        };
        hosts.sort_unstable();
        let group = self.url.sentinel.as_ref().and_then(|sentinel| sentinel.group.as_deref());
        format!("{} {} {}", hosts.join(","), group.unwrap_or_default(), self.url.db)
    }

    /// The address that the URL names first.
    pub(super) fn first_address(&self) -> Address {
        match &self.url.address {
            url::Address::Unix(path) => Address::Socket(path.display().to_string()),
            url::Address::Tcp { .. } => {
                Address::Host(self.hosts().first().cloned().unwrap_or_default())
            }
        }
    }

    /// The hosts that the URL names; none for a Unix socket.
    pub(super) fn hosts(&self) -> &[Host] {
        match &self.url.address {
            url::Address::Tcp { hosts, .. } => hosts,
            url::Address::Unix(_) => &[],
        }
    }

    /// The name of the primary's group at the Sentinels, if the URL gives one.
    pub(super) fn sentinel_group(&self) -> Option<&str> {
        self.url.sentinel.as_ref()?.group.as_deref()
    }

    /// The command that logs a connection in, if one is needed.
    pub(super) fn login(&self) -> Result<Option<Command>> {
        let Some(cache) = &self.credentials else {
            return self.url.login.auth_command(|path| self.password(path));
        };
        let Credentials { user, password } = cache.get()?;
        let user = user.as_deref().or(self.url.login.username.as_ref().map(Secret::reveal));
        Ok((user.is_some() || !password.is_empty()).then(|| auth(user, &password)))
    }

    /// Where the password of [`login`](Self::login) comes from.
    pub(super) fn password_origin(&self) -> PasswordOrigin {
        if self.credentials.is_some() {
            return PasswordOrigin::Function;
        }
        self.origin_of(&self.url.login, PasswordOrigin::Url)
    }

    /// Where the password of [`sentinel_login`](Self::sentinel_login) comes from.
    pub(super) fn sentinel_password_origin(&self) -> Option<PasswordOrigin> {
        Some(self.origin_of(&self.url.sentinel.as_ref()?.login, PasswordOrigin::SentinelParameter))
    }

    fn origin_of(&self, login: &url::Login, in_url: PasswordOrigin) -> PasswordOrigin {
        match &login.password_file {
            Some(path) => PasswordOrigin::File(path.clone()),
            // Only a binding that reads a Redis client makes the password optional.
            None if self.url.is_password_optional => PasswordOrigin::RedisClient,
            None => in_url,
        }
    }

    /// Whether a login that is refused may be accepted soon: an administrator can't change the
    /// password at the server and at its source at once.
    pub(super) fn login_may_change(&self) -> bool {
        self.url.login.password_file.is_some() || self.credentials.is_some()
    }

    /// Notes why a connection could not be opened. Returns whether its login was refused while the
    /// credentials function was still running, so that another connection may succeed.
    pub(super) fn note_login_error(&self, error: &Error) -> bool {
        self.credentials.as_ref().is_some_and(|cache| cache.note_login_error(error))
    }

    /// The command that logs in to a Sentinel, if Sentinels have a login of their own.
    pub(super) fn sentinel_login(&self) -> Result<Option<Command>> {
        let sentinel = self.url.sentinel.as_ref();
        let own = sentinel.map(|sentinel| sentinel.login.auth_command(|path| self.password(path)));
        own.transpose().map(Option::flatten)
    }

    /// The error of a connection that the driver has not opened in time.
    pub(super) fn connect_timed_out(&self, server: &str) -> Error {
        if self.has_tls() {
            handshake::silent_or_unreachable(server)
        } else {
            Error::unavailable(format!("{server} did not accept the connection in time"))
        }
    }

    fn password(&self, path: &Path) -> Result<String> {
        parse_password_file(path, (self.read)(path, PASSWORD_LIMIT))
    }
}
