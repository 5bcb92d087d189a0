//! Parses URLs. Unlike the `redis` crate's parser, this one accepts the syntax of both redis-py and
//! redis-rs for user, password and database, and rejects anything unknown: two clients that
//! silently used different databases would not exclude each other.

#[cfg(any(feature = "memory", not(target_family = "wasm")))]
mod embedded;
#[cfg(feature = "kubernetes")]
mod kubernetes;
mod parameters;
mod password_file;
#[cfg(any(feature = "postgres", not(target_family = "wasm")))]
#[cfg_attr(
    not(feature = "postgres"),
    expect(dead_code, reason = "only its client uses most of it")
)]
mod postgres;
mod query;
mod redis;
mod slashes;
mod text;
#[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
mod zookeeper;

use std::env::VarError;
use std::fmt;
use std::time::Duration;

use crate::base::error::{Error, ErrorKind, Result};
pub(crate) use crate::base::host::Host;
use crate::base::options::ClientOptions;
use crate::base::options::DEFAULT_TTL;
use crate::base::percent;
use crate::base::recovery_pause::RecoveryPause;
use crate::base::tls::{Pem, TlsOptions, TlsVersion};

#[cfg(any(feature = "memory", not(target_family = "wasm")))]
pub(crate) use self::embedded::{EmbeddedUrl, Location};
#[cfg(feature = "kubernetes")]
pub(crate) use self::kubernetes::{KubernetesUrl, is_dns_label};
pub(crate) use self::password_file::parse_password_file;
#[cfg(any(feature = "postgres", not(target_family = "wasm")))]
pub(crate) use self::postgres::PostgresUrl;
#[cfg(feature = "postgres")]
pub(crate) use self::postgres::{Binding, CertMode, Environment, SslMode};
pub(crate) use self::redis::{Address, Login, RedisUrl};
pub(crate) use self::slashes::Slashes;
#[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
pub(crate) use self::zookeeper::{Access, Layout, ZooKeeperUrl};

/// The environment variable that names the server if no URL is given.
pub const URL_VARIABLE: &str = "FENCELOCK_URL";

/// The URL to use: the argument, or otherwise `FENCELOCK_URL`. Spaces, line breaks and quotes
/// around it are removed.
///
/// # Errors
///
/// `InvalidArgument` for a URL that is empty or too long, and if there is neither. There is no
/// default: a host where the variable was forgotten would exclude only itself.
pub fn resolve_url(argument: Option<&str>) -> Result<String> {
    resolve(argument, || std::env::var(URL_VARIABLE))
}

/// As [`resolve_url`]; `variable` reads the environment variable.
pub(crate) fn resolve(
    argument: Option<&str>,
    variable: impl FnOnce() -> std::result::Result<String, VarError>,
) -> Result<String> {
    if let Some(url) = argument {
        return text::strip_and_check(url).map(str::to_owned);
    }
    match variable() {
        Ok(url) if !text::is_empty(&url) => text::strip_and_check(&url).map(str::to_owned),
        Err(VarError::NotUnicode(_)) => Err(Error::invalid(
            "FENCELOCK_URL is not valid UTF-8",
            "set it again; write other bytes as % and two hex digits",
        )),
        _ => Err(Error::invalid(
            "no URL was given, and FENCELOCK_URL is not set",
            "pass a URL such as redis://localhost:6379/0 or file:PATH, or set FENCELOCK_URL",
        )),
    }
}

/// A string that `Debug` redacts.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Secret(String);

impl Secret {
    pub(crate) fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// A parsed URL, by backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Url {
    Redis(RedisUrl),
    #[cfg(any(feature = "memory", not(target_family = "wasm")))]
    Embedded(EmbeddedUrl),
    #[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
    ZooKeeper(ZooKeeperUrl),
    #[cfg(any(feature = "postgres", not(target_family = "wasm")))]
    Postgres(Box<PostgresUrl>),
    #[cfg(feature = "kubernetes")]
    Kubernetes(KubernetesUrl),
}

