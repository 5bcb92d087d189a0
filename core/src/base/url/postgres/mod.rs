//! URLs of a PostgreSQL database, as libpq, Django, SQLAlchemy, Prisma, JDBC and hosted services
//! write them: `postgres://user:password@h1:5432,h2:5432/shop?sslmode=require`.

mod environment;
mod methods;
mod table;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;

pub(crate) use self::environment::Environment;
use self::methods::LoginMethods;
use self::table::{LIBPQ, NON_LIBPQ, Rule};
use super::{ESCAPE_ADVICE, Host, Secret, check_host_count, decode, parse_host, set_tls};
use crate::base::count_text::counted;
use crate::base::error::{Error, Result};
use crate::base::password_origin::PasswordOrigin;
use crate::base::percent;
use crate::base::tls::{TlsOptions, TlsVersion};

/// The required level of TLS (`sslmode`), from weakest to strictest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SslMode {
    Disable,
    /// TLS if the server offers it, with any certificate.
    Prefer,
    /// TLS, with any certificate.
    Require,
    /// TLS, with a certificate of a trusted CA for any name.
    VerifyCa,
    /// TLS, with a certificate of a trusted CA for the host's name.
    VerifyFull,
}

/// Whether a login is bound to the server's certificate (`channel_binding`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Binding {
    Disable,
    #[default]
    Prefer,
    Require,
}

/// Whether the client presents a certificate (`sslcertmode`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CertMode {
    Disable,
    #[default]
    Allow,
    /// The server has to ask for the certificate.
    Require,
}

/// A parsed PostgreSQL URL. A service file and libpq's variables fill in what is missing.
/// `table.rs` shows which parameter sets a field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PostgresUrl {
    /// The parameters that the URL itself sets.
    in_url: Vec<&'static str>,
    /// The parameters of [`TRUST_FILES`] to which the URL gives an empty value.
    emptied: Vec<&'static str>,
    service: Option<String>,
    /// A name that begins with `/` is the directory of a Unix socket. Port 0 means the default port.
    pub(crate) hosts: Vec<Host>,
    /// Empty, or for each host the address to connect to in place of its name.
    pub(crate) addresses: Vec<Option<IpAddr>>,
    /// The ports of the parameter `port`: one for all hosts, or one for each.
    ports: Vec<u16>,
    pub(crate) database: Option<String>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Secret>,
    /// The origin of `password`, unless that is the URL itself.
    pub(crate) password_origin: Option<PasswordOrigin>,
    pub(crate) password_file: Option<PathBuf>,
    /// The file in the format of `.pgpass`.
    pub(crate) passfile: Option<PathBuf>,
    pub(crate) options: Option<Secret>,
    pub(crate) application_name: Option<String>,
    pub(crate) methods: LoginMethods,
    /// The user that the server behind a Unix socket has to run as.
    pub(crate) peer: Option<String>,
    pub(crate) binding: Binding,
    pub(crate) ssl_mode: Option<SslMode>,
    /// Whether JDBC's `sslfactory` accepts any certificate.
    has_trusting_factory: bool,
    /// Whether TLS begins without a request in plain text.
    pub(crate) is_direct: bool,
    /// `sslrootcert`: a file, or the word `system`.
    pub(crate) root_cert: Option<PathBuf>,
    pub(crate) crl: Option<PathBuf>,
    pub(crate) crl_dir: Option<PathBuf>,
    pub(crate) cert: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    pub(crate) cert_mode: CertMode,
    pub(crate) sni: Option<bool>,
    pub(crate) min_version: Option<TlsVersion>,
    pub(crate) max_version: Option<TlsVersion>,
    /// Our own parameters for TLS, such as `tls_ca`.
    pub(crate) tls: TlsOptions,
    pub(crate) prefix: Option<String>,
}

/// Formats the URL for messages, without the password.
impl fmt::Display for PostgresUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("postgres://")?;
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        let escaped = |(name, port): &Host| match name.strip_prefix('/') {
            Some(_) => (percent::encode(name), *port),
            None => (name.clone(), *port),
        };
        super::write_hosts(f, &self.hosts.iter().map(escaped).collect::<Vec<_>>())?;
        write!(f, "/{}", self.database.as_deref().unwrap_or_default())
    }
}

/// With an empty value for one of these, libpq reads its default file and not the variable's.
const TRUST_FILES: [&str; 3] = ["sslrootcert", "sslcrl", "sslcrldir"];

const SYNTAX_ADVICE: &str = "write postgres://user:password@host:5432/database, with / ? # @ : % in user and \
    password as %2F %3F %23 %40 %3A %25";

