//! URLs of Redis and Valkey: `redis://user:password@host:6379/0`, and the forms in which other
//! clients name Sentinels.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use super::parameters::{self, Parameter};
use super::query::has_stray_space;
use super::{
    ESCAPE_ADVICE, Host, SYNTAX_ADVICE, Secret, check_host_count, decode, parse_host, parse_hosts,
    set_tls, write_hosts,
};
use crate::base::error::{Error, Result};
use crate::base::log::{TRUST_TARGET, log};
use crate::base::options::ClientOptions;
use crate::base::recovery_pause::RecoveryPause;
use crate::base::time_text::parse_time;
use crate::base::tls::TlsOptions;

/// The most addresses in `announced`. No cluster has more servers.
const MAX_ANNOUNCED: usize = 1000;

/// The parameter by which a binding marks a URL that it has made from a Redis client whose library
/// accepts a server without a password. It is not for programs.
const OPTIONAL_PASSWORD: &str = "_optional_password";

/// The parameter by which a binding marks a URL that it has made from a Redis client whose CAs add
/// to the system's. It is not for programs.
const KEEP_SYSTEM_CAS: &str = "_keep_system_cas";

/// The parameter by which `fencelock doctor` makes a connection fail unless all Sentinels answer,
/// are trusted, and agree. It is not for programs.
const COMPARE_SENTINELS: &str = "_compare_sentinels";

/// Where a Redis listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Address {
    /// The hosts of one server, of Sentinels, or of a cluster's servers.
    Tcp {
        hosts: Vec<Host>,
        tls: bool,
    },
    Unix(PathBuf),
}

/// A parsed Redis URL.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent parameters")]
pub(crate) struct RedisUrl {
    pub(crate) address: Address,
    pub(crate) db: u32,
    pub(crate) login: Login,
    /// The URL's Sentinel settings. If `None`, the client detects whether the hosts are Sentinels.
    pub(crate) sentinel: Option<SentinelUrl>,
    /// Whether the scheme declares a cluster.
    pub(crate) cluster: bool,
    /// The addresses that servers announce, each with the one by which we reach it.
    pub(crate) announced: Vec<(Host, Host)>,
    pub(crate) prefix: Option<String>,
    /// How many replicas must have a lock, unless the lock's options override this.
    pub(crate) min_replicas: u32,
    /// How long the server keeps the last fence of a free lock, in ms, if the user has chosen that.
    pub(crate) fence_retention_ms: Option<u64>,
    pub(crate) recovery_pause: RecoveryPause,
    /// Whether locks are taken on a server that reports that it can't keep them.
    pub(crate) accepts_unsafe_server: bool,
    /// Whether to speak only RESP2 (`protocol=2`).
    pub(crate) resp2: bool,
    pub(crate) tls: TlsOptions,
    /// Whether a parameter of another client turns the check of the server's certificate off.
    pub(crate) is_unchecked: bool,
    /// Whether a server may have no password although the URL has one.
    pub(crate) is_password_optional: bool,
}

impl RedisUrl {
    /// Adds the client's options that mean the same as a parameter of the URL.
    pub(super) fn apply(&mut self, options: &ClientOptions) -> Result<()> {
        self.accepts_unsafe_server |= options.danger_accept_unsafe_server;
        let given = options.recovery_pause.map(RecoveryPause::of_length).transpose()?;
        self.recovery_pause = match (self.recovery_pause, given) {
            (RecoveryPause::Short, Some(given)) => given,
            // An observer takes no lock, so it must not begin a pause, nor wait for one.
            (RecoveryPause::Short, None) if options.is_observer => RecoveryPause::Off,
            (own, Some(given)) if own != given => {
                return Err(Error::invalid(
                    "the URL and the client's options have different values for recovery_pause",
                    "give it only once",
                ));
            }
            (own, _) => own,
        };
        Ok(())
    }

    /// Fails for a user without a password, which is right only beside a credentials function.
    pub(crate) fn require_password(&self) -> Result<()> {
        require_password(&self.login)
    }

