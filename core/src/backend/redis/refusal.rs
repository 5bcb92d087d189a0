//! Reads what a server's errors mean. Their words differ by version, and within scripts.

use super::resp::{Reply, ServerError};
use super::wire::broken;
use crate::base::error::{Elsewhere, Error, ErrorDetail, ErrorKind};

/// Codes of a server that can't serve just now. None of them means granted.
const NOT_NOW: [&str; 8] =
    ["LOADING", "MASTERDOWN", "BUSY", "NOREPLICAS", "READONLY", "OOM", "MISCONF", "UNBLOCKED"];
/// Codes of a server that is not the one that has the locks, or not yet: the server's name may lead
/// to another one by now.
const ANOTHER_SERVER: [&str; 3] = ["READONLY", "LOADING", "MASTERDOWN"];
const DENIED: [&str; 2] = ["NOAUTH", "WRONGPASS"];
/// The words of a missing permission in a script, before and since Redis 7.2.
const LACKING: [&str; 2] = ["The user executing the script", "ACL failure in script"];
const TOO_MANY: &str = "max number of clients";
/// Before Redis 7.2, a script's error does not name the missing permission, and for a command that
/// is missing it does not name the command.
const UNNAMED: [&str; 4] = [
    "can't run this command",
    "Unknown Redis command called",
    "Unknown command called",
    "command is not allowed from script",
];
/// Our code for commands that the server lacks in scripts.
const ABSENT: &str = "NOCOMMAND";
/// Codes and words of further errors that come before a script has changed a lock.
const BEFORE_CHANGES: (&[&str], &[&str]) = (
    &["NOAUTH", "WRONGPASS", "CROSSSLOT", "WRONGTYPE", "FENCELIMIT"],
    &[TOO_MANY, "protected mode", "unknown command", "non deterministic", "looks like data"],
);

impl ServerError {
    /// Whether the error has this code. Redis 6.2 wraps the error of a command inside a script:
    /// "ERR Error running script (call to f_...): @`user_script:1`: -OOM command not allowed ...",
    /// WRONGTYPE without the dash. In a list of answers it says only "@`user_script`: 22: -READONLY
    /// You can't write ...".
    fn is(&self, code: &str) -> bool {
        // In a list of answers, a wrapped error does not even begin with ERR.
        let is_wrapped = self.code == "ERR" || self.code.starts_with("@user_script");
        self.code == code || is_wrapped && self.detail.split([' ', '-']).any(|word| word == code)
    }

    /// Whether the server does not know a script's hash: then nothing was executed.
    pub(super) fn is_unknown_script(&self) -> bool {
        self.code == "NOSCRIPT"
    }

    /// Whether the server does not accept the connection's login.
    pub(super) fn is_about_login(&self) -> bool {
        DENIED.contains(&&*self.code)
    }

    /// Whether a script that ends with this error may have changed a lock. The server does not
    /// undo what a script wrote before it failed, and a proxy may fail after it has passed the
    /// request on. So this is true unless the error is known to come first.
    pub(super) fn may_follow_changes(&self) -> bool {
        let is_call_denied = self.code == "NOPERM" && !self.detail.contains("_script");
        let is_refusal = is_call_denied
            || self.elsewhere().is_some()
            || self.has_any(&NOT_NOW, &[])
            || self.has_any(BEFORE_CHANGES.0, BEFORE_CHANGES.1);
        !is_refusal
    }

    /// Whether the error is one with which a cluster refuses a request for the moment.
    pub(super) fn is_of_unsettled_cluster(&self) -> bool {
        matches!(self.elsewhere(), Some(Elsewhere::Split | Elsewhere::Nowhere))
    }

    /// Whether another server may have the locks by now.
    pub(super) fn is_of_another_server(&self) -> bool {
        ANOTHER_SERVER.iter().any(|code| self.is(code))
    }

    /// Where the lock is, if a cluster's server says that it does not have it:
    /// `MOVED 3999 10.0.0.5:6381`, or `ASK` in the same form. Without a host it is the one that was
    /// asked.
    fn elsewhere(&self) -> Option<Elsewhere> {
        let target = || {
            let mut words = self.detail.split(' ');
            let slot = words.next()?.parse().ok()?;
            let (host, port) = words.next()?.rsplit_once(':')?;
            let host = if host == super::slots::NO_HOST_NAME { "" } else { host };
            Some((slot, (host.to_owned(), port.parse().ok()?)))
        };
        match &*self.code {
            "MOVED" => target().map(|(slot, to)| Elsewhere::Moved { slot, to }),
            "ASK" => target().map(|(_, to)| Elsewhere::Moving(to)),
            "TRYAGAIN" => Some(Elsewhere::Split),
            "CLUSTERDOWN" => Some(Elsewhere::Nowhere),
            _ => None,
        }
    }