/// Parses a PostgreSQL URL; `None` for another scheme.
pub(super) fn parse(url: &str) -> Result<Option<PostgresUrl>> {
    let Some((scheme, rest)) = url.split_once("://") else {
        if url.split(' ').any(|word| word.starts_with("dbname=") || word.starts_with("host=")) {
            return Err(Error::invalid("libpq's key=value form is no URL", SYNTAX_ADVICE));
        }
        return Ok(None);
    };
    let scheme = scheme.to_ascii_lowercase();
    let is_jdbc = matches!(&*scheme, "jdbc:postgresql" | "jdbc:aws-wrapper:postgresql");
    // SQLAlchemy names its driver after a +.
    let kind = scheme.split('+').next().unwrap_or_default();
    if !is_jdbc && !matches!(kind, "postgres" | "postgresql" | "postgis" | "pgsql" | "psql") {
        return Ok(None);
    }
    if rest.contains('#') {
        return Err(Error::invalid("the URL has a # in it", ESCAPE_ADVICE));
    }
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    if path.contains('@') {
        return Err(Error::invalid("the URL has an @ after its /", ESCAPE_ADVICE));
    }
    let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let mut parsed = PostgresUrl { hosts: read_hosts(hosts, true)?, ..PostgresUrl::default() };
    let mut values = BTreeMap::from([
        ("user", decode(user)?),
        ("password", decode(password)?),
        ("dbname", decode(path)?),
    ]);
    read_query(query, is_jdbc, &mut values, &mut parsed.tls)?;
    let is_emptied = |name: &&str| values.get(name).is_some_and(String::is_empty);
    parsed.emptied = TRUST_FILES.into_iter().filter(is_emptied).collect();
    values.retain(|_, value| !value.is_empty());
    // The parameter `host` replaces the host before the /, and so does PGHOST if that has no name.
    if values.contains_key("host") || matches!(&*parsed.hosts, [(name, _)] if name.is_empty()) {
        if let Some((_, port @ 1..)) = parsed.hosts.first() {
            values.entry("port").or_insert_with(|| port.to_string());
        }
        parsed.hosts.clear();
    }
    parsed.in_url = values.keys().copied().collect();
    parsed.in_url.extend((!parsed.hosts.is_empty()).then_some("host"));
    for (name, _, rule) in LIBPQ.iter().chain(NON_LIBPQ) {
        if let Some(value) = values.get(name) {
            rule.apply(&mut parsed, value, &format!("the URL's {name}"))?;
        }
    }
    Ok(Some(parsed))
}

pub(super) fn is_parameter(name: &str) -> bool {
    table::find(name).is_some()
}

/// Collects the parameters under their canonical names. As in libpq, the last duplicate wins.
fn read_query(
    query: &str,
    is_jdbc: bool,
    values: &mut BTreeMap<&'static str, String>,
    tls: &mut TlsOptions,
) -> Result<()> {
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let mut value = decode(&if is_jdbc { value.replace('+', " ") } else { value.to_owned() })?;
        if set_tls(tls, name, &value)? {
            continue;
        }
        let Some(name) = table::find(name) else {
            return Err(Error::invalid(
                format!(
                    "fencelock does not know {}",
                    super::query::describe_parameter(query, name)
                ),
                "leave it out; docs/reference/libpq.md lists the parameters",
            ));
        };
        match (name, value.as_str()) {
            ("host" | "sslmode", "") => continue,
            // SQLAlchemy repeats the parameter for more hosts.
            ("host", _) if values.contains_key(name) => value = format!("{},{value}", values[name]),
            ("ssl", "") => "true".clone_into(&mut value),
            // libpq reads these as sslmode=require, which replaces an earlier mode.
            ("ssl", "true") | ("requiressl", "1") if !is_jdbc => {
                let is_weak =
                    |mode: &&mut String| ["disable", "allow", "prefer"].contains(&&***mode);
                if let Some(mode) = values.get_mut("sslmode").filter(is_weak) {
                    "require".clone_into(mode);
                }
            }
            _ => {}
        }
        values.insert(name, value);
    }
    Ok(())
}

/// Parses comma-separated hosts. `escaped` is true for the URL's authority, which is percent-encoded.
fn read_hosts(text: &str, escaped: bool) -> Result<Vec<Host>> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    check_host_count(text.split(',').count())?;
    let read = |host: &str| {
        if !escaped && let Some(address) = read_bare_ipv6(host) {
            return Ok((address?.to_string(), 0));
        }
        let is_socket = host.starts_with('/') || host.to_ascii_lowercase().starts_with("%2f");
        if !is_socket && !host.starts_with(':') {
            return parse_host(host, 0, SYNTAX_ADVICE);
        }
        if !escaped {
            // The sockets of Cloud SQL have colons in their paths.
            let name = if is_socket { host.to_owned() } else { host.to_ascii_lowercase() };
            return Ok((name, 0));
        }
        let (directory, port) = host.split_once(':').unwrap_or((host, ""));
        Ok((decode(directory)?, read_port(port)?))
    };
    text.split(',').map(read).collect()
}

/// Parses an IPv6 address as libpq's `host` takes it, without `[ ]`; `None` for another host.
fn read_bare_ipv6(host: &str) -> Option<Result<Ipv6Addr>> {
    let (address, zone) = host.split_once('%').unwrap_or((host, ""));
    let address = address.parse().ok()?;
    Some(if zone.is_empty() {
        Ok(address)
    } else {
        Err(Error::invalid("its IPv6 address has a zone", "give a name, or an address without %"))
    })
}