    /// The TLS options of the URL and the client together, and the host that the certificate must
    /// be for; `None` without TLS.
    pub(crate) fn tls_options(&self, given: &TlsOptions) -> Result<Option<(TlsOptions, &str)>> {
        let merged = given.clone().merge(self.tls.clone())?;
        let host = match &self.address {
            Address::Tcp { hosts, tls: true } => hosts.first().map_or("", |(host, _)| host),
            _ if merged == TlsOptions::default() => return Ok(None),
            _ => {
                return Err(Error::invalid(
                    format!("TLS options are given, but {self} does not use TLS"),
                    "write rediss://, or leave the options out",
                ));
            }
        };
        if self.is_unchecked && merged.danger_accept_invalid_certs != Some(true) {
            return Err(Error::invalid(
                "the URL turns the check of the server's certificate off (such as \
                 ssl_cert_reqs=none)",
                "give the server's CA as tls_ca; to accept any certificate, set the option \
                 danger_accept_invalid_certs",
            ));
        }
        if merged.danger_accept_invalid_certs == Some(true) {
            log!(
                warn,
                target: TRUST_TARGET,
                "danger_accept_invalid_certs is set: any server that answers for {self} is trusted, \
                 and can read the password"
            );
        }
        Ok(Some((merged, host)))
    }
}

/// User and password.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Login {
    pub(crate) username: Option<Secret>,
    pub(crate) password: Option<Secret>,
    /// The file that has the password. It is read for each connection, as the password may change.
    pub(crate) password_file: Option<PathBuf>,
}

/// The Sentinel settings of a URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SentinelUrl {
    /// The Sentinels' name for the primary and its replicas.
    pub(crate) group: Option<String>,
    /// The Sentinels' own user and password. Without one, they get those of the servers.
    pub(crate) login: Login,
    /// How many others a Sentinel must know to be trusted, even if its quorum needs fewer.
    pub(crate) min_others: u32,
    /// Whether the URL has [`COMPARE_SENTINELS`].
    pub(crate) compares_all: bool,
}

/// Formats the URL for messages, without the password.
impl fmt::Display for RedisUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.address {
            Address::Tcp { hosts, tls } => {
                let scheme = if *tls { "rediss" } else { "redis" };
                let kind = match self.sentinel {
                    Some(_) => "+sentinel",
                    None if self.cluster => "+cluster",
                    None => "",
                };
                write!(f, "{scheme}{kind}://")?;
                write_hosts(f, hosts)?;
                write!(f, "/{}", self.db)?;
                match self.sentinel.as_ref().and_then(|sentinel| sentinel.group.as_ref()) {
                    Some(group) => write!(f, "?master={group}"),
                    None => Ok(()),
                }
            }
            Address::Unix(path) => write!(f, "redis+unix://{}?db={}", path.display(), self.db),
        }
    }
}

/// A parsed URL scheme.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Scheme {
    tls: bool,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A single server, Sentinels or a cluster, detected on connecting.
    Any,
    Sentinel,
    Cluster,
    Unix,
}

fn parse_scheme(scheme: &str) -> Result<Scheme> {
    let scheme = scheme.to_ascii_lowercase();
    let (server, kind) = scheme.split_once(['-', '+']).unwrap_or((&scheme, ""));
    let tls = match server {
        "redis" | "valkey" => false,
        "rediss" | "valkeys" => true,
        "unix" if kind.is_empty() => return Ok(Scheme { tls: false, kind: Kind::Unix }),
        "sentinel" => {
            return Err(Error::invalid(
                "the URL begins with sentinel://, the form of Celery",
                "write redis+sentinel://host:26379,host:26379/0?master=NAME, where NAME is \
                 Celery's master_name",
            ));
        }
        _ => return Err(unknown_scheme()),
    };
    let (tls, kind) = match kind {
        "" => (tls, Kind::Any),
        // Lettuce has these names for TLS.
        "ssl" | "tls" => (true, Kind::Any),
        "unix" | "socket" if !tls => (tls, Kind::Unix),
        "sentinel" => (tls, Kind::Sentinel),
        "cluster" => (tls, Kind::Cluster),
        _ => return Err(unknown_scheme()),
    };
    Ok(Scheme { tls, kind })
}

fn unknown_scheme() -> Error {
    Error::invalid(
        "the URL does not begin with a known scheme",
        "begin it with redis:// (rediss:// for TLS), redis+unix:///path, postgres://, \
         zookeeper://, kubernetes:, file:PATH or memory:",
    )
}

