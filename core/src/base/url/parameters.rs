//! Understands the parameters that other clients know, as one URL is often shared with them.
//! `docs/reference.md` has the same table for people.

use crate::base::error::{Error, Result};

/// Our own parameters, by the names that errors and the docs use.
const OURS: &[&str] = &[
    "addr",
    "announced",
    "danger_accept_invalid_certs",
    "db",
    "master",
    "min_replicas",
    "password",
    "password_file",
    "prefix",
    "protocol",
    "sentinel_password",
    "sentinel_password_file",
    "sentinel_username",
    "tls_ca",
    "tls_cert",
    "tls_key",
    "tls_min_version",
    "tls_server_name",
    "username",
];

/// What other clients call our parameters, in lower case and without `_` and `-`.
const ALIASES: &[(&str, &str)] = &[
    ("database", "db"),
    ("virtualhost", "db"),
    ("keyprefix", "prefix"),
    ("mastername", "master"),
    ("sentinelmasterid", "master"),
    ("sentinelservicename", "master"),
    ("servicename", "master"),
    ("addrs", "addr"),
    ("node", "addr"),
    ("user", "username"),
    ("pass", "password"),
    ("sslcacerts", "tls_ca"),
    ("sslcertfile", "tls_cert"),
    ("sslkeyfile", "tls_key"),
    ("sslminversion", "tls_min_version"),
    ("sentineluser", "sentinel_username"),
];

/// Parameters that say how a client talks and waits, and do not change which clients exclude each
/// other.
const IDLE: &[&str] = &[
    // redis-py
    "decoderesponses",
    "encoding",
    "encodingerrors",
    "healthcheckinterval",
    "legacyresponses",
    "libname",
    "libversion",
    "maxconnections",
    "retryonerror",
    "retryontimeout",
    "socketconnecttimeout",
    "socketkeepalive",
    "socketreadsize",
    "sockettimeout",
    // ioredis and node-redis
    "autoresendunfulfilledcommands",
    "autoresubscribe",
    "commandtimeout",
    "connecttimeout",
    "connectionname",
    "enableautopipelining",
    "enableofflinequeue",
    "enablereadycheck",
    "family",
    "keepalive",
    "lazyconnect",
    "maxretriesperrequest",
    "nodelay",
    "showfriendlyerrorstack",
    // go-redis
    "clientname",
    "connmaxidletime",
    "connmaxlifetime",
    "contexttimeoutenabled",
    "dialtimeout",
    "disableidentity",
    "identitysuffix",
    "idlecheckfrequency",
    "idletimeout",
    "maxactiveconns",
    "maxconcurrentdials",
    "maxconnage",
    "maxidleconns",
    "maxredirects",
    "maxretries",
    "maxretrybackoff",
    "minidleconns",
    "minretrybackoff",
    "poolfifo",
    "poolsize",
    "pooltimeout",
    "readbuffersize",
    "readonly",
    "readtimeout",
    "routebylatency",
    "routerandomly",
    "writebuffersize",
    "writetimeout",
    // Lettuce, and clients of Ruby
    "libraryname",
    "libraryversion",
    "reconnectattempts",
    "reconnectdelay",
    "networktimeout",
];

/// Parameters about the server's certificate, each with the values that have it checked, as we do,
/// and with those that turn the check off.
const CHECKS: &[(&str, &[&str], &[&str])] = &[
    // A client takes "optional" as "required" (Python's `ssl`).
    (
        "sslcertreqs",
        &["required", "cert_required", "2", "optional", "cert_optional", "1"],
        &["none", "cert_none", "0"],
    ),
    ("sslcheckhostname", YES, NO),
    ("verifypeer", &["full", "true"], &["ca", "none", "false"]),
    ("rejectunauthorized", YES, NO),
    ("skipverify", NO, YES),
    ("insecureskipverify", NO, YES),
    ("tlsinsecureskipverify", NO, YES),
];
const YES: &[&str] = &["true", "1", "yes", "t", "y"];
const NO: &[&str] = &["false", "0", "no", "f", "n"];

/// Parameters that we must not ignore, and what to write instead.
const REFUSED: &[(&str, &str)] = &[
    ("namespace", "write prefix=NAME: with the colon"),
    (
        "timeout",
        "to limit the wait for a lock, give acquire a timeout; for the server, set connect_timeout \
         and response_timeout of the client",
    ),
    ("sslcadata", "put the certificates in a file, and give its path as tls_ca"),
    ("sslcapath", "give one file with all certificates as tls_ca"),
    ("sslpassword", "give a key without a password as tls_key"),
    ("replicaonly", "leave it out, as locks are always on the primary"),
    ("role", "leave it out, as locks are always on the primary"),
    ("sentineladdr", "name the Sentinels before the ?, separated by commas"),
    ("natmap", "write announced=10.0.0.5:6379=localhost:7001"),
];

/// What a parameter means to us.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Parameter {
    /// The parameter is one of ours, which has this name.
    Ours(&'static str),
    /// The parameter does not matter for locks.
    Idle,
    /// The parameter has the server's certificate checked.
    Checked,
    /// The parameter has any certificate accepted.
    Unchecked,
    /// The parameter asks for TLS.
    Encrypted,
}