    /// Whether a server refuses RESP3, if it was asked for that. Proxies have many words for it, so
    /// it is any error that is not about the user or the server's state.
    pub(super) fn is_about_protocol(&self) -> bool {
        let others = DENIED.iter().chain(&NOT_NOW).chain(&["NOPERM", "CLUSTERDOWN", "DENIED"]);
        !others.into_iter().any(|code| self.code == *code) && !self.detail.contains(TOO_MANY)
    }

    /// Whether the server kept to itself which permission or command is missing.
    pub(super) fn is_unnamed(&self) -> bool {
        UNNAMED.iter().any(|saying| self.detail.contains(saying))
    }

    /// This error in the words of later servers, which name what is missing. The answer to a
    /// diagnosis says that.
    pub(super) fn named(self, diagnosis: &Reply) -> Self {
        let Reply::List(names) = diagnosis else { return self };
        let names: Vec<_> = names.iter().filter_map(Reply::text).collect();
        if names.is_empty() {
            return self;
        }
        let absent: Vec<_> = names.iter().filter_map(|name| name.strip_prefix('!')).collect();
        if !absent.is_empty() {
            let detail = absent.join(", ").to_ascii_uppercase().replace('|', " ");
            return Self { code: ABSENT.to_owned(), detail };
        }
        let detail = format!("no permissions to run the '{}' command", names.join(" "));
        Self { code: "NOPERM".to_owned(), detail }
    }
}

/// Shows what the server said, without the full stop at its end, as our text goes on.
impl std::fmt::Display for ServerError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.code)?;
        match self.detail.trim_end_matches('.') {
            "" => Ok(()),
            detail => write!(f, " {detail}"),
        }
    }
}

/// An error that is known, and what to do about it.
struct Known {
    /// The codes of this error, as [`ServerError::is`] finds them.
    codes: &'static [&'static str],
    /// Parts of its text. The error fits if it has one of them, or one of the codes.
    words: &'static [&'static str],
    kind: ErrorKind,
    /// What has happened. `{error}` stands for the server's words, and `{detail}` for those without
    /// the code.
    what: &'static str,
    advice: &'static str,
}

/// The errors that we know. The first that fits counts: `READONLY` is also one of the codes of
/// [`NOT_NOW`], and a refused login may have the words of several.
const KNOWN: [Known; 15] = [
    Known {
        codes: &[],
        words: &["protected mode"],
        kind: ErrorKind::Denied,
        what: "the server is in protected mode: without a password, it accepts only connections \
               from its own machine",
        advice: "set a password on the server (requirepass), and write it in the URL: \
                 redis://:password@host",
    },
    Known {
        codes: &[],
        words: &[TOO_MANY],
        kind: ErrorKind::Unavailable,
        what: "the server accepts no more connections (maxclients)",
        advice: "connect fewer clients, or raise maxclients on the server",
    },
    Known {
        codes: &["NOAUTH"],
        words: &[],
        kind: ErrorKind::Denied,
        what: "the server requires a password (NOAUTH)",
        advice: "write the password in the URL: redis://:password@host or \
                 redis://user:password@host",
    },
    Known {
        codes: &[],
        words: &["without any password"],
        kind: ErrorKind::Denied,
        what: "the URL has a password, but the server has none",
        advice: "leave the password out of the URL, or set one on the server",
    },
    Known {
        codes: &["WRONGPASS"],
        words: &["invalid password"],
        kind: ErrorKind::Denied,
        what: "the server refused the login: {error}",
        advice: "check user and password; if the provider invented the user, write \
                 redis://:password@host; for Sentinels, set sentinel_password",
    },
    Known {
        codes: &["READONLY"],
        words: &[],
        kind: ErrorKind::Unavailable,
        what: "the server is a replica: {error}",
        advice: "during a fail-over, wait; otherwise name the primary or the Sentinels in the URL",
    },
    Known {
        codes: &NOT_NOW,
        words: &[],
        kind: ErrorKind::Unavailable,
        what: "the server can't serve at the moment: {error}",
        advice: "wait until the server has recovered, then try again",
    },
    Known {
        codes: &[],
        words: &["DB index"],
        kind: ErrorKind::Backend,
        what: "the server does not have this database: {error}",
        advice: "name an existing database (by default 0 to 15), or raise `databases` on the \
                 server (`cluster-databases` on a cluster)",
    },
    Known {
        codes: &[],
        words: &["SELECT is not allowed in cluster"],
        kind: ErrorKind::Backend,
        what: "a cluster has only database 0",
        advice: "leave the database out of the URL; to separate the locks of several services, \
                 give each a prefix",
    },
    Known {
        codes: &[ABSENT],
        words: &[],
        kind: ErrorKind::Backend,
        what: "the server allows no script to use {detail}, which locks need",
        advice: "allow the command on the server (rename-command, or the provider's list of \
                 commands), or use another server",
    },
    Known {
        codes: &[],
        words: &["non deterministic commands"],
        kind: ErrorKind::Backend,
        what: "the server replicates whole scripts (lua-replicate-commands no), so scripts can't \
               read its clock (TIME) and write",
        advice: "set lua-replicate-commands to yes, the default",
    },
    Known {
        codes: &[],
        words: &["looks like data"],
        kind: ErrorKind::Backend,
        what: "its key looks like data (no expiry, more than one word), so the key was not changed",
        advice: "if the key is a lock, delete it by hand (DEL)",
    },
    Known {
        codes: &["WRONGTYPE"],
        words: &[],
        kind: ErrorKind::Backend,
        what: NO_LOCK,
        advice: "give the lock another name, or set a prefix for the client",
    },
    Known {
        codes: &["FENCELIMIT"],
        words: &[],
        kind: ErrorKind::Backend,
        what: "its fencing tokens have reached 2^53, so the lock was not granted",
        advice: "find out what wrote such a large token, then delete the key that ends in :f",
    },
    Known {
        codes: &[],
        words: &["unknown command"],
        kind: ErrorKind::Backend,
        what: UNKNOWN.0,
        advice: UNKNOWN.1,
    },
];