fn read_port(text: &str) -> Result<u16> {
    parse_host(&format!("host:{text}"), 0, SYNTAX_ADVICE).map(|(_, port)| port)
}

impl PostgresUrl {
    /// Whether the URL itself sets a parameter, and not a service file or a variable.
    pub(crate) fn has(&self, parameter: &str) -> bool {
        self.in_url.contains(&parameter)
    }

    /// Fills in what the URL leaves out: from its service, then from libpq's variables, and then
    /// the default ports. An empty host name is left for the caller to fill in.
    pub(crate) fn with_defaults(mut self, environment: &Environment<'_>) -> Result<Self> {
        if self.service.is_none() {
            self.service = environment.get("PGSERVICE")?;
        }
        let service = self.service.as_deref().map(|name| environment.service(name)).transpose()?;
        let (service_file, service) = service.unwrap_or_default();
        // libpq has no `ssl=false`, so that flag must not undo a demand for TLS in libpq's settings.
        let is_flag_off = !self.has("sslmode") && self.ssl_mode == Some(SslMode::Disable);
        if is_flag_off {
            self.ssl_mode = None;
        }
        let has_all_ports = !self.hosts.is_empty() && self.hosts.iter().all(|(_, port)| *port != 0);
        for &(name, variable, rule) in LIBPQ {
            let is_replaced = name == "password" && self.password_file.is_some()
                || name == "port" && has_all_ports;
            if self.has(name) || is_replaced || matches!(rule, Rule::Harmless) {
                continue;
            }
            // In a service file, the first duplicate wins.
            match service.iter().find(|(known, _)| *known == name) {
                Some((_, value)) if value.is_empty() => {}
                // `sslmode` was processed earlier, and may have got a weaker mode from the
                // environment. The service's `requiressl` raises it.
                Some(("requiressl", value)) if value.starts_with('1') && !self.has("sslmode") => {
                    self.ssl_mode = self.ssl_mode.max(Some(SslMode::Require));
                }
                Some((_, value)) => {
                    rule.apply(&mut self, value, &format!("the service's {name}"))?;
                }
                None if variable.is_empty() => {}
                None => {
                    if let Some(value) = environment.get(variable)? {
                        rule.apply(&mut self, &value, &format!("the variable {variable}"))?;
                    }
                }
            }
        }
        if self.password.is_some() && !self.has("password") {
            self.password_origin = Some(if service.iter().any(|(name, _)| *name == "password") {
                PasswordOrigin::File(service_file)
            } else {
                PasswordOrigin::Variable("PGPASSWORD")
            });
        }
        if is_flag_off && self.ssl_mode.replace(SslMode::Disable) >= Some(SslMode::Require) {
            return Err(Error::invalid(
                "the URL has ssl=false, but PGSSLMODE, PGREQUIRESSL or the service demands TLS",
                "leave ssl=false out, or write sslmode=disable",
            ));
        }
        self.check_emptied()?;
        self.complete_hosts()?;
        Ok(self)
    }

    /// Refuses an empty parameter that a variable or the service fills: libpq would trust other files.
    fn check_emptied(&self) -> Result<()> {
        let mut files = TRUST_FILES.into_iter().zip([&self.root_cert, &self.crl, &self.crl_dir]);
        match files.find(|(name, file)| file.is_some() && self.emptied.contains(name)) {
            Some((name, _)) => Err(Error::invalid(
                format!("the URL's {name} is empty, but its variable or the service has a value"),
                "leave the parameter out of the URL, or give it a value",
            )),
            None => Ok(()),
        }
    }

    fn complete_hosts(&mut self) -> Result<()> {
        if self.hosts.is_empty() {
            check_host_count(self.addresses.len())?;
            self.hosts = vec![(String::new(), 0); self.addresses.len().max(1)];
        }
        let (is_own, hosts) = (self.has("port"), self.hosts.len());
        if is_own && self.ports.len() > 1 && self.ports.len() != hosts {
            return Err(Error::invalid(
                format!("the URL has {} ports for {}", self.ports.len(), counted(hosts, "host")),
                "give one port, or one for each host",
            ));
        }
        if !self.addresses.is_empty() && self.addresses.len() != hosts {
            return Err(Error::invalid(
                format!(
                    "hostaddr (PGHOSTADDR) has {} for {}",
                    counted(self.addresses.len(), "value"),
                    counted(hosts, "host")
                ),
                "give one address for each host",
            ));
        }
        for (number, (_, port)) in self.hosts.iter_mut().enumerate() {
            let named = self.ports.get(number).or(self.ports.first()).copied().unwrap_or(0);
            let choices = if is_own { [named, *port] } else { [*port, named] };
            *port = choices.into_iter().find(|&port| port != 0).unwrap_or(5432);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