impl Url {
    pub(crate) fn prefix(&self) -> Option<&str> {
        match self {
            Self::Redis(url) => url.prefix.as_deref(),
            #[cfg(any(feature = "memory", not(target_family = "wasm")))]
            Self::Embedded(url) => url.prefix.as_deref(),
            #[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
            Self::ZooKeeper(url) => url.prefix.as_deref(),
            #[cfg(any(feature = "postgres", not(target_family = "wasm")))]
            Self::Postgres(url) => url.prefix.as_deref(),
            #[cfg(feature = "kubernetes")]
            Self::Kubernetes(url) => url.prefix.as_deref(),
        }
    }

    /// The prefix that the URL or the client's options give. If both do, they must agree.
    ///
    /// A prefix that has swallowed a parameter or a line break is refused, as its client would not
    /// exclude those with the intended prefix.
    pub(crate) fn prefix_with(&self, option: Option<String>) -> Result<Option<String>> {
        // This check comes first, as the next error shows the prefix, which may then have a password.
        if let Some(name) = self.parameter_in_prefix() {
            return Err(Error::invalid(
                format!("the URL's parameter {name} is part of the prefix"),
                "replace the separator before it with &; as that renames the locks, first stop all \
                 clients that have this URL",
            ));
        }
        let prefix = match (self.prefix(), option) {
            (Some(a), Some(b)) if a != b => {
                return Err(Error::invalid(
                    format!("the URL's prefix is {a:?}, but the option's is {b:?}"),
                    "give only one of them",
                ));
            }
            (url, option) => option.or(url.map(str::to_owned)),
        };
        // Stripping the line break would rename the locks of a running fleet without notice.
        if prefix.as_deref().is_some_and(|prefix| prefix.contains(['\n', '\r'])) {
            return Err(Error::invalid(
                "the prefix has a line break",
                "remove it; as that renames the locks, first stop all clients that have this prefix",
            ));
        }
        Ok(prefix)
    }

    /// The name of a parameter that the prefix has swallowed, behind a comma or a space.
    fn parameter_in_prefix(&self) -> Option<&str> {
        let parts = self.prefix()?.split(|letter: char| letter == ',' || letter.is_whitespace());
        let mut names = parts.skip(1).filter_map(|part| Some(part.split_once('=')?.0));
        names.find(|name| self.is_parameter(name))
    }

    /// Whether this is a parameter of this URL's backend, or of Redis, which has the common ones.
    fn is_parameter(&self, name: &str) -> bool {
        let is_of_backend = match self {
            Self::Redis(_) => false,
            #[cfg(any(feature = "memory", not(target_family = "wasm")))]
            Self::Embedded(_) => name == "mode",
            #[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
            Self::ZooKeeper(_) => matches!(name, "layout" | "acl"),
            #[cfg(any(feature = "postgres", not(target_family = "wasm")))]
            Self::Postgres(_) => postgres::is_parameter(name),
            #[cfg(feature = "kubernetes")]
            Self::Kubernetes(_) => name == "service_account",
        };
        is_of_backend || !matches!(parameters::read(name, ""), Ok(None))
    }

    /// Where a lock's name and the prefix may have a slash.
    pub(crate) fn slashes(&self) -> Slashes {
        match self {
            #[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
            Self::ZooKeeper(url) => url.slashes,
            _ => Slashes::Anywhere,
        }
    }

    /// The TTL of a lock whose options give none.
    pub(crate) fn default_ttl(&self) -> Duration {
        match self {
            // A lease has to outlast a restart of the API server, as in an upgrade.
            #[cfg(feature = "kubernetes")]
            Self::Kubernetes(_) => Duration::from_secs(30),
            _ => DEFAULT_TTL,
        }
    }

    /// Adds the client's options for Redis to the URL's parameters of the same names.
    pub(crate) fn apply(&mut self, options: &ClientOptions) -> Result<()> {
        match self {
            Self::Redis(url) => url.apply(options),
            #[cfg(any(
                feature = "kubernetes",
                feature = "memory",
                feature = "postgres",
                feature = "zookeeper",
                not(target_family = "wasm")
            ))]
            _ => match options.recovery_pause {
                None | Some(Duration::ZERO) => Ok(()),
                Some(_) => Err(Error::invalid(
                    "recovery_pause is an option for Redis, but the URL names another store",
                    "leave it out",
                )),
            },
        }
    }

    /// The recovery pause that the client makes by itself.
    pub(crate) fn recovery_pause(&self) -> RecoveryPause {
        let Self::Redis(RedisUrl {
            recovery_pause: pause @ (RecoveryPause::Short | RecoveryPause::Fixed(_)),
            ..
        }) = self
        else {
            return RecoveryPause::Off;
        };
        *pause
    }

    /// How many replicas must have a lock, unless the lock's options override this.
    pub(crate) fn min_replicas(&self) -> u32 {
        match self {
            Self::Redis(url) => url.min_replicas,
            #[cfg(any(feature = "memory", not(target_family = "wasm")))]
            Self::Embedded(_) => 0,
            #[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
            Self::ZooKeeper(_) => 0,
            #[cfg(any(feature = "postgres", not(target_family = "wasm")))]
            Self::Postgres(_) => 0,
            #[cfg(feature = "kubernetes")]
            Self::Kubernetes(_) => 0,
        }
    }
}