/// What has happened and what to do, for an error that we don't know.
const UNKNOWN: (&str, &str) = (
    "the server answered with an error: {error}",
    "look up the error in the server's documentation",
);

impl ServerError {
    fn has_any(&self, codes: &[&str], words: &[&str]) -> bool {
        codes.iter().any(|code| self.is(code))
            || words.iter().any(|word| self.detail.contains(word))
    }

    fn fill(&self, what: &str) -> String {
        what.replace("{error}", &self.to_string()).replace("{detail}", &self.detail)
    }
}

/// The error for a caller.
pub(super) fn read(error: &ServerError) -> Error {
    if let Some(elsewhere) = error.elsewhere() {
        return Error::new(
            ErrorKind::Unavailable,
            format!("the cluster can't serve this lock now: {error}"),
            "check CLUSTER INFO and CLUSTER SHARDS: each slot needs a server, and an interrupted \
             move of slots has to be finished",
        )
        .with_elsewhere(elsewhere);
    }
    if error.has_any(&["NOPERM"], &LACKING) {
        return lacks_permission(error);
    }
    match KNOWN.iter().find(|known| error.has_any(known.codes, known.words)) {
        Some(known) => Error::new(known.kind, error.fill(known.what), known.advice),
        // The error may pass, as far as we know: it may be the word of a proxy.
        None => Error::new(ErrorKind::Backend, error.fill(UNKNOWN.0), UNKNOWN.1).may_pass(),
    }
}

/// A cluster's error from a server that is not part of one. A proxy has sent it, possibly after it
/// passed the request on.
pub(super) fn of_proxied_cluster(error: &ServerError) -> Error {
    Error::unavailable(format!("the cluster behind the proxy can't serve this lock now: {error}"))
        .maybe_done()
}

/// The error of a connection whose login was accepted before. A new connection logs in again.
pub(super) fn of_expired_login(error: &ServerError) -> Error {
    Error::new(
        ErrorKind::Denied,
        format!("the connection's login has expired: {error}"),
        "try again; if the password or token changes, keep it current in a password_file",
    )
    .may_pass()
}

pub(super) fn of_cluster() -> Error {
    Error::unavailable("the server is one of a cluster").with_elsewhere(Elsewhere::InCluster)
}

/// The error of a Unix socket that leads to a Sentinel or a cluster: for the other servers, we need
/// their hosts.
pub(crate) fn of_unix_socket() -> Error {
    Error::new(
        ErrorKind::Unsupported,
        "the Unix socket belongs to a Sentinel, or to one server of a cluster",
        "name the hosts and ports in the URL: redis://host1:26379,host2:26379",
    )
}

/// The error of a lock whose slot no server of the cluster has.
pub(crate) fn no_server() -> Error {
    Error::new(
        ErrorKind::Unavailable,
        "no server of the cluster has the slot of this lock",
        "check CLUSTER INFO and CLUSTER SHARDS: each of the 16384 slots needs a server",
    )
    .with_elsewhere(Elsewhere::Nowhere)
}

/// The error of a request that may have reached the old primary only.
pub(crate) fn taken_over() -> Error {
    broken("another server took over as the primary")
}

