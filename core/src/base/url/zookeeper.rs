//! URLs of a `ZooKeeper` ensemble: `zookeeper://h1:2181,h2:2181,h3:2181/app`.

use std::fmt;

use super::parameters::normalize_name;
use super::query::{describe_parameter, has_stray_space};
use super::{ESCAPE_ADVICE, Host, Secret, Slashes, decode, parse_hosts, set_tls, write_hosts};
use crate::base::error::{Error, Result};
use crate::base::tls::TlsOptions;

/// How the nodes in a queue are named. With each layout, some classes of another library share the
/// queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Layout {
    /// The names of Curator's `InterProcessMutex`, which treats readers and slot holders as exclusive
    /// claims.
    #[default]
    Curator,
    /// The names of Curator's `InterProcessReadWriteLock`.
    CuratorReadWrite,
    /// The names of kazoo's `Lock`, `ReadLock` and `WriteLock`.
    Kazoo,
}

/// The users that may use our nodes (`acl`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Every user.
    Open,
    /// Only the user that we log in as.
    Creator,
    /// The users in the ACL of the URL's path, each with the same permissions as there.
    Inherit,
}

/// A parsed `ZooKeeper` URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ZooKeeperUrl {
    pub(crate) hosts: Vec<Host>,
    /// The path that all locks are under; empty for the root.
    pub(crate) chroot: String,
    /// User and password, with a colon between them.
    pub(crate) login: Option<Secret>,
    pub(crate) access: Access,
    /// How nodes are named, and so which other library can share the locks.
    pub(crate) layout: Layout,
    pub(crate) slashes: Slashes,
    pub(crate) prefix: Option<String>,
    /// Whether to use TLS (`zookeeper+tls://`).
    pub(crate) encrypted: bool,
    pub(crate) tls: TlsOptions,
}

/// Formats the URL for messages, without the password.
impl fmt::Display for ZooKeeperUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.encrypted { "zookeeper+tls://" } else { "zookeeper://" })?;
        write_hosts(f, &self.hosts)?;
        f.write_str(&self.chroot)
    }
}

const SYNTAX_ADVICE: &str = "write zookeeper://user:password@host1:2181,host2:2181/path";

/// Parses a `ZooKeeper` URL; `None` for another scheme.
pub(super) fn parse(url: &str) -> Result<Option<ZooKeeperUrl>> {
    let Some((scheme, rest)) = url.split_once("://") else { return Ok(None) };
    let encrypted = match scheme.to_ascii_lowercase().as_str() {
        "zookeeper" => false,
        "zookeeper+tls" => true,
        _ => return Ok(None),
    };
    if has_stray_space(rest) || rest.contains('#') {
        return Err(Error::invalid("the URL has a space or a # in it", ESCAPE_ADVICE));
    }
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    if path.contains('@') || query.contains('@') {
        // Check this first: later errors quote parts of the URL, which could then be parts of a
        // password.
        return Err(Error::invalid("the URL has an @ after its / or ?", ESCAPE_ADVICE));
    }
    let (login, hosts) = match authority.rsplit_once('@') {
        Some((login, hosts)) => (Some(read_login(login)?), hosts),
        None => (None, authority),
    };
    if path.contains(',') {
        return Err(Error::invalid(
            "the URL's path has a comma",
            "write the path once, after the last host (a comma in the path is written as %2C)",
        ));
    }
    let default_port = if encrypted { 2281 } else { 2181 };
    let mut parsed = ZooKeeperUrl {
        hosts: parse_hosts(hosts, default_port, SYNTAX_ADVICE)?,
        chroot: read_chroot(path)?,
        access: if login.is_some() { Access::Creator } else { Access::Open },
        login,
        layout: Layout::default(),
        slashes: Slashes::NotFirst,
        prefix: None,
        encrypted,
        tls: TlsOptions::default(),
    };
    read_query(query, &mut parsed)?;
    Ok(Some(parsed))
}

fn read_login(text: &str) -> Result<Secret> {
    if text.contains('@') {
        return Err(Error::invalid("the URL's user or password has an unescaped @", ESCAPE_ADVICE));
    }
    let (user, password) = text.split_once(':').unwrap_or_default();
    let (user, password) = (decode(user)?, decode(password)?);
    if user.is_empty() || password.is_empty() || user.contains(':') {
        return Err(Error::invalid(
            "the URL has a user without a password, or a password without a user",
            "write user:password@, as ZooKeeper has no default user",
        ));
    }
    Ok(Secret(format!("{user}:{password}")))
}

