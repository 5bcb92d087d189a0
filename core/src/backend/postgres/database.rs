//! The database that a URL names: its hosts, the login, and how much of TLS is wanted.

mod encryption;

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use super::passfile::{self, SOCKETS};
use crate::backend::net::tls::Settings;
use crate::backend::net::unix;
use crate::base::error::{Error, Result};
use crate::base::options::ClientOptions;
use crate::base::url::{Environment, Host, PostgresUrl, Secret, SslMode, read_password};
use crate::process::system;

/// The log target of warnings that a connection is less safe than its settings suggest. The command
/// shows these without `--verbose`.
pub(super) const TRUST: &str = "fencelock::trust";

/// What a URL, a service file, the variables of libpq and the options say of a database.
#[derive(Debug)]
pub(crate) struct Database {
    pub(super) url: PostgresUrl,
    pub(super) ssl_mode: SslMode,
    pub(super) servers: Vec<Server>,
    /// Whether the client only looks, and so installs or migrates no schema.
    pub(super) is_observed: bool,
    /// Whether a server has ever accepted the login.
    pub(super) has_logged_in: AtomicBool,
}

/// One of the hosts that may be the primary.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) host: Host,
    /// The address to connect to (`hostaddr`). The host's name then only identifies the server.
    pub(super) address: Option<IpAddr>,
    /// `None` for a socket, and with `sslmode=disable`.
    pub(super) tls: Option<Settings>,
    /// Whether the last connection fell back to plain text, so the warning is already logged.
    pub(super) has_fallen_back: AtomicBool,
}

/// Shows the URL to people, without the password.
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
    /// The path of its Unix socket, if the host is a directory.
    pub(super) fn socket(&self) -> Option<PathBuf> {
        let (directory, port) = &self.host;
        directory.starts_with('/').then(|| socket_in(directory, *port))
    }
}

fn socket_in(directory: &str, port: u16) -> PathBuf {
    Path::new(directory).join(format!(".s.PGSQL.{port}"))
}

impl Database {
    /// Reads the variables of libpq, the service file, and the certificates and keys.
    pub(crate) fn new(url: PostgresUrl, options: &ClientOptions) -> Result<Self> {
        let environment = Environment::of_process();
        let mut url = url.completed(&environment)?;
        url.passfile = url.passfile.or_else(|| environment.file(".pgpass", "pgpass.conf"));
        url.user = url.user.or_else(system::user);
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
        let (mut servers, mut shared) = (Vec::new(), None::<Settings>);
        for (number, host) in url.hosts.iter_mut().enumerate() {
            let address = url.addresses.get(number).copied().flatten();
            if host.0.is_empty() || host.0.starts_with('/') && address.is_some() {
                let has_name = tls.as_ref().is_some_and(|tls| tls.options.server_name.is_some());
                host.0 =
                    default_host(address, host.1, ssl_mode == SslMode::VerifyFull && !has_name)?;
            }
            let has_fallen_back = AtomicBool::new(false);
            let mut server = Server { host: host.clone(), address, tls: None, has_fallen_back };
            if server.socket().is_some() {
                unix::check("connect by TCP, as in postgres://user@localhost/database")?;
            } else if let Some(tls) = &tls {
                // The files are read once, as a pipe has nothing for a second reader.
                shared = Some(match &shared {
                    Some(shared) => shared.for_host(&host.0)?,
                    None => Settings::like_libpq(tls, &host.0).map_err(in_libpqs_words)?,
                });
                server.tls.clone_from(&shared);
            }
            servers.push(server);
        }
        let has_logged_in = AtomicBool::new(false);
        Ok(Self { url, ssl_mode, servers, is_observed: options.is_observer, has_logged_in })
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
            return read_password(path);
        }
        let (host, port) = &server.host;
        let wanted = [host, &port.to_string(), self.name(), self.user()];
        passfile::find(self.url.passfile.as_deref(), wanted)
    }
}

/// The host if none is named: its address, or else the usual socket.
fn default_host(address: Option<IpAddr>, port: u16, needs_name: bool) -> Result<String> {
    match address {
        Some(_) if needs_name => Err(Error::invalid(
            "sslmode=verify-full needs a host's name, but only hostaddr is given",
            "also name the host that the certificate is for",
        )),
        Some(address) => Ok(address.to_string()),
        None if cfg!(windows) => Ok("localhost".to_owned()),
        None => {
            let found = SOCKETS.into_iter().find(|directory| socket_in(directory, port).exists());
            Ok(found.unwrap_or(SOCKETS[0]).to_owned())
        }
    }
}

/// An error about a file of TLS also names the parameter by which libpq knows it.
fn in_libpqs_words(error: Error) -> Error {
    let names = [("tls_ca", "sslrootcert"), ("tls_cert", "sslcert"), ("tls_key", "sslkey")];
    let add = |what: String, (ours, theirs)| what.replacen(ours, &format!("{ours} ({theirs})"), 1);
    let what = names.into_iter().fold(error.what().to_owned(), add);
    error.retold(what)
}