/// Parses a Redis URL. Errors never quote the URL, which may contain a password.
pub(super) fn parse(url: &str) -> Result<RedisUrl> {
    let (scheme, rest) = url.split_once("://").ok_or_else(unknown_scheme)?;
    let scheme = parse_scheme(scheme)?;
    if has_stray_space(rest) {
        return Err(Error::invalid(
            "the URL has a space in it",
            "write it as %20 if it belongs to a password or a path; otherwise remove it",
        ));
    }
    // Lettuce names the Sentinels' group after the #.
    let (rest, fragment) = match rest.split_once('#') {
        Some((rest, group)) if scheme.kind == Kind::Sentinel => (rest, Some(decode(group)?)),
        Some((_, part)) => return Err(unknown_scheme_part_error(part, scheme)),
        None => (rest, None),
    };
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    if path.contains('@') || query.contains('@') {
        // Check this first: later errors quote parts of the URL, which could then be parts of a
        // password.
        return Err(Error::invalid("the URL has an @ after its / or ?", ESCAPE_ADVICE));
    }
    // Split at the last @, so that an unescaped @ in a password is rejected below.
    let (user_info, hosts) = match authority.rsplit_once('@') {
        Some((user_info, hosts)) => (Some(user_info), hosts),
        None => (None, authority),
    };
    let mut parsed = RedisUrl {
        address: parse_address(scheme, hosts, path, default_port(scheme.kind, query))?,
        db: 0,
        login: user_info.map(parse_login).transpose()?.unwrap_or_default(),
        sentinel: None,
        cluster: scheme.kind == Kind::Cluster,
        announced: Vec::new(),
        prefix: None,
        min_replicas: 0,
        fence_retention_ms: None,
        recovery_pause: RecoveryPause::Short,
        accepts_unsafe_server: false,
        resp2: false,
        tls: TlsOptions::default(),
        is_unchecked: false,
        is_password_optional: query.split('&').any(|pair| pair == OPTIONAL_PASSWORD),
    };
    let (path_group, path_db) = match scheme.kind {
        Kind::Unix => (None, None),
        kind => parse_path(path, kind == Kind::Sentinel)?,
    };
    let groups = [fragment, path_group].into_iter().flatten().collect();
    let mut values = UrlValues { db: path_db, groups };
    parse_query(query, scheme, &mut parsed, &mut values)?;
    parsed.db = values.db.unwrap_or(0);
    if scheme.kind == Kind::Sentinel {
        parsed.sentinel.get_or_insert_default();
    }
    if let Some(group) = values.group()? {
        parsed.sentinel.get_or_insert_default().group = Some(group);
    }
    check(&parsed)?;
    Ok(parsed)
}

/// Reads the Sentinels' group and the database from the URL's path.
fn parse_path(path: &str, may_have_group: bool) -> Result<(Option<String>, Option<u32>)> {
    let parts = path.split('/').filter(|part| !part.is_empty()).map(decode);
    let parts = parts.collect::<Result<Vec<_>>>()?;
    match &parts[..] {
        [] => Ok((None, None)),
        [group] if may_have_group && parse_db(group).is_err() => Ok((Some(group.clone()), None)),
        [db] => Ok((None, Some(parse_db(db)?))),
        [group, db] if may_have_group => Ok((Some(group.clone()), Some(parse_db(db)?))),
        _ => Err(Error::invalid(
            "the URL's path has more than a database",
            "write a namespace as a parameter, with the colon at its end: \
             redis://host/0?prefix=NAME:",
        )),
    }
}

fn unknown_scheme_part_error(part: &str, scheme: Scheme) -> Error {
    if part == "insecure" && scheme.tls {
        return Error::invalid(
            "the URL ends in #insecure",
            "give the server's CA as tls_ca; to accept any certificate, write \
             ?danger_accept_invalid_certs=true",
        );
    }
    Error::invalid("the URL has a # part", ESCAPE_ADVICE)
}

fn require_password(login: &Login) -> Result<()> {
    if login.username.is_some() && login.password.is_none() && login.password_file.is_none() {
        return Err(Error::invalid(
            "the URL has a user, but no password",
            "write user:password@, :password@ for the default user, or user:@ for a user without a \
             password",
        ));
    }
    Ok(())
}