/// The advice for a URL whose user or password can't be read.
const ESCAPE_ADVICE: &str = "in user and password write / ? # @ : % as %2F %3F %23 %40 %3A %25";

const SYNTAX_ADVICE: &str = "write redis://user:password@host:6379/0, with / ? # @ : % in user and password \
    as %2F %3F %23 %40 %3A %25";

/// The most hosts that a URL may name. More are a mistake, as a few Sentinels or a few servers of a
/// cluster are enough.
const MAX_HOSTS: usize = 100;

/// Writes hosts in URL syntax.
fn write_hosts(f: &mut fmt::Formatter<'_>, hosts: &[Host]) -> fmt::Result {
    for (number, (host, port)) in hosts.iter().enumerate() {
        let comma = if number == 0 { "" } else { "," };
        let host = if host.contains(':') { &format!("[{host}]") } else { host };
        write!(f, "{comma}{host}:{port}")?;
    }
    Ok(())
}

/// Parses a URL. Errors never quote the URL, which may contain a password.
pub(crate) fn parse(text: &str) -> Result<Url> {
    let url = text::strip_and_check(text)?;
    query::check(url)?;
    #[cfg(any(feature = "memory", not(target_family = "wasm")))]
    if let Some(embedded) = embedded::parse(url)? {
        return Ok(Url::Embedded(embedded));
    }
    #[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
    if let Some(ensemble) = zookeeper::parse(url)? {
        return Ok(Url::ZooKeeper(ensemble));
    }
    #[cfg(any(feature = "postgres", not(target_family = "wasm")))]
    if let Some(database) = postgres::parse(url)? {
        return Ok(Url::Postgres(Box::new(database)));
    }
    #[cfg(feature = "kubernetes")]
    if let Some(cluster) = kubernetes::parse(url)? {
        return Ok(Url::Kubernetes(cluster));
    }
    #[cfg(not(any(feature = "kubernetes", target_family = "wasm")))]
    if url.get(..10).is_some_and(|start| start.eq_ignore_ascii_case("kubernetes")) {
        return Err(Error::new(
            ErrorKind::Unsupported,
            "this URL names Kubernetes, but fencelock was built without its client",
            "enable the feature `kubernetes` of the crate fencelock, which \
             `default-features = false` turns off",
        ));
    }
    #[cfg(target_family = "wasm")]
    for (scheme, what) in [
        ("file:", "files"),
        ("memory:", "memory"),
        ("zookeeper", "ZooKeeper"),
        ("kubernetes", "Kubernetes"),
        ("postg", "PostgreSQL"),
        ("jdbc:postgresql", "PostgreSQL"),
        ("jdbc:aws-wrapper:postgresql", "PostgreSQL"),
    ] {
        if url.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme)) {
            return Err(unsupported_in_wasm(what));
        }
    }
    redis::parse(url).map(Url::Redis)
}

/// The error for a backend that the WebAssembly module lacks. Each host appends how to get the
/// native library in its language.
pub(crate) fn unsupported_in_wasm(what: &str) -> Error {
    Error::new(
        ErrorKind::Unsupported,
        format!("fencelock's WebAssembly module has no locks on {what}"),
        "use another backend, or fencelock's native library",
    )
}