/// The error of a Sentinel without TLS that has a password: others could read it on the way.
pub(crate) fn of_overheard_sentinel(sentinel: &dyn std::fmt::Display) -> Error {
    Error::new(
        ErrorKind::Denied,
        format!("{sentinel} does not speak TLS, so others could read its password on the way"),
        "name its TLS port, or leave sentinel_password out",
    )
}

/// The error of a Sentinel that does not say where the primary is.
pub(crate) fn of_sentinel(sentinel: &dyn std::fmt::Display, error: &ServerError) -> Error {
    if error.detail.contains("without any password configured") {
        return Error::new(
            ErrorKind::Denied,
            format!("{sentinel} has no password"),
            "leave sentinel_password out of the URL, or set one on the Sentinel",
        );
    }
    if DENIED.contains(&&*error.code) {
        return Error::new(
            ErrorKind::Denied,
            format!("{sentinel} refused the login: {error}"),
            "set sentinel_password in the URL, and sentinel_username if there is a user",
        );
    }
    if error.detail.contains("unknown command") {
        return Error::new(
            ErrorKind::Unsupported,
            format!("{sentinel} is not a Sentinel: {error}"),
            "name one server in the URL, or the hosts and ports of Sentinels (usually 26379)",
        );
    }
    read(error)
}

fn lacks_permission(error: &ServerError) -> Error {
    let what = match missing_rules(&error.detail) {
        Some(rules) => format!("the user lacks the permission {rules} ({error})"),
        None => format!("the user lacks a permission ({error})"),
    };
    Error::new(
        ErrorKind::Denied,
        what,
        "grant it by ACL SETUSER; docs/operations.md lists all permissions under Permissions",
    )
    .with_detail(ErrorDetail::NoPermission)
}

/// The ACL rules that would have to be added.
fn missing_rules(detail: &str) -> Option<String> {
    if let Some((_, rest)) = detail.split_once("run the '") {
        let (names, _) = rest.split_once("' command")?;
        return Some(format!("+{}", names.replace(' ', " +")));
    }
    if detail.contains("channel") {
        return Some("&fl:c:*".to_owned());
    }
    let key = detail.contains("access a key") || detail.contains("of the keys");
    key.then(|| "~* (or ~ and a pattern for the lock's key, and for {key}:fl:*)".to_owned())
}

const NO_LOCK: &str = "its key is not a lock (WRONGTYPE), so the key was not changed";

/// Whether the server has refused a request because the lock's key holds other data.
#[cfg(not(target_family = "wasm"))]
pub(crate) fn is_no_lock(error: &Error) -> bool {
    error.kind() == ErrorKind::Backend && error.to_string().contains(NO_LOCK)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(line: &str) -> Error {
        let (code, detail) = line.split_once(' ').unwrap();
        read(&ServerError { code: code.to_owned(), detail: detail.to_owned() })
    }

    #[test]
    fn errors_of_the_server_have_kinds() {
        let kind = |line: &str| error(line).kind();
        for line in ["NOAUTH Authentication required.", "NOPERM no", "WRONGPASS invalid"] {
            assert_eq!(kind(line), ErrorKind::Denied, "{line}");
        }
        for code in NOT_NOW {
            assert_eq!(kind(&format!("{code} x")), ErrorKind::Unavailable, "{code}");
        }
        assert_eq!(kind("WRONGTYPE Operation"), ErrorKind::Backend);
        let wrapped = "ERR Error running script (call to f_1): @user_script:1: WRONGTYPE Operation";
        assert_eq!(kind(wrapped), ErrorKind::Backend);
        for lacking in [
            "ERR The user executing the script can't run this command or subcommand",
            "ERR ACL failure in script: User u has no permissions to run the 'get' command",
        ] {
            assert_eq!(kind(lacking), ErrorKind::Denied);
        }
        assert_eq!(error("ERR x").elsewhere(), None);
        let to = |host: &str| (host.to_owned(), 6381);
        for (line, elsewhere) in [
            ("MOVED 3999 10.0.0.5:6381", Elsewhere::Moved { slot: 3999, to: to("10.0.0.5") }),
            ("ASK 3999 fe80::1:6381", Elsewhere::Moving(to("fe80::1"))),
            ("MOVED 3999 :6381", Elsewhere::Moved { slot: 3999, to: to("") }),
            ("TRYAGAIN Multiple keys request", Elsewhere::Split),
        ] {
            assert_eq!(error(line).elsewhere(), Some(&elsewhere));
            assert_eq!(kind(line), ErrorKind::Unavailable);
        }
        let wrapped =
            "ERR Error running script (call to f_1): @user_script:1: -OOM command not allowed";
        assert_eq!(kind(wrapped), ErrorKind::Unavailable);
    }
}