fn check(parsed: &RedisUrl) -> Result<()> {
    let sentinels = parsed.sentinel.as_ref().map(|sentinel| &sentinel.login);
    for login in std::iter::once(&parsed.login).chain(sentinels) {
        if login.password.is_some() && login.password_file.is_some() {
            return Err(Error::invalid(
                "the URL has a password and a password_file",
                "give only one of them",
            ));
        }
    }
    sentinels.map_or(Ok(()), require_password)?;
    if parsed.sentinel.is_some() && matches!(parsed.address, Address::Unix(_)) {
        return Err(Error::invalid(
            "the URL of a Unix socket has parameters for Sentinels",
            "write redis://host:26379 with the host of each Sentinel",
        ));
    }
    Ok(())
}

fn parse_login(user_info: &str) -> Result<Login> {
    if user_info.contains('@') {
        return Err(Error::invalid("the URL's user or password has an unescaped @", ESCAPE_ADVICE));
    }
    let (user, password) = match user_info.split_once(':') {
        Some((user, password)) => (user, Some(password)),
        None => (user_info, None),
    };
    let username = Some(decode(user)?).filter(|user| !user.is_empty()).map(Secret);
    let password = password.map(decode).transpose()?.map(Secret);
    let is_default = username.as_ref().is_none_or(|user| user.reveal() == "default");
    if is_default && password.as_ref().is_some_and(|password| password.reveal().is_empty()) {
        // For the default user, an empty password means none. Another user may have to log in with
        // it.
        return Ok(Login::default());
    }
    Ok(Login { username, password, password_file: None })
}

/// The port of a host that is named without one.
fn default_port(kind: Kind, query: &str) -> u16 {
    let is_sentinel_parameter = |name: &str| {
        ["master", "sentinel", "min_other_sentinels"].iter().any(|start| name.starts_with(start))
    };
    if kind == Kind::Sentinel || query.split('&').any(is_sentinel_parameter) { 26379 } else { 6379 }
}

fn parse_address(scheme: Scheme, hosts: &str, path: &str, default_port: u16) -> Result<Address> {
    if scheme.kind == Kind::Unix {
        return parse_socket(hosts, path);
    }
    Ok(Address::Tcp { hosts: parse_hosts(hosts, default_port, SYNTAX_ADVICE)?, tls: scheme.tls })
}

fn parse_socket(host: &str, path: &str) -> Result<Address> {
    if !host.is_empty() {
        return Err(Error::invalid(
            "the URL of a Unix socket names a host",
            "write the socket's absolute path after three slashes: redis+unix:///path?db=0",
        ));
    }
    let path = decode(path)?;
    if path.trim_end_matches('/').is_empty() || path.contains('\0') {
        return Err(Error::invalid(
            "the URL names no Unix socket",
            "write the socket's absolute path after three slashes: redis+unix:///path?db=0",
        ));
    }
    Ok(Address::Unix(format!("/{path}").into()))
}

fn parse_db(digits: &str) -> Result<u32> {
    digits.parse().ok().filter(|_| !digits.starts_with('+')).ok_or_else(|| {
        Error::invalid(
            "the URL's database is not a whole number",
            "write it as /0 or ?db=0; to separate names, write ?prefix=NAME:",
        )
    })
}

fn parse_count(name: &str, digits: &str) -> Result<u32> {
    digits.parse().map_err(|_| {
        let what = format!("the URL's {name} is not a whole number");
        Error::invalid(what, "write a number such as 1")
    })
}

const DAY_SECONDS: u64 = 86_400;

/// Reads a time within these bounds, and returns it in ms. It needs a unit, as other clients' times
/// are in s or in ms.
fn parse_time_ms(text: &str, min_seconds: u64, max_seconds: u64) -> Option<u64> {
    let ms = u64::try_from(parse_time(text)?.as_millis()).ok()?;
    (min_seconds * 1000..=max_seconds * 1000).contains(&ms).then_some(ms)
}

fn parse_pause(text: &str) -> Result<RecoveryPause> {
    let ms = if text == "0" { Some(0) } else { parse_time_ms(text, 0, DAY_SECONDS) };
    ms.and_then(|ms| RecoveryPause::of_length(Duration::from_millis(ms)).ok()).ok_or_else(|| {
        Error::invalid(
            "the URL's recovery_pause is not a time from 1 second to 1 hour",
            "write your longest TTL as a number with the unit ms, s, m or h, such as 10s, or 0 for \
             no pause",
        )
    })
}