/// Parses a comma-separated list of hosts, and removes duplicates.
fn parse_hosts(text: &str, default_port: u16, form: &'static str) -> Result<Vec<Host>> {
    check_host_count(text.split(',').count())?;
    if text.contains(',') && text.split(',').any(str::is_empty) {
        return Err(Error::invalid(
            "the URL has a comma without a host beside it",
            "remove the comma, or add the missing host",
        ));
    }
    let mut hosts = Vec::new();
    for host in text.split(',') {
        let host = parse_host(host, default_port, form)?;
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    Ok(hosts)
}

fn check_host_count(hosts: usize) -> Result<()> {
    if hosts > MAX_HOSTS {
        return Err(Error::invalid(
            format!("the URL names {hosts} hosts"),
            "name up to 100 hosts: a few are enough, as each server knows the others",
        ));
    }
    Ok(())
}

fn parse_host(text: &str, default_port: u16, form: &'static str) -> Result<Host> {
    let bad_port = || Error::invalid("the URL's port is not a number from 1 to 65535", form);
    let (host, port) = if let Some(rest) = text.strip_prefix('[') {
        let (host, port) = rest
            .split_once(']')
            .ok_or_else(|| Error::invalid("the URL's host has [ without ]", form))?;
        let address = host
            .parse::<std::net::Ipv6Addr>()
            .map_err(|_| Error::invalid("the URL's host in [ ] is not an IPv6 address", form))?;
        match port {
            "" => (address.to_string(), None),
            _ => (address.to_string(), Some(port.strip_prefix(':').ok_or_else(bad_port)?)),
        }
    } else {
        if text.parse::<std::net::Ipv6Addr>().is_ok() {
            return Err(Error::invalid(
                "the URL's host is an IPv6 address without [ ]",
                "write it as [::1]:6379",
            ));
        }
        let (host, port) = match text.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        };
        if text::has_variable(host) {
            return Err(Error::invalid(
                "the URL's host is an unreplaced variable",
                "write the host itself: not every file that sets variables replaces them",
            ));
        }
        // Host names are case-insensitive.
        (decode(host)?.to_ascii_lowercase(), port)
    };
    if host.contains(['=', ';']) {
        return Err(Error::invalid(
            "the URL has = or ; in a host, as a connection string would",
            form,
        ));
    }
    if host.contains(char::is_whitespace) {
        return Err(Error::invalid(
            "the URL has a space in or beside a host",
            "remove it: separate hosts by a comma alone",
        ));
    }
    if host.is_empty() {
        return Err(Error::invalid(
            "the URL names no host",
            "write the server's name or address after ://, such as localhost for this machine",
        ));
    }
    let port = match port {
        None | Some("") => default_port,
        Some(digits) => digits.parse().ok().filter(|&port| port != 0).ok_or_else(bad_port)?,
    };
    Ok((host, port))
}

/// Stores a TLS parameter. Returns false if `name` is not one.
fn set_tls(tls: &mut TlsOptions, name: &str, value: &str) -> Result<bool> {
    match name {
        "tls_ca" => tls.ca = Some(Pem::file(value)),
        "tls_cert" => tls.cert = Some(Pem::file(value)),
        "tls_key" => tls.key = Some(Pem::file(value)),
        "tls_server_name" => tls.server_name = Some(value.to_owned()),
        "tls_check_hostname" => {
            tls.check_hostname = Some(value.parse().map_err(|_| {
                Error::invalid(
                    "the URL's tls_check_hostname is not true or false",
                    "write false to check only the certificate's CA, or leave it out",
                )
            })?);
        }
        "tls_min_version" => tls.min_version = Some(TlsVersion::parse(value)?),
        "danger_accept_invalid_certs" => {
            tls.danger_accept_invalid_certs = Some(match value {
                "true" => true,
                "false" => false,
                _ => {
                    return Err(Error::invalid(
                        "the URL's danger_accept_invalid_certs is not true or false",
                        "leave it out, and give the server's CA as tls_ca",
                    ));
                }
            });
        }
        _ => return Ok(false),
    }
    Ok(true)
}

/// Decodes `%41` and the like.
fn decode(text: &str) -> Result<String> {
    let bytes = percent::decode(text).ok_or_else(|| {
        Error::invalid(
            "the URL has a % without two hex digits after it",
            "write a % in a name, a path or a password as %25",
        )
    })?;
    String::from_utf8(bytes).map_err(|_| {
        Error::invalid("the URL has % escapes that are not valid UTF-8", ESCAPE_ADVICE)
    })
}
