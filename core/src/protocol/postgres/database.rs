//! The database that a URL names: its hosts, the login, and the TLS settings.

mod encryption;

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use super::passfile::{self, SOCKETS};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::options::ClientOptions;
use crate::base::password_origin::PasswordOrigin;
use crate::base::platform::Platform;
use crate::base::tls::policy::{HostTls, TlsPolicy, native_only_error};
use crate::base::token::client_id_from;
use crate::base::url::{Environment, Host, PostgresUrl, Secret, SslMode, parse_password_file};
use crate::protocol::{Address, Dial};

/// How many bytes of a `password_file` are read: one more than its maximum size.
const PASSWORD_LIMIT: usize = 65_537;

/// The ALPN protocol name for `sslnegotiation=direct`.
pub(super) const ALPN: &str = "postgresql";

/// A database's settings, merged from the URL, the service file, libpq's variables and the options.
#[derive(Debug)]
pub(crate) struct Database {
    pub(super) url: PostgresUrl,
    pub(super) ssl_mode: SslMode,
    /// `None` with `sslmode=disable`, and if all servers are Unix sockets.
    pub(super) tls: Option<TlsPolicy>,
    pub(super) servers: Vec<Server>,
    platform: Platform,
    /// Whether the client is an observer, which never installs or migrates the schema.
    pub(super) is_observer: bool,
    /// Whether a server has ever accepted the login.
    pub(super) has_logged_in: AtomicBool,
}

/// One of the hosts that may be the primary.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) host: Host,
    /// The address to connect to (`hostaddr`). The host's name then only identifies the server.
    pub(super) address: Option<IpAddr>,
    /// Whether the last connection fell back to plain text, so the warning is already logged.
    pub(super) has_fallen_back: AtomicBool,
}

/// Formats the URL without its password.
impl fmt::Display for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(f)
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.socket() {
            Some(path) => write!(f, "PostgreSQL at {}", path.display()),
            None => write!(f, "PostgreSQL {}:{}", self.host.0, self.host.1),
        }?;
        self.address.map_or(Ok(()), |address| write!(f, " (hostaddr {address})"))
    }
}

impl Server {
    /// Returns the path of the server's Unix socket, if the host is a directory.
    pub(super) fn socket(&self) -> Option<PathBuf> {
        let (directory, port) = &self.host;
        directory.starts_with('/').then(|| socket_in(directory, *port))
    }

    /// How a driver opens a plain connection to this server.
    pub(super) fn dial(&self, deadline: Moment) -> Dial {
        let to = match (self.socket(), self.address) {
            (Some(path), _) => Address::Socket(path.display().to_string()),
            (None, Some(address)) => Address::Host((address.to_string(), self.host.1)),
            (None, None) => Address::Host(self.host.clone()),
        };
        Dial { to, name: self.to_string(), tls: false, deadline, skip: 0, probes_often: false }
    }
}

fn socket_in(directory: &str, port: u16) -> PathBuf {
    Path::new(directory).join(format!(".s.PGSQL.{port}"))
}

impl Database {
    /// Reads the variables of libpq and the service file. A driver reads the certificates and keys.
    pub(crate) fn new(
        url: PostgresUrl,
        options: &ClientOptions,
        platform: Platform,
    ) -> Result<Self> {
        let environment = Environment::new(&platform);
        let mut url = url.with_defaults(&environment)?;
        url.passfile = url.passfile.or_else(|| environment.file(".pgpass", "pgpass.conf"));
        url.user = url.user.or_else(platform.user);
        if url.user.is_none() {
            return Err(Error::invalid(
                "the URL names no user",
                "write postgres://user@host/database",
            ));
        }
        url.database = url.database.or_else(|| url.user.clone());
        let words = [&url.user, &url.database, &url.application_name].map(Option::as_deref);
        let secrets = [&url.password, &url.options].map(|text| text.as_ref().map(Secret::reveal));
        if words.iter().chain(&secrets).flatten().any(|text| text.contains('\0')) {
            return Err(Error::invalid(
                "the URL has %00 in it",
                "remove it: PostgreSQL has no such text",
            ));
        }
        let (ssl_mode, tls) = encryption::choose(&url, &options.tls, &environment)?;
        let mut servers = Vec::new();
        for (number, host) in url.hosts.iter_mut().enumerate() {
            let address = url.addresses.get(number).copied().flatten();
            if host.0.is_empty() || host.0.starts_with('/') && address.is_some() {
                let has_name = tls.as_ref().is_some_and(|tls| tls.options.server_name.is_some());
                let needs_name = ssl_mode == SslMode::VerifyFull && !has_name;
                host.0 = default_host(&platform, address, host.1, needs_name)?;
            }
            let has_fallen_back = AtomicBool::new(false);
            let server = Server { host: host.clone(), address, has_fallen_back };
            if server.socket().is_some() && platform.is_windows {
                return Err(Error::new(
                    ErrorKind::Unsupported,
                    "the URL names a Unix socket, which fencelock can't use on Windows",
                    "connect by TCP, as in postgres://user@localhost/database",
                ));
            }
            servers.push(server);
        }
        let tls = tls.filter(|_| servers.iter().any(|server| server.socket().is_none()));
        let (is_observer, has_logged_in) = (options.is_observer, AtomicBool::new(false));
        Ok(Self { url, ssl_mode, tls, servers, platform, is_observer, has_logged_in })
    }