fn parse_retention_ms(text: &str) -> Result<u64> {
    parse_time_ms(text, 120, 366 * DAY_SECONDS).ok_or_else(|| {
        Error::invalid(
            "the URL's fence_retention is not a time from 2 minutes to 366 days",
            "write a number and one of the units ms, s, m, h and d, such as 10m or 7d",
        )
    })
}

/// Values that a URL may give in several places.
struct UrlValues {
    db: Option<u32>,
    groups: Vec<String>,
}

impl UrlValues {
    fn db(&mut self, db: u32) -> Result<()> {
        match self.db.replace(db) {
            Some(other) if other != db => Err(Error::invalid(
                format!("the URL names two databases, {other} in its path and {db} as db"),
                "give only one database",
            )),
            _ => Ok(()),
        }
    }

    fn group(self) -> Result<Option<String>> {
        let mut groups = self.groups;
        groups.dedup();
        if groups.len() > 1 || groups.iter().any(String::is_empty) {
            return Err(Error::invalid(
                "the URL names no Sentinel group, or two",
                "name the primary once, as master=NAME",
            ));
        }
        Ok(groups.pop())
    }
}

fn parse_acceptance(text: &str) -> Result<bool> {
    text.parse().map_err(|_| {
        Error::invalid(
            "the URL's danger_accept_unsafe_server is not true or false",
            "leave it out, or write true",
        )
    })
}

/// Reads the part after `?`.
fn parse_query(
    query: &str,
    scheme: Scheme,
    parsed: &mut RedisUrl,
    values: &mut UrlValues,
) -> Result<()> {
    let mut seen: Vec<&str> = Vec::new();
    for pair in query.split('&').filter(|pair| !matches!(*pair, "" | OPTIONAL_PASSWORD)) {
        if pair == KEEP_SYSTEM_CAS {
            parsed.tls.keeps_system_cas = true;
            continue;
        }
        if pair == COMPARE_SENTINELS {
            parsed.sentinel.get_or_insert_default().compares_all = true;
            continue;
        }
        let (given, value) = pair.split_once('=').unwrap_or((pair, ""));
        let (written, value) = (value, decode(value)?);
        let name = match parameters::read(given, &value)? {
            Some(Parameter::Ours(name)) => name,
            Some(Parameter::Ignored) if has_trailing_db_number(given, written) => {
                return Err(Error::invalid(
                    "the URL has its database behind a parameter",
                    "write it before the ?, or as &db=0",
                ));
            }
            Some(Parameter::Ignored) => continue,
            Some(about_tls) => {
                apply_foreign_tls(parsed, scheme, &about_tls)?;
                continue;
            }
            None => return Err(unknown_parameter(query, given)),
        };
        // Each `addr` names another host, and `UrlValues` checks whether the groups agree.
        if seen.contains(&name) && !matches!(name, "addr" | "master") {
            return Err(Error::invalid(
                format!("the URL has the {name} twice"),
                "give it only once",
            ));
        }
        seen.push(name);
        match name {
            // An empty value counts as none, as for other clients: it comes from a variable that is
            // not set.
            "username" | "password" | "sentinel_username" | "sentinel_password" | "protocol"
                if value.is_empty() => {}
            "prefix" => parsed.prefix = Some(value),
            _ if value.is_empty() => {
                return Err(Error::invalid(
                    format!("the URL's parameter {name} has no value"),
                    "give it a value, or leave it out",
                ));
            }
            "db" => values.db(parse_db(&value)?)?,
            "min_replicas" => parsed.min_replicas = parse_count(name, &value)?,
            "min_other_sentinels" => {
                parsed.sentinel.get_or_insert_default().min_others = parse_count(name, &value)?;
            }
            "fence_retention" => parsed.fence_retention_ms = Some(parse_retention_ms(&value)?),
            "recovery_pause" => parsed.recovery_pause = parse_pause(&value)?,
            "danger_accept_unsafe_server" => {
                parsed.accepts_unsafe_server = parse_acceptance(&value)?;
            }
            "protocol" => match value.as_str() {
                "2" | "resp2" => parsed.resp2 = true,
                "3" | "resp3" => parsed.resp2 = false,
                _ => {
                    return Err(Error::invalid("the URL's protocol is not 2 or 3", "write 2 or 3"));
                }
            },
            "master" => values.groups.push(value),
            "addr" => add_hosts(parsed, &value)?,
            "announced" => parsed.announced = parse_announced(&value)?,
            _ if set_login(parsed, name, &value)? => {}
            _ if set_tls(&mut parsed.tls, name, &value)? => {}
            _ => return Err(unknown_parameter(query, given)),
        }
    }
    Ok(())
}

