//! A client's settings, and the functions that its host lends it.

use std::env::VarError;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::backend::redis::command::Command;
use crate::backend::times::TIMED;
use crate::base::error::{Error, Result};
use crate::base::options::ClientOptions;
use crate::base::tls::handshake::{self, Cause};
use crate::base::tls::{LONGEST_PEM, Pem, PemSource, TlsOptions, TlsVersion, check_pem_size};
use crate::base::token::client_id_from;
use crate::base::url::{self, Address, Host, RedisUrl, Url, password_in};

/// How many bytes are read of a file with a password: one that is longer is refused.
const LONGEST_PASSWORD: usize = 65_537;

/// What the host does at once when it is asked to.
#[derive(Clone, Copy, Debug)]
pub struct Outside {
    /// Gives 128 bits that nobody can guess, and nobody has had before.
    pub random: fn() -> u128,
    /// Reads the first so many bytes of a file, or says why not.
    pub read: fn(&Path, usize) -> std::result::Result<Vec<u8>, String>,
}

/// Where a connection leads to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Place {
    /// A name or an address, and a port.
    Host(Host),
    /// The path of a Unix socket.
    Socket(String),
}

/// How a connection speaks TLS. The host does it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// The name that the certificate must be for; `None` for that of the place.
    pub server_name: Option<String>,
    /// Whether nothing older than TLS 1.3 is spoken, and not 1.2.
    pub only_1_3: bool,
    /// The certificates of the CAs to trust, in PEM; without, the system's.
    pub ca: Option<Vec<u8>>,
    /// The certificate to show, in PEM.
    pub cert: Option<Vec<u8>>,
    /// Its key.
    pub key: Option<Vec<u8>>,
    /// Whether any certificate is accepted.
    pub accept_invalid: bool,
}

/// What stays the same as long as the client lives.
#[derive(Debug)]
pub(super) struct About {
    pub(super) url: RedisUrl,
    pub(super) tls: Option<Arc<Tls>>,
    /// Names the client to the servers.
    pub(super) client: String,
    pub(super) prefix: String,
    pub(super) connect_timeout: Duration,
    pub(super) response_timeout: Duration,
    read: fn(&Path, usize) -> std::result::Result<Vec<u8>, String>,
}

/// One client's are the same at any time.
#[cfg(feature = "model")]
impl PartialEq for About {
    fn eq(&self, other: &Self) -> bool {
        self.client == other.client
    }
}

#[cfg(feature = "model")]
impl Eq for About {}

#[cfg(feature = "model")]
impl std::hash::Hash for About {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.client.hash(state);
    }
}

/// The URL to use: the argument, or the value of the variable `FENCELOCK_URL`.
///
/// # Errors
///
/// As [`resolve_url`](crate::resolve_url).
pub fn resolve_url(argument: Option<&str>, variable: Option<&str>) -> Result<String> {
    url::resolve(argument, || variable.map(str::to_owned).ok_or(VarError::NotPresent))
}

