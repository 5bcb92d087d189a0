//! URLs of a PostgreSQL database, as libpq, Django, SQLAlchemy, Prisma, JDBC and hosted services
//! write them: `postgres://user:password@h1:5432,h2:5432/shop?sslmode=require`.

use std::fmt;
use std::path::PathBuf;

use super::{ESCAPES, Host, Secret, check_count, decode, parse_host, set_tls};
use crate::base::error::{Error, Result};
use crate::base::tls::{Pem, TlsOptions, TlsVersion};

/// How much of TLS is wanted (`sslmode`), from least to most.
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Binding {
    Disable,
    Prefer,
    Require,
}

/// A database, as a URL says it. The variables of libpq fill in what is missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PostgresUrl {
    /// A name that begins with `/` is the directory of a Unix socket. Port 0 is the usual one.
    pub(crate) hosts: Vec<Host>,
    /// The ports of the parameter `port`: one for all hosts, or one for each.
    ports: Vec<u16>,
    pub(crate) database: Option<String>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Secret>,
    pub(crate) password_file: Option<PathBuf>,
    /// The file in the format of `.pgpass`.
    pub(crate) passfile: Option<PathBuf>,
    pub(crate) options: Option<Secret>,
    pub(crate) application_name: Option<String>,
    pub(crate) ssl_mode: Option<SslMode>,
    pub(crate) binding: Option<Binding>,
    pub(crate) tls: TlsOptions,
    /// Whether the system's CAs are asked for (`sslrootcert=system`).
    pub(crate) system_roots: bool,
    pub(crate) prefix: Option<String>,
}

/// Shows the URL to people, without the password.
impl fmt::Display for PostgresUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("postgres://")?;
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        let escaped = |(name, port): &Host| match name.strip_prefix('/') {
            Some(_) => (name.replace('/', "%2F").replace(':', "%3A"), *port),
            None => (name.clone(), *port),
        };
        super::show_hosts(f, &self.hosts.iter().map(escaped).collect::<Vec<_>>())?;
        write!(f, "/{}", self.database.as_deref().unwrap_or_default())
    }
}

const FORM: &str = "write postgres://user:password@host:5432/database, with / ? # @ : % in user and \
    password as %2F %3F %23 %40 %3A %25";

/// Parameters of other clients that change neither which clients exclude each other, nor which
/// server is trusted. They are in lower case, without `_`.
const IDLE: &[&str] = &[
    // libpq
    "clientencoding",
    "connecttimeout",
    "fallbackapplicationname",
    "keepalives",
    "keepalivescount",
    "keepalivesidle",
    "keepalivesinterval",
    "loadbalancehosts",
    "sslcompression",
    "sslnegotiation",
    "sslsni",
    "tcpusertimeout",
    // Prisma, and the services that are used with it
    "connectionlimit",
    "maxconnectionlifetime",
    "maxidleconnectionlifetime",
    "pgbouncer",
    "pooltimeout",
    "schema",
    "sockettimeout",
    "statementcachesize",
    "supa",
    "uselibpqcompat",
    "workaround",
    // JDBC
    "assumeminserverversion",
    "currentschema",
    "defaultrowfetchsize",
    "hostrecheckseconds",
    "logintimeout",
    "preferquerymode",
    "preparedstatementcachequeries",
    "preparethreshold",
    "rewritebatchedinserts",
    "stringtype",
    "tcpkeepalive",
    // Django, SQLAlchemy, Rails, node-postgres and pgx
    "advisorylocks",
    "atomicrequests",
    "checkouttimeout",
    "connhealthchecks",
    "connmaxage",
    "defaultqueryexecmode",
    "encoding",
    "idleintransactionsessiontimeout",
    "locktimeout",
    "max",
    "pool",
    "poolhealthcheckperiod",
    "poolmaxconnidletime",
    "poolmaxconnlifetime",
    "poolmaxconns",
    "poolminconns",
    "preparedstatementcachesize",
    "preparedstatements",
    "querytimeout",
    "reapingfrequency",
    "reconnect",
    "schemasearchpath",
    "searchpath",
    "statementtimeout",
    "timeout",
    "timezone",
];

/// The variables of libpq, and the parameter that each stands for.
const VARIABLES: [(&str, &str); 14] = [
    ("PGHOST", "host"),
    ("PGPORT", "port"),
    ("PGDATABASE", "dbname"),
    ("PGUSER", "user"),
    ("PGPASSWORD", "password"),
    ("PGPASSFILE", "passfile"),
    ("PGOPTIONS", "options"),
    ("PGAPPNAME", "application_name"),
    ("PGSSLMODE", "sslmode"),
    ("PGSSLROOTCERT", "sslrootcert"),
    ("PGSSLCERT", "sslcert"),
    ("PGSSLKEY", "sslkey"),
    ("PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version"),
    ("PGCHANNELBINDING", "channel_binding"),
];