/// Applies another client's parameter for TLS.
fn apply_foreign_tls(parsed: &mut RedisUrl, scheme: Scheme, parameter: &Parameter) -> Result<()> {
    if !scheme.tls {
        return Err(Error::invalid(
            "the URL has a parameter for TLS, but does not begin with rediss://",
            "write rediss://, or leave the parameter out",
        ));
    }
    parsed.is_unchecked |= *parameter == Parameter::Unchecked;
    if *parameter == Parameter::AnyName {
        parsed.tls.check_hostname.get_or_insert(false);
    }
    Ok(())
}

/// Whether an ignored value ends in a database number, as happens when `"$REDIS_URL/2"` appends to a
/// URL with a query. Client names are exempt, as they may end that way.
fn has_trailing_db_number(name: &str, value: &str) -> bool {
    value.rsplit_once('/').is_some_and(|(_, db)| parse_db(db).is_ok())
        && !parameters::normalize_name(name).contains("name")
}

fn unknown_parameter(query: &str, name: &str) -> Error {
    Error::invalid(
        format!("{} is unknown", super::query::describe_parameter(query, name)),
        "known parameters are db, prefix, min_replicas, fence_retention, recovery_pause, \
         protocol, username, password, password_file, master, announced, sentinel_… and tls_…; \
         see docs/reference/urls.md",
    )
}

fn add_hosts(parsed: &mut RedisUrl, text: &str) -> Result<()> {
    let Address::Tcp { hosts, .. } = &mut parsed.address else {
        return Err(Error::invalid(
            "the URL of a Unix socket also names a host as addr",
            "leave one of them out",
        ));
    };
    let default_port = hosts.first().map_or(6379, |(_, port)| *port);
    for host in parse_hosts(text, default_port, SYNTAX_ADVICE)? {
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    check_host_count(hosts.len())
}

/// Reads the value of `announced`: `10.0.0.5:6379=localhost:7001,10.0.0.6:6379=localhost:7002`.
fn parse_announced(text: &str) -> Result<Vec<(Host, Host)>> {
    const SYNTAX_ADVICE: &str = "write announced=10.0.0.5:6379=localhost:7001, and more after commas: first \
        the address that the server announces, then the one to use";
    let pair = |pair: &str| {
        let (announced, reached) = pair.split_once('=').ok_or_else(|| {
            Error::invalid(
                "the URL's parameter announced has no = between two addresses",
                SYNTAX_ADVICE,
            )
        })?;
        Ok((parse_host(announced, 6379, SYNTAX_ADVICE)?, parse_host(reached, 6379, SYNTAX_ADVICE)?))
    };
    if text.split(',').count() > MAX_ANNOUNCED {
        return Err(Error::invalid(
            "the URL has more than 1,000 announced addresses",
            SYNTAX_ADVICE,
        ));
    }
    text.split(',').map(pair).collect()
}

/// Stores a user or password parameter. Returns false if `name` is not one.
fn set_login(parsed: &mut RedisUrl, name: &str, value: &str) -> Result<bool> {
    let (login, which) = match name.strip_prefix("sentinel_") {
        Some(which) if matches!(which, "username" | "password" | "password_file") => {
            (&mut parsed.sentinel.get_or_insert_default().login, which)
        }
        _ => (&mut parsed.login, name),
    };
    let secret = || Secret(value.to_owned());
    let is_duplicate = match which {
        "username" => login.username.replace(secret()).is_some(),
        "password" => login.password.replace(secret()).is_some(),
        "password_file" => login.password_file.replace(value.into()).is_some(),
        _ => return Ok(false),
    };
    if is_duplicate {
        return Err(Error::invalid(
            format!("the URL has the {name} twice"),
            "give user and password either before the @ or as parameters",
        ));
    }
    Ok(true)
}

#[cfg(test)]
#[path = "redis_tests.rs"]
mod tests;