/// A name in lower case, without `_` and `-`: clients write `socket_timeout` or `socketTimeout`.
pub(super) fn folded(name: &str) -> String {
    name.chars()
        .filter(|letter| !matches!(letter, '_' | '-'))
        .collect::<String>()
        .to_ascii_lowercase()
}

/// Finds out what a parameter means; `None` for one that nobody knows.
pub(super) fn read(name: &str, value: &str) -> Result<Option<Parameter>> {
    let name = folded(name);
    if let Some(ours) = OURS.iter().find(|ours| folded(ours) == name) {
        return Ok(Some(Parameter::Ours(ours)));
    }
    if let Some((_, ours)) = ALIASES.iter().find(|(alias, _)| *alias == name) {
        return Ok(Some(Parameter::Ours(ours)));
    }
    // Lettuce writes 10s, for an answer. A bare number may be meant for the wait for a lock.
    let is_lettuces = name == "timeout" && value.ends_with(|last: char| last.is_ascii_alphabetic());
    if IDLE.contains(&&*name) || is_lettuces {
        return Ok(Some(Parameter::Idle));
    }
    if let Some((known, advice)) = REFUSED.iter().find(|(known, _)| *known == name) {
        return Err(Error::invalid(
            format!("the URL's parameter {known} is not for locks"),
            advice,
        ));
    }
    let value = value.to_ascii_lowercase();
    let is_one_of = |values: &[&str]| values.contains(&&*value);
    if name == "ssl" || name == "tls" {
        return Ok(Some(if is_one_of(NO) { Parameter::Idle } else { Parameter::Encrypted }));
    }
    let Some((known, checked, unchecked)) = CHECKS.iter().find(|(known, ..)| *known == name) else {
        return Ok(None);
    };
    if is_one_of(checked) {
        return Ok(Some(Parameter::Checked));
    }
    if is_one_of(unchecked) {
        return Ok(Some(Parameter::Unchecked));
    }
    Err(Error::invalid(
        format!("the URL's parameter {known} has an unknown value"),
        "leave it out, as the server's certificate is always checked",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ours(name: &str) -> &'static str {
        match read(name, "1") {
            Ok(Some(Parameter::Ours(name))) => name,
            other => panic!("{name}: {other:?}"),
        }
    }

    #[test]
    fn each_name_is_known_once_and_as_it_is_compared() {
        let others = ALIASES.iter().map(|(name, _)| *name).chain(IDLE.iter().copied());
        let others = others.chain(CHECKS.iter().map(|(name, ..)| *name));
        let others: Vec<_> = others.chain(REFUSED.iter().map(|(name, _)| *name)).collect();
        let mut all: Vec<_> = OURS.iter().map(|name| folded(name)).collect();
        all.extend(others.iter().map(|name| folded(name)));
        assert!(others.iter().all(|name| folded(name) == **name));
        let count = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count);
        assert!(ALIASES.iter().all(|(_, ours)| OURS.contains(ours)));
    }

    #[test]
    fn what_decides_who_excludes_whom_is_understood_in_every_spelling() {
        for name in ["db", "DB", "database", "virtual_host"] {
            assert_eq!(ours(name), "db");
        }
        assert_eq!([ours("keyPrefix"), ours("key_prefix"), ours("Prefix")], ["prefix"; 3]);
        assert_eq!([ours("sentinelMasterId"), ours("master_name")], ["master"; 2]);
        assert_eq!([ours("ssl_ca_certs"), ours("tlsCa")], ["tls_ca"; 2]);
        for name in
            ["socket_timeout", "socketTimeout", "decode_responses", "dial_timeout", "family"]
        {
            assert_eq!(read(name, "x").unwrap(), Some(Parameter::Idle), "{name}");
        }
        assert_eq!(read("canary", "x").unwrap(), None);
        assert!(read("namespace", "a").unwrap_err().to_string().contains("prefix="));
    }

    #[test]
    fn who_wants_no_certificate_checked_is_told_from_who_does() {
        for (name, value, means) in [
            ("ssl_cert_reqs", "required", Parameter::Checked),
            ("ssl_cert_reqs", "CERT_REQUIRED", Parameter::Checked),
            ("ssl_cert_reqs", "optional", Parameter::Checked),
            ("ssl_cert_reqs", "none", Parameter::Unchecked),
            ("ssl_cert_reqs", "CERT_NONE", Parameter::Unchecked),
            ("ssl_check_hostname", "True", Parameter::Checked),
            ("ssl_check_hostname", "false", Parameter::Unchecked),
            ("verifyPeer", "NONE", Parameter::Unchecked),
            ("skip_verify", "false", Parameter::Checked),
            ("skip_verify", "true", Parameter::Unchecked),
            ("ssl", "true", Parameter::Encrypted),
        ] {
            assert_eq!(read(name, value).unwrap(), Some(means), "{name}={value}");
        }
        assert!(read("ssl_cert_reqs", "maybe").is_err());
    }
}
