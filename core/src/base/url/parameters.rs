//! Recognizes the URL parameters of other Redis clients, as one URL is often shared with them.
//! `docs/reference/urls.md` documents the same table.

use crate::base::error::{Error, Result};

/// Our own parameters, by the names that errors and the docs use.
const OWN_PARAMETERS: &[&str] = &[
    "addr",
    "announced",
    "danger_accept_invalid_certs",
    "danger_accept_unsafe_server",
    "db",
    "fence_retention",
    "master",
    "min_other_sentinels",
    "min_replicas",
    "password",
    "password_file",
    "prefix",
    "protocol",
    "recovery_pause",
    "sentinel_password",
    "sentinel_password_file",
    "sentinel_username",
    "tls_ca",
    "tls_cert",
    "tls_check_hostname",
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

/// Parameters that only tune another client's connections and timeouts. They are ignored, as they
/// don't change which clients exclude each other.
const IGNORED: &[&str] = &[
    // Parameters of redis-py.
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
    // Parameters of ioredis and node-redis.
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
    // Parameters of go-redis.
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
    // Parameters of Lettuce and of Ruby's clients.
    "libraryname",
    "libraryversion",
    "reconnectattempts",
    "reconnectdelay",
    "networktimeout",
];

/// Parameters that control certificate verification: the name, the values that turn verification on
/// (our default), and the values that turn it off.
const VERIFICATION_PARAMETERS: &[(&str, &[&str], &[&str])] = &[
    // Python's `ssl` treats "optional" as "required" on the client side, so we do too.
    (
        "sslcertreqs",
        &["required", "cert_required", "2", "optional", "cert_optional", "1"],
        &["none", "cert_none", "0"],
    ),
    ("sslcheckhostname", TRUE_VALUES, &[]),
    ("verifypeer", &["full", "true"], &["none", "false"]),
    ("rejectunauthorized", TRUE_VALUES, FALSE_VALUES),
    ("skipverify", FALSE_VALUES, TRUE_VALUES),
    ("insecureskipverify", FALSE_VALUES, TRUE_VALUES),
    ("tlsinsecureskipverify", FALSE_VALUES, TRUE_VALUES),
];
const TRUE_VALUES: &[&str] = &["true", "1", "yes", "t", "y"];
const FALSE_VALUES: &[&str] = &["false", "0", "no", "f", "n"];

/// Parameters that we must not ignore, and what to write instead.
const REFUSED: &[(&str, &str)] = &[
    ("namespace", "write prefix=NAME: with the colon"),
    (
        "timeout",
        "to limit the wait for a lock, give acquire a timeout; for the server, set connect_timeout \
         and response_timeout of the client (the command has --wait and --server-timeout)",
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
    /// The parameter is fencelock's own, or an alias of one. The value is its canonical name.
    Ours(&'static str),
    /// The parameter does not matter for locks.
    Ignored,
    /// The parameter turns certificate verification on.
    Checked,
    /// The parameter turns certificate verification off.
    Unchecked,
    /// The parameter turns only the check of the server's name off.
    AnyName,
    /// The parameter asks for TLS.
    Encrypted,
}

/// A name in lower case, without `_` and `-`: clients write `socket_timeout` or `socketTimeout`.
pub(super) fn normalize_name(name: &str) -> String {
    name.chars()
        .filter(|letter| !matches!(letter, '_' | '-'))
        .collect::<String>()
        .to_ascii_lowercase()
}

/// Classifies a parameter; `None` if it is unknown.
pub(super) fn read(name: &str, value: &str) -> Result<Option<Parameter>> {
    let name = normalize_name(name);
    if let Some(ours) = OWN_PARAMETERS.iter().find(|ours| normalize_name(ours) == name) {
        return Ok(Some(Parameter::Ours(ours)));
    }
    if let Some((_, ours)) = ALIASES.iter().find(|(alias, _)| *alias == name) {
        return Ok(Some(Parameter::Ours(ours)));
    }
    // Lettuce writes its response timeout with a unit (10s). A bare number may be meant as an acquire
    // timeout, and is rejected below.
    let is_lettuce_timeout =
        name == "timeout" && value.ends_with(|last: char| last.is_ascii_alphabetic());
    if IGNORED.contains(&&*name) || is_lettuce_timeout {
        return Ok(Some(Parameter::Ignored));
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
        return Ok(Some(if is_one_of(FALSE_VALUES) {
            Parameter::Ignored
        } else {
            Parameter::Encrypted
        }));
    }
    if name == "sslcheckhostname" && is_one_of(FALSE_VALUES)
        || name == "verifypeer" && value == "ca"
    {
        return Ok(Some(Parameter::AnyName));
    }
    let Some((known, checked, unchecked)) =
        VERIFICATION_PARAMETERS.iter().find(|(known, ..)| *known == name)
    else {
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
    fn parameter_names_are_unique_and_normalized() {
        let others = ALIASES.iter().map(|(name, _)| *name).chain(IGNORED.iter().copied());
        let others = others.chain(VERIFICATION_PARAMETERS.iter().map(|(name, ..)| *name));
        let others: Vec<_> = others.chain(REFUSED.iter().map(|(name, _)| *name)).collect();
        let mut all: Vec<_> = OWN_PARAMETERS.iter().map(|name| normalize_name(name)).collect();
        all.extend(others.iter().map(|name| normalize_name(name)));
        assert!(others.iter().all(|name| normalize_name(name) == **name));
        let count = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count);
        assert!(ALIASES.iter().all(|(_, ours)| OWN_PARAMETERS.contains(ours)));
    }

    #[test]
    fn aliases_map_to_our_parameters() {
        for name in ["db", "DB", "database", "virtual_host"] {
            assert_eq!(ours(name), "db");
        }
        assert_eq!([ours("keyPrefix"), ours("key_prefix"), ours("Prefix")], ["prefix"; 3]);
        assert_eq!([ours("sentinelMasterId"), ours("master_name")], ["master"; 2]);
        assert_eq!([ours("ssl_ca_certs"), ours("tlsCa")], ["tls_ca"; 2]);
        for name in
            ["socket_timeout", "socketTimeout", "decode_responses", "dial_timeout", "family"]
        {
            assert_eq!(read(name, "x").unwrap(), Some(Parameter::Ignored), "{name}");
        }
        assert_eq!(read("canary", "x").unwrap(), None);
        assert!(read("namespace", "a").unwrap_err().to_string().contains("prefix="));
    }

    #[test]
    fn verification_parameters_are_classified_by_value() {
        for (name, value, means) in [
            ("ssl_cert_reqs", "required", Parameter::Checked),
            ("ssl_cert_reqs", "CERT_REQUIRED", Parameter::Checked),
            ("ssl_cert_reqs", "optional", Parameter::Checked),
            ("ssl_cert_reqs", "none", Parameter::Unchecked),
            ("ssl_cert_reqs", "CERT_NONE", Parameter::Unchecked),
            ("ssl_check_hostname", "True", Parameter::Checked),
            ("ssl_check_hostname", "false", Parameter::AnyName),
            ("verifyPeer", "CA", Parameter::AnyName),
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