fn read_chroot(path: &str) -> Result<String> {
    let path = decode(path)?;
    let path = path.trim_end_matches('/');
    if path.is_empty() {
        return Ok(String::new());
    }
    if path.contains(char::is_control)
        || path.split('/').any(|part| matches!(part, "" | "." | ".."))
    {
        return Err(Error::invalid(
            "the URL's path is not valid on ZooKeeper",
            "write it as /a/b, without empty parts, . and ..",
        ));
    }
    Ok(format!("/{path}"))
}

fn read_query(query: &str, parsed: &mut ZooKeeperUrl) -> Result<()> {
    let mut seen: Vec<&str> = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if seen.contains(&name) {
            return Err(Error::invalid(
                format!("the URL's parameter {name:?} is given twice"),
                "give it only once",
            ));
        }
        seen.push(name);
        let value = decode(value)?;
        match (name, value.as_str()) {
            _ if normalize_name(name) == "prefix" => parsed.prefix = Some(value),
            ("layout", "curator") => parsed.layout = Layout::Curator,
            ("layout", "curator-rw") => parsed.layout = Layout::CuratorReadWrite,
            ("layout", "kazoo") => parsed.layout = Layout::Kazoo,
            ("layout", _) => {
                return Err(Error::invalid(
                    "the URL's layout is not curator, curator-rw or kazoo",
                    "leave it out to share locks with Curator's InterProcessMutex, or write \
                     layout=curator-rw for InterProcessReadWriteLock, layout=kazoo for kazoo",
                ));
            }
            ("acl", "open") => parsed.access = Access::Open,
            ("acl", "inherit") => parsed.access = Access::Inherit,
            ("acl", "creator") if parsed.login.is_some() => parsed.access = Access::Creator,
            ("acl", _) => {
                return Err(Error::invalid(
                    "the URL's acl is not inherit, open, or creator with a user and password",
                    "write acl=inherit to admit the users in the ACL of the URL's path, or acl=open \
                     to admit everybody; by default, only the URL's user is admitted",
                ));
            }
            _ if set_tls(&mut parsed.tls, name, &value)? => {}
            _ => {
                return Err(Error::invalid(
                    format!("{} is unknown", describe_parameter(query, name)),
                    "known parameters are prefix, layout, acl, and tls_ca, tls_cert, tls_key, \
                     tls_server_name, tls_check_hostname, tls_min_version, \
                     danger_accept_invalid_certs with zookeeper+tls://",
                ));
            }
        }
    }
    if seen.contains(&"layout") {
        parsed.slashes = Slashes::Nowhere;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::error::ErrorKind;

    fn read(url: &str) -> ZooKeeperUrl {
        parse(url).unwrap().unwrap()
    }

    #[test]
    fn all_parts_of_an_ensemble_url_are_parsed() {
        let url = read("zookeeper://me:p%40ss@h1:1,h2,[::1]:3/app/locks/?layout=kazoo&prefix=a%3A");
        let host = |name: &str, port| (name.to_owned(), port);
        assert_eq!(url.hosts, [host("h1", 1), host("h2", 2181), host("::1", 3)]);
        assert_eq!((url.chroot.as_str(), url.prefix.as_deref()), ("/app/locks", Some("a:")));
        assert_eq!(url.login.as_ref().unwrap().reveal(), "me:p@ss");
        assert!(url.layout == Layout::Kazoo && url.access == Access::Creator);
        assert_eq!(url.to_string(), "zookeeper://h1:1,h2:2181,[::1]:3/app/locks");
        assert!(!format!("{url:?}").contains("p@ss"));
        let url = read("zookeeper://h");
        assert_eq!((url.to_string().as_str(), url.access), ("zookeeper://h:2181", Access::Open));
        assert_eq!(read("zookeeper://me:pass@h?acl=open").access, Access::Open);
        assert_eq!(read("zookeeper://h?acl=inherit").access, Access::Inherit);
        assert_eq!(read("ZooKeeper+TLS://h/").to_string(), "zookeeper+tls://h:2281");
        assert_eq!(parse("redis://h").unwrap(), None);
    }

    #[test]
    fn invalid_urls_are_rejected_without_showing_the_password() {
        for url in [
            "zookeeper://",
            "zookeeper://h,",
            "zookeeper://h:0",
            "zookeeper://h:port",
            "zookeeper://secret@h",
            "zookeeper://:secret@h",
            "zookeeper://me:se@cret@h",
            "zookeeper://me:sec/ret@h",
            "zookeeper://h1/a,h2/a",
            "zookeeper://h/a//b",
            "zookeeper://h/../b",
            "zookeeper://h#part",
            "zookeeper://h?layout=other",
            "zookeeper://h?acl=creator",
            "zookeeper://h?db=0",
            "zookeeper://h?prefix=a&prefix=a",
        ] {
            let refused = parse(url).unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::InvalidArgument, "{url}");
            assert!(!refused.to_string().contains("cret"), "{refused}");
        }
    }
}