/// Reads a URL; `None` if it is of another kind.
pub(super) fn parse(url: &str) -> Result<Option<PostgresUrl>> {
    let Some((scheme, rest)) = url.split_once("://") else {
        if url.split(' ').any(|word| word.starts_with("dbname=") || word.starts_with("host=")) {
            return Err(Error::invalid("libpq's key=value form is no URL", FORM));
        }
        return Ok(None);
    };
    let scheme = scheme.to_ascii_lowercase();
    let is_jdbc = scheme == "jdbc:postgresql";
    // SQLAlchemy names its driver after a +.
    let kind = scheme.split('+').next().unwrap_or_default();
    if !is_jdbc && !matches!(kind, "postgres" | "postgresql" | "postgis" | "pgsql" | "psql") {
        return Ok(None);
    }
    if rest.contains('#') {
        return Err(Error::invalid("the URL has a # in it", ESCAPES));
    }
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    if path.contains('@') {
        return Err(Error::invalid("the URL has an @ after its /", ESCAPES));
    }
    let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let given = |text: &str| decode(text).map(|text| Some(text).filter(|text| !text.is_empty()));
    let mut parsed = PostgresUrl {
        user: given(user)?,
        password: given(password)?.map(Secret),
        database: given(path)?,
        hosts: read_hosts(hosts, true)?,
        ..PostgresUrl::default()
    };
    let mut has_host = false;
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let value = decode(&if is_jdbc { value.replace('+', " ") } else { value.to_owned() })?;
        if name == "host" && !std::mem::replace(&mut has_host, true) {
            // The first one replaces the host before the /, and SQLAlchemy repeats it for more.
            parsed.ports.extend(parsed.hosts.first().map(|host| host.1).filter(|&port| port != 0));
            parsed.hosts.clear();
        }
        if !parsed.set(name, &value)? {
            // With an @ after the ?, the name may be half a password.
            let what = if query.contains('@') { "a parameter" } else { &format!("{name:?}") };
            return Err(Error::invalid(
                format!("fencelock does not know {what} of the URL"),
                "leave it out (docs/postgres.md lists the parameters), and write a ? in a password \
                 as %3F",
            ));
        }
    }
    Ok(Some(parsed))
}

