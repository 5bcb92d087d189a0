//! The database that a URL names: its hosts, the login, and how much of TLS is wanted.

use std::fmt;
use std::path::{Path, PathBuf};

use super::passfile;
use crate::backend::net::tls::Settings;
use crate::backend::net::unix;
use crate::base::error::{Error, Result};
use crate::base::options::ClientOptions;
use crate::base::tls::{Pem, TlsOptions};
use crate::base::url::{Binding, Host, PostgresUrl, Secret, SslMode, read_password};
use crate::process::system;

/// Where distributions put the server's socket, in the order in which we look.
const SOCKETS: [&str; 2] = ["/var/run/postgresql", "/tmp"];

/// What a URL, the variables of libpq and the options say of a database.
#[derive(Debug)]
pub(crate) struct Database {
    pub(super) url: PostgresUrl,
    pub(super) ssl_mode: SslMode,
    pub(super) servers: Vec<Server>,
    /// Whether the client only looks, and so installs or migrates no schema.
    pub(super) is_observed: bool,
}

/// One of the hosts that may be the primary.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) host: Host,
    /// `None` for a socket, and with `sslmode=disable`.
    pub(super) tls: Option<Settings>,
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
        }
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
    /// Reads the variables of libpq, and the files that the TLS options name.
    pub(crate) fn new(url: PostgresUrl, options: &ClientOptions) -> Result<Self> {
        let mut url = url.completed(|name| std::env::var(name).ok())?;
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
        for (name, port) in url.hosts.iter_mut().filter(|(name, _)| name.is_empty()) {
            let found = SOCKETS.iter().find(|directory| socket_in(directory, *port).exists());
            let default = if cfg!(windows) { "localhost" } else { found.unwrap_or(&SOCKETS[0]) };
            default.clone_into(name);
        }
        if url.hosts.iter().any(|(name, _)| name.starts_with('/')) {
            unix::check("connect by TCP, as in postgres://user@localhost/database")?;
        }
        if url.ssl_mode == Some(SslMode::Disable) && options.tls != TlsOptions::default() {
            return Err(Error::invalid(
                "TLS options are given, but sslmode or PGSSLMODE is disable",
                "give only one of them",
            ));
        }
        let mut tls = options.tls.clone().merge(url.tls.clone())?;
        let ssl_mode = ssl_mode(&url, &mut tls)?;
        let mut servers = Vec::new();
        for host in &url.hosts {
            let settings = match ssl_mode {
                _ if host.0.starts_with('/') => None,
                SslMode::Disable => None,
                SslMode::VerifyCa => {
                    Some(Settings::for_any_name(&tls, &host.0).map_err(in_libpqs_words)?)
                }
                _ => Some(Settings::new(&tls, &host.0).map_err(in_libpqs_words)?),
            };
            servers.push(Server { host: host.clone(), tls: settings });
        }
        Ok(Self { url, ssl_mode, servers, is_observed: options.is_observer })
    }

    pub(super) fn user(&self) -> &str {
        self.url.user.as_deref().unwrap_or_default()
    }

    pub(super) fn name(&self) -> &str {
        self.url.database.as_deref().unwrap_or_default()
    }

    pub(super) fn binding(&self) -> Binding {
        self.url.binding.unwrap_or(Binding::Prefer)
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
        let host = if SOCKETS.contains(&host.as_str()) { "localhost" } else { host };
        let path = self.url.passfile.clone().or_else(|| in_home([".pgpass", "pgpass.conf"]));
        passfile::find(path.as_deref(), [host, &port.to_string(), self.name(), self.user()])
    }
}

/// Decides as libpq does how certificates are checked, and makes the options say so.
fn ssl_mode(url: &PostgresUrl, tls: &mut TlsOptions) -> Result<SslMode> {
    let has_roots = tls.ca.is_some() || url.system_roots;
    let wants_tls = *tls != TlsOptions::default() || url.binding == Some(Binding::Require);
    let asked = url.ssl_mode.unwrap_or(match (has_roots, wants_tls) {
        (true, _) => SslMode::VerifyFull,
        (false, true) => SslMode::Require,
        (false, false) => SslMode::Prefer,
    });
    if asked >= SslMode::VerifyCa && tls.danger_accept_invalid_certs == Some(true) {
        return Err(Error::invalid(
            "sslmode has the certificate checked, but danger_accept_invalid_certs is set",
            "give only one of them",
        ));
    }
    if asked == SslMode::Disable {
        return Ok(asked);
    }
    let own = |name| {
        in_home([&format!(".postgresql/{name}"), name]).filter(|path| path.exists()).map(Pem::file)
    };
    if !has_roots && asked >= SslMode::Require && tls.danger_accept_invalid_certs != Some(true) {
        tls.ca = own("root.crt");
    }
    if let (None, None, Some(cert), Some(key)) =
        (&tls.cert, &tls.key, own("postgresql.crt"), own("postgresql.key"))
    {
        (tls.cert, tls.key) = (Some(cert), Some(key));
    }
    Ok(if tls.ca.is_some() {
        asked.max(SslMode::VerifyCa)
    } else if url.system_roots || asked >= SslMode::VerifyCa {
        // Anybody gets a certificate for some name from the system's CAs.
        SslMode::VerifyFull
    } else {
        tls.danger_accept_invalid_certs = Some(true);
        asked
    })
}

/// An error about a file of TLS also names the parameter by which libpq knows it.
fn in_libpqs_words(error: Error) -> Error {
    let names = [("tls_ca", "sslrootcert"), ("tls_cert", "sslcert"), ("tls_key", "sslkey")];
    let add = |what: String, (ours, theirs)| what.replacen(ours, &format!("{ours} ({theirs})"), 1);
    let what = names.into_iter().fold(error.what().to_owned(), add);
    error.retold(what)
}

/// The place of a file of libpq's: `unix` below the user's home, or `windows` in libpq's own folder.
fn in_home([unix, windows]: [&str; 2]) -> Option<PathBuf> {
    if cfg!(windows) {
        return std::env::var_os("APPDATA")
            .map(|data| Path::new(&data).join("postgresql").join(windows));
    }
    std::env::home_dir().map(|home| home.join(unix))
}