impl About {
    pub(super) fn new(url: &str, options: ClientOptions, outside: Outside) -> Result<Self> {
        options.check()?;
        let parsed = url::parse(url)?;
        let prefix = parsed.prefix_with(options.prefix)?.unwrap_or_default();
        #[cfg_attr(
            target_family = "wasm",
            expect(clippy::infallible_destructuring_match, reason = "the engine has other URLs")
        )]
        let url = match parsed {
            Url::Redis(url) => url,
            #[cfg(not(target_family = "wasm"))]
            Url::Embedded(_) => return Err(url::without_engine("files")),
            #[cfg(not(target_family = "wasm"))]
            Url::ZooKeeper(_) => return Err(url::without_engine("ZooKeeper")),
            #[cfg(not(target_family = "wasm"))]
            Url::Postgres(_) => return Err(url::without_engine("PostgreSQL")),
        };
        let read = outside.read;
        let tls = match url.tls_options(&options.tls)? {
            Some((asked, _)) => Some(Arc::new(Tls::new(asked, read)?)),
            None => None,
        };
        Ok(Self {
            url,
            tls,
            client: TIMED.to_owned() + &client_id_from((outside.random)()),
            prefix,
            connect_timeout: options.connect_timeout,
            response_timeout: options.response_timeout,
            read,
        })
    }

    /// The place that the URL names first.
    pub(super) fn first_place(&self) -> Place {
        match &self.url.address {
            Address::Tcp { hosts, .. } => Place::Host(hosts.first().cloned().unwrap_or_default()),
            Address::Unix(path) => Place::Socket(path.display().to_string()),
        }
    }

    /// The hosts that the URL names; none for a Unix socket.
    pub(super) fn hosts(&self) -> &[Host] {
        match &self.url.address {
            Address::Tcp { hosts, .. } => hosts,
            Address::Unix(_) => &[],
        }
    }

    /// What logs a connection to a server in, if anything has to.
    pub(super) fn login(&self) -> Result<Option<Command>> {
        self.url.login.command_by(|path| self.password(path))
    }

    /// The same for a Sentinel, if it has a login of its own.
    pub(super) fn login_to_sentinel(&self) -> Result<Option<Command>> {
        let sentinel = self.url.sentinel.as_ref();
        let own = sentinel.map(|of| of.login.command_by(|path| self.password(path)));
        own.transpose().map(Option::flatten)
    }

    /// The error of a connection that the host could not open, if `cause` says that TLS is the reason.
    pub(super) fn failed_handshake(
        &self,
        server: &str,
        place: &Place,
        cause: u32,
        why: &str,
    ) -> Option<Error> {
        let tls = self.tls.as_ref()?;
        Some(handshake::failed(&server, tls.cause(cause, place, why)?, tls.cert.is_some()))
    }

    /// The error of a connection that the host has not opened in time. Hosts don't say how far it came.
    pub(super) fn not_opened_in_time(&self, server: &str) -> Error {
        match self.tls {
            Some(_) => handshake::silent_or_unreachable(server),
            None => Error::unavailable(format!("{server} did not accept the connection in time")),
        }
    }

    /// The password in a file.
    fn password(&self, path: &Path) -> Result<String> {
        password_in(path, (self.read)(path, LONGEST_PASSWORD))
    }
}

impl Tls {
    /// How hosts say that the server refuses our certificate, or misses one.
    pub(super) const CLIENT_CERTIFICATE: u32 = 7;

    /// What a host's number means, and its text; `None` if TLS has nothing to do with it.
    fn cause<'a>(&'a self, number: u32, place: &'a Place, why: &'a str) -> Option<Cause<'a>> {
        let host = match place {
            Place::Host((host, _)) => host,
            Place::Socket(_) => "",
        };
        Some(match number {
            1 => Cause::Ended(why),
            2 => Cause::Untrusted,
            3 => Cause::OtherName(self.server_name.as_deref().unwrap_or(host)),
            4 => Cause::OutOfDate,
            5 => Cause::BadCertificate(why),
            6 => Cause::NoCommonVersion,
            Self::CLIENT_CERTIFICATE => Cause::ClientCertificate(why),
            8 => Cause::NoTls,
            9 => Cause::Other(why),
            _ => return None,
        })
    }

    fn new(
        asked: TlsOptions,
        read: fn(&Path, usize) -> std::result::Result<Vec<u8>, String>,
    ) -> Result<Self> {
        asked.check()?;
        let text = |option: &str, pem: Option<Pem>| match pem {
            Some(Pem(PemSource::Text(text))) => Ok(Some(text)),
            Some(Pem(PemSource::File(path))) => match read(&path, LONGEST_PEM + 1) {
                Ok(text) => check_pem_size(option, &text).map(|()| Some(text)),
                Err(why) => Err(Error::invalid(
                    format!("{option}: {} can't be read: {why}", path.display()),
                    "give the path of a PEM file that this process may read",
                )),
            },
            None => Ok(None),
        };
        Ok(Self {
            server_name: asked.server_name,
            only_1_3: asked.min_version == Some(TlsVersion::V1_3),
            ca: text("tls_ca", asked.ca)?,
            cert: text("tls_cert", asked.cert)?,
            key: text("tls_key", asked.key)?,
            accept_invalid: asked.danger_accept_invalid_certs == Some(true),
        })
    }
}