/// Reads hosts with commas between them; `escaped` if they stand before the URL's path.
fn read_hosts(text: &str, escaped: bool) -> Result<Vec<Host>> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    check_count(text.split(',').count())?;
    let read = |host: &str| {
        let is_socket = host.starts_with('/') || host.to_ascii_lowercase().starts_with("%2f");
        if !is_socket && !host.starts_with(':') {
            return parse_host(host, 0, FORM);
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

fn read_port(text: &str) -> Result<u16> {
    parse_host(&format!("host:{text}"), 0, FORM).map(|(_, port)| port)
}

fn read_ssl_mode(value: &str) -> Result<SslMode> {
    Ok(match value {
        "disable" | "false" | "0" => SslMode::Disable,
        "allow" | "prefer" => SslMode::Prefer,
        "require" | "no-verify" => SslMode::Require,
        "verify-ca" => SslMode::VerifyCa,
        "verify-full" | "true" | "1" | "" => SslMode::VerifyFull,
        _ => {
            return Err(unknown_value(
                "sslmode",
                "give disable, prefer, require, verify-ca or verify-full",
            ));
        }
    })
}

fn unknown_value(name: &str, advice: &'static str) -> Error {
    Error::invalid(format!("fencelock can't use this value of {name}"), advice)
}

impl PostgresUrl {
    /// Stores a parameter; false if nobody knows it. The last of two counts, as in libpq.
    fn set(&mut self, name: &str, value: &str) -> Result<bool> {
        let text = Some(value.to_owned()).filter(|text| !text.is_empty());
        let folded = name.replace('_', "").to_ascii_lowercase();
        match folded.as_str() {
            "host" => self.hosts.extend(read_hosts(value, false)?),
            "port" => self.ports = value.split(',').map(read_port).collect::<Result<_>>()?,
            "dbname" | "database" => self.database = text,
            "user" => self.user = text,
            "password" => self.password = text.map(Secret),
            "passwordfile" => self.password_file = text.map(PathBuf::from),
            "passfile" => self.passfile = text.map(PathBuf::from),
            "options" => self.options = text.map(Secret),
            "applicationname" => self.application_name = text,
            "prefix" => self.prefix = Some(value.to_owned()),
            "sslmode" if value.is_empty() => {}
            "sslmode" => self.ssl_mode = Some(read_ssl_mode(value)?),
            "ssl" => self.ssl_mode = self.ssl_mode.or(Some(read_ssl_mode(value)?)),
            "sslaccept" if value == "strict" => self.ssl_mode = Some(SslMode::VerifyFull),
            "sslaccept" if value == "accept_invalid_certs" => {}
            "sslrootcert" if value == "system" => self.system_roots = true,
            "sslrootcert" => self.tls.ca = text.map(Pem::file),
            "sslcert" => self.tls.cert = text.map(Pem::file),
            "sslkey" => self.tls.key = text.map(Pem::file),
            "sslminprotocolversion" => {
                let is_new = value.eq_ignore_ascii_case("TLSv1.3");
                self.tls.min_version = is_new.then_some(TlsVersion::V1_3);
            }
            "channelbinding" => {
                self.binding = Some(match value {
                    "disable" => Binding::Disable,
                    "prefer" => Binding::Prefer,
                    "require" => Binding::Require,
                    _ => return Err(unknown_value(name, "give disable, prefer or require")),
                });
            }
            "targetsessionattrs" | "targetservertype" => {
                if !["any", "read-write", "primary", "master", "preferPrimary"].contains(&value) {
                    return Err(unknown_value(name, "leave it out, as locks are on the primary"));
                }
            }
            "gssencmode" if value != "require" => {}
            idle if IDLE.contains(&idle) => {}
            _ => return set_tls(&mut self.tls, name, value),
        }
        Ok(true)
    }

    /// Fills in what the URL leaves out: from the variables of libpq, and then the usual ports.
    /// A host without a name stays for the caller to fill.
    pub(crate) fn completed(self, variable: impl Fn(&str) -> Option<String>) -> Result<Self> {
        // The program's own driver would go elsewhere, and its checks would see no lock.
        let is_set = |name: &&str| variable(name).is_some_and(|value| !value.is_empty());
        if let Some(name) = ["PGSERVICE", "PGHOSTADDR"].into_iter().find(is_set)
            && (self.hosts.is_empty() || self.database.is_none())
        {
            return Err(Error::invalid(
                format!("{name} is set, but fencelock does not read it"),
                "name the host and the database in the URL",
            ));
        }
        let mut given = Self::default();
        for (variable, parameter, value) in VARIABLES.iter().filter_map(|&(name, parameter)| {
            Some((name, parameter, variable(name).filter(|value| !value.is_empty())?))
        }) {
            given.set(parameter, &value).map_err(|error| {
                let what = format!("the variable {variable} is wrong: {}", error.what());
                Error::invalid(what, "correct it, or unset it")
            })?;
        }
        let mut hosts = if self.hosts.is_empty() { given.hosts } else { self.hosts };
        if hosts.is_empty() {
            hosts.push((String::new(), 0));
        }
        let is_own = !self.ports.is_empty();
        let ports = if is_own { &self.ports } else { &given.ports };
        if is_own && ports.len() > 1 && ports.len() != hosts.len() {
            return Err(Error::invalid(
                format!("the URL has {} ports for {} hosts", ports.len(), hosts.len()),
                "give one port, or one for each host",
            ));
        }
        for (number, (_, port)) in hosts.iter_mut().enumerate() {
            let named = ports.get(number).or(ports.first()).copied().unwrap_or(0);
            let choices = if is_own { [named, *port] } else { [*port, named] };
            *port = choices.into_iter().find(|&port| port != 0).unwrap_or(5432);
        }
        let has_roots = self.system_roots || self.tls.ca.is_some();
        let tls = TlsOptions {
            ca: if has_roots { self.tls.ca } else { given.tls.ca },
            cert: self.tls.cert.or(given.tls.cert),
            key: self.tls.key.or(given.tls.key),
            min_version: self.tls.min_version.or(given.tls.min_version),
            ..self.tls
        };
        Ok(Self {
            hosts,
            database: self.database.or(given.database),
            user: self.user.or(given.user),
            password: self.password.or(given.password.filter(|_| self.password_file.is_none())),
            passfile: self.passfile.or(given.passfile),
            options: self.options.or(given.options),
            application_name: self.application_name.or(given.application_name),
            ssl_mode: self.ssl_mode.or(given.ssl_mode),
            binding: self.binding.or(given.binding),
            system_roots: if has_roots { self.system_roots } else { given.system_roots },
            tls,
            ..self
        })
    }
}

#[cfg(test)]
#[path = "postgres_tests.rs"]
mod tests;