    /// Calls `prepare` with the TLS policy and the hosts that it applies to, for a driver's TLS
    /// setup.
    pub(crate) fn prepare_tls<T>(
        &self,
        prepare: impl FnOnce(Option<&TlsPolicy>, &[&str]) -> Result<T>,
    ) -> Result<T> {
        let servers = self.servers.iter().filter(|server| server.socket().is_none());
        let hosts: Vec<_> = servers.map(|server| &*server.host.0).collect();
        prepare(self.tls.as_ref(), &hosts).map_err(add_libpq_name)
    }

    /// The TLS settings for a WebAssembly host; `None` if no connection starts TLS.
    ///
    /// # Errors
    ///
    /// `Unsupported` for `requirepeer` and for revocation lists, which no host can check.
    /// `InvalidArgument` for a certificate or key that can't be read.
    pub(crate) fn host_tls(&self) -> Result<Option<HostTls>> {
        if self.url.peer.is_some() && self.servers.iter().any(|server| server.socket().is_some()) {
            return Err(native_only_error("requirepeer (PGREQUIREPEER)"));
        }
        let Some(policy) = &self.tls else { return Ok(None) };
        // An explicit `sslcrl` counts even if the file is missing: the native client rereads it at
        // each login.
        if self.url.crl.is_some() && policy.lists.file.is_some() {
            return Err(native_only_error("sslcrl (PGSSLCRL)"));
        }
        if policy.lists.folder.is_some() {
            return Err(native_only_error("sslcrldir (PGSSLCRLDIR)"));
        }
        policy.for_host(&self.platform).map(Some).map_err(add_libpq_name)
    }

    /// Returns 22 random characters, as the id of a connection or as a nonce.
    pub(super) fn random_id(&self) -> Result<String> {
        (self.platform.random)().map(client_id_from)
    }

    pub(super) fn user(&self) -> &str {
        self.url.user.as_deref().unwrap_or_default()
    }

    pub(super) fn name(&self) -> &str {
        self.url.database.as_deref().unwrap_or_default()
    }

    /// The password for a server. Files are read each time, as passwords are rotated.
    pub(super) fn password(&self, server: &Server) -> Result<String> {
        if let Some(password) = &self.url.password {
            return Ok(password.reveal().to_owned());
        }
        if let Some(path) = &self.url.password_file {
            return parse_password_file(path, (self.platform.read)(path, PASSWORD_LIMIT));
        }
        let (host, port) = &server.host;
        let wanted = [host, &port.to_string(), self.name(), self.user()];
        passfile::find(&self.platform, self.url.passfile.as_deref(), wanted)
    }

    /// Where [`password`](Self::password) finds the password.
    pub(super) fn password_origin(&self) -> Option<PasswordOrigin> {
        let url = &self.url;
        if url.password.is_some() {
            return Some(url.password_origin.clone().unwrap_or(PasswordOrigin::Url));
        }
        url.password_file.clone().or_else(|| url.passfile.clone()).map(PasswordOrigin::File)
    }
}

/// Returns the host for a URL that names none: `hostaddr`, or else the default socket directory.
fn default_host(
    platform: &Platform,
    address: Option<IpAddr>,
    port: u16,
    needs_name: bool,
) -> Result<String> {
    match address {
        Some(_) if needs_name => Err(Error::invalid(
            "sslmode=verify-full needs a host's name, but only hostaddr is given",
            "also name the host that the certificate is for",
        )),
        Some(address) => Ok(address.to_string()),
        None if platform.is_windows => Ok("localhost".to_owned()),
        None => {
            let found =
                SOCKETS.into_iter().find(|directory| platform.exists(&socket_in(directory, port)));
            Ok(found.unwrap_or(SOCKETS[0]).to_owned())
        }
    }
}

/// Adds libpq's parameter name to an error about a TLS file.
fn add_libpq_name(error: Error) -> Error {
    let names = [("tls_ca", "sslrootcert"), ("tls_cert", "sslcert"), ("tls_key", "sslkey")];
    let add = |what: String, (ours, theirs)| what.replacen(ours, &format!("{ours} ({theirs})"), 1);
    let what = names.into_iter().fold(error.what().to_owned(), add);
    error.with_message(what)
}
