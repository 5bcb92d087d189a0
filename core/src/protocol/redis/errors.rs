//! Classifies a server's errors. Their wording differs between versions, and inside scripts.

use super::connection::broken;
use super::resp::{Reply, ServerError};
use crate::base::error::{Error, ErrorDetail, ErrorKind, Redirect};

/// The codes of a server that is temporarily unable to serve. None of them follows a grant.
const UNAVAILABLE: [&str; 8] =
    ["LOADING", "MASTERDOWN", "BUSY", "NOREPLICAS", "READONLY", "OOM", "MISCONF", "UNBLOCKED"];
/// The codes of a server that is not the primary, or not ready. Its host name may resolve to
/// another server by now.
const WRONG_SERVER: [&str; 3] = ["READONLY", "LOADING", "MASTERDOWN"];
const DENIED: [&str; 2] = ["NOAUTH", "WRONGPASS"];
/// The wording of a missing permission in a script, before and since Redis 7.2.
const MISSING_PERMISSION: [&str; 2] = ["The user executing the script", "ACL failure in script"];
const TOO_MANY_CLIENTS: &str = "max number of clients";
/// The wording of script errors that don't name their cause: a missing permission before Redis 7.2,
/// or a missing command.
const VAGUE_SCRIPT_ERRORS: [&str; 4] = [
    "can't run this command",
    "Unknown Redis command called",
    "Unknown command called",
    "command is not allowed from script",
];
/// Our code for commands that the server lacks in scripts.
const MISSING_COMMAND: &str = "NOCOMMAND";
/// Codes and words of further errors that a server gives in place of running a script.
const ERRORS_BEFORE_SCRIPT: (&[&str], &[&str]) = (
    &["NOAUTH", "WRONGPASS", "CROSSSLOT"],
    &[TOO_MANY_CLIENTS, "protected mode", "unknown command"],
);
/// Codes and words of errors at which our scripts stop before they change a lock.
const ERRORS_BEFORE_CHANGES: (&[&str], &[&str]) =
    (&["WRONGTYPE", "FENCELIMIT"], &["non deterministic"]);

/// The words before and behind a script's hash in an error: since Redis 7, in Redis 6.2, and in the
/// refusal of `EVALSHA`. Without an end, the rest only has the script's line or arguments.
const HASH_QUOTES: [(&str, Option<char>); 3] =
    [(" script: ", None), (" (call to f_", Some(')')), (", with args beginning with: ", None)];
/// The length of a script's SHA-1 hash.
const HASH_DIGITS: usize = 40;

/// What a connection knows about its server's kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Peer {
    /// The server is a cluster node.
    Shard,
    /// The server belongs to no cluster.
    Single,
    /// The server has not reported its kind.
    Unknown,
}

impl ServerError {
    /// Whether the error has this code. Redis 6.2 wraps the error of a command inside a script:
    /// "ERR Error running script (call to f_...): @`user_script:1`: -OOM command not allowed ...",
    /// WRONGTYPE without the dash. In a list of replies it says only "@`user_script`: 22: -READONLY
    /// You can't write ...".
    fn is(&self, code: &str) -> bool {
        // In a list of replies, a wrapped error does not even begin with ERR.
        let is_wrapped = self.code == "ERR" || self.code.starts_with("@user_script");
        self.code == code || is_wrapped && self.detail.split([' ', '-']).any(|word| word == code)
    }

    /// Whether the server does not know a script's hash: then nothing was executed.
    pub(super) fn is_unknown_script(&self) -> bool {
        self.code == "NOSCRIPT"
    }

    /// Whether the server has refused a script for one of its keys, without running it.
    pub(super) fn refuses_keys(&self) -> bool {
        self.code == "CROSSSLOT" || self.denies_key()
    }

    /// Whether the user may not access one of a script's keys, so the script did not run.
    fn denies_key(&self) -> bool {
        self.code == "NOPERM" && self.detail.contains("key") && self.is_refusal()
    }

    /// Whether the server does not accept the connection's login.
    pub(super) fn is_auth_error(&self) -> bool {
        DENIED.contains(&&*self.code)
    }

    /// Whether the server has refused a password because it has none.
    pub(super) fn is_unused_password(&self) -> bool {
        self.has_any(&[], &["without any password", "no password is set"])
    }

    /// Whether this error, as the reply to `AUTH`, is about the password.
    pub(super) fn refuses_password(&self) -> bool {
        self.has_any(&["WRONGPASS"], &["invalid password"]) || self.is_unused_password()
    }

    /// Whether a server gives this error in place of running a script.
    fn is_refusal(&self) -> bool {
        let is_call_denied = self.code == "NOPERM" && !self.detail.contains("_script");
        is_call_denied
            || self.redirect().is_some()
            || self.has_any(&UNAVAILABLE, &[])
            || self.has_any(ERRORS_BEFORE_SCRIPT.0, ERRORS_BEFORE_SCRIPT.1)
    }

    /// Whether another server may have the locks by now.
    pub(super) fn is_wrong_server(&self) -> bool {
        WRONG_SERVER.iter().any(|code| self.is(code))
    }

    /// Parses a cluster's redirect: `MOVED 3999 10.0.0.5:6381`, or `ASK` in the same form. An empty
    /// host means the host of the node that was asked.
    fn redirect(&self) -> Option<Redirect> {
        let target = || {
            let mut words = self.detail.split(' ');
            let slot = words.next()?.parse().ok()?;
            let (host, port) = words.next()?.rsplit_once(':')?;
            let host = if host == super::slots::NO_HOST_NAME { "" } else { host };
            Some((slot, (host.to_owned(), port.parse().ok()?)))
        };
        match &*self.code {
            "MOVED" => target().map(|(slot, to)| Redirect::Moved { slot, to }),
            "ASK" => target().map(|(_, to)| Redirect::Moving(to)),
            "TRYAGAIN" => Some(Redirect::Split),
            "CLUSTERDOWN" => Some(Redirect::Nowhere),
            _ => None,
        }
    }

    /// Whether this error, as the reply to `HELLO 3`, refuses RESP3. Proxies word that in many
    /// ways, so any error counts that is not about the user or the server's state.
    pub(super) fn refuses_resp3(&self) -> bool {
        let others = DENIED.iter().chain(&UNAVAILABLE).chain(&["NOPERM", "CLUSTERDOWN", "DENIED"]);
        !others.into_iter().any(|code| self.code == *code) && !self.is_server_full()
    }

    /// Whether the server has refused the connection at `maxclients`.
    pub(super) fn is_server_full(&self) -> bool {
        self.detail.contains(TOO_MANY_CLIENTS)
    }

    /// Whether the error is about a missing permission or command, but does not name it.
    pub(super) fn is_unnamed(&self) -> bool {
        VAGUE_SCRIPT_ERRORS.iter().any(|words| self.detail.contains(words))
    }

    /// Rewords the error as newer servers do, with the names that `diagnose.lua` found missing.
    pub(super) fn with_diagnosis(self, diagnosis: &Reply) -> Self {
        let Reply::List(names) = diagnosis else { return self };
        let names: Vec<_> = names.iter().filter_map(Reply::text).collect();
        if names.is_empty() {
            return self;
        }
        let absent: Vec<_> = names.iter().filter_map(|name| name.strip_prefix('!')).collect();
        if !absent.is_empty() {
            let detail = absent.join(", ").to_ascii_uppercase().replace('|', " ");
            return Self { code: MISSING_COMMAND.to_owned(), detail };
        }
        let detail = format!("no permissions to run the '{}' command", names.join(" "));
        Self { code: "NOPERM".to_owned(), detail }
    }

    /// The error's text without the hash of our script, which tells a user nothing.
    fn detail_without_hash(&self) -> String {
        let detail = &self.detail;
        for (start, end) in HASH_QUOTES {
            if let Some((before, rest)) = detail.rsplit_once(start)
                && let Some(hash) = rest.trim_start_matches(['\'', '`']).get(..HASH_DIGITS)
                && hash.bytes().all(|digit| digit.is_ascii_hexdigit())
            {
                let after = end.and_then(|end| rest.split_once(end)).map_or("", |(_, after)| after);
                return [before, after].concat();
            }
        }
        detail.clone()
    }
}

/// Formats the server's error without its final full stop, as it is quoted inside a sentence.
impl std::fmt::Display for ServerError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.code)?;
        match self.detail_without_hash().trim_end_matches('.') {
            "" => Ok(()),
            detail => write!(f, " {detail}"),
        }
    }
}

/// A known server error, with its explanation and advice.
struct KnownError {
    /// The codes of this error, as [`ServerError::is`] finds them.
    codes: &'static [&'static str],
    /// Parts of the error's text. An error matches if it has one of them, or one of the codes.
    words: &'static [&'static str],
    kind: ErrorKind,
    /// What has happened. `{error}` stands for the server's words, and `{detail}` for those without
    /// the code.
    what: &'static str,
    advice: &'static str,
}

/// The known errors. The first match wins: `READONLY` is also in [`UNAVAILABLE`], and a refused
/// login may match several entries.
const KNOWN_ERRORS: [KnownError; 17] = [
    KnownError {
        codes: &[],
        words: &["protected mode"],
        kind: ErrorKind::Denied,
        what: "the server is in protected mode: without a password, it accepts only connections \
               from its own machine",
        advice: "set a password on the server (requirepass), and write it in the URL: \
                 redis://:password@host",
    },
    KnownError {
        codes: &[],
        words: &[TOO_MANY_CLIENTS],
        kind: ErrorKind::Unavailable,
        what: "the server accepts no more connections (maxclients)",
        advice: "connect fewer clients, or raise maxclients on the server",
    },
    KnownError {
        codes: &["NOAUTH"],
        words: &[],
        kind: ErrorKind::Denied,
        what: "the server requires a password (NOAUTH)",
        advice: "write the password in the URL: redis://:password@host or \
                 redis://user:password@host",
    },
    KnownError {
        codes: &[],
        words: &["without any password"],
        kind: ErrorKind::Denied,
        what: "the client has a password, but the server has none",
        advice: "leave the password out, or set one on the server",
    },
    KnownError {
        codes: &["WRONGPASS"],
        words: &["invalid password"],
        kind: ErrorKind::Denied,
        what: "the server refused the login: {error}",
        advice: "check user and password; if the provider invented the user, write \
                 redis://:password@host; for Sentinels, set sentinel_password",
    },
    KnownError {
        codes: &["READONLY"],
        words: &[],
        kind: ErrorKind::Unavailable,
        what: "the server is a replica: {error}",
        advice: "during a fail-over, wait; otherwise name the primary or the Sentinels in the URL",
    },
    KnownError {
        codes: &["OOM"],
        words: &[],
        kind: ErrorKind::Unavailable,
        what: "the server can't serve at the moment: {error}",
        advice: "try again; if the server stays full, raise its memory limit or delete keys",
    },
    KnownError {
        codes: &UNAVAILABLE,
        words: &[],
        kind: ErrorKind::Unavailable,
        what: "the server can't serve at the moment: {error}",
        advice: "wait until the server has recovered, then try again",
    },
    KnownError {
        codes: &[],
        words: &["DB index"],
        kind: ErrorKind::Backend,
        what: "the server does not have this database: {error}",
        advice: "name an existing database (by default 0 to 15), or raise `databases` on the \
                 server (`cluster-databases` on a cluster)",
    },
    KnownError {
        codes: &[],
        words: &["SELECT is not allowed in cluster"],
        kind: ErrorKind::Backend,
        what: "a cluster has only database 0",
        advice: "leave the database out of the URL; to separate the locks of several services, \
                 give each a prefix",
    },
    KnownError {
        codes: &[],
        words: &["cluster support disabled"],
        kind: ErrorKind::Backend,
        what: "the server is not one of a cluster: {error}",
        advice: "leave +cluster out of the URL, or name a server of the cluster",
    },
    KnownError {
        codes: &[MISSING_COMMAND],
        words: &[],
        kind: ErrorKind::Backend,
        what: "the server allows no script to use {detail}, which locks need",
        advice: "allow the command on the server (rename-command, or the provider's list of \
                 commands), or use another server",
    },
    KnownError {
        codes: &[],
        words: &["non deterministic commands"],
        kind: ErrorKind::Backend,
        what: "the server replicates whole scripts (lua-replicate-commands no), so scripts can't \
               read its clock (TIME) and write",
        advice: "set lua-replicate-commands to yes, the default",
    },
    KnownError {
        codes: &[],
        words: &["looks like data"],
        kind: ErrorKind::Backend,
        what: "its key looks like data (no expiry, more than one word), so the key was not changed",
        advice: "if the key is a lock, delete it by hand (DEL)",
    },
    KnownError {
        codes: &["WRONGTYPE"],
        words: &[],
        kind: ErrorKind::Backend,
        what: WRONG_TYPE_MESSAGE,
        advice: "give the lock another name, in all programs that use it",
    },
    KnownError {
        codes: &["FENCELIMIT"],
        words: &[],
        kind: ErrorKind::Backend,
        what: "its fencing tokens have reached 2^53, so the lock was not granted",
        advice: "find out what wrote such a large token, then delete the lock's key that ends in \
                 :f, and the key that ends in watermark:fl:w",
    },
    KnownError {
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

    fn fill_template(&self, what: &str) -> String {
        what.replace("{error}", &self.to_string()).replace("{detail}", &self.detail)
    }
}

/// Converts a server's error into a caller's error.
pub(super) fn read(error: &ServerError) -> Error {
    if let Some(redirect) = error.redirect() {
        return Error::new(
            ErrorKind::Unavailable,
            format!("the cluster can't serve this lock now: {error}"),
            "check CLUSTER INFO and CLUSTER SHARDS: each slot needs a server, and an interrupted \
             move of slots has to be finished",
        )
        .with_redirect(redirect);
    }
    if error.has_any(&["NOPERM"], &MISSING_PERMISSION) {
        return lacks_permission(error);
    }
    match KNOWN_ERRORS.iter().find(|known| error.has_any(known.codes, known.words)) {
        Some(known) => Error::new(known.kind, error.fill_template(known.what), known.advice)
            .with_outage_code(UNAVAILABLE.into_iter().find(|code| error.is(code))),
        // An unknown error counts as retryable, as it may come from a proxy.
        None => {
            Error::new(ErrorKind::Backend, error.fill_template(UNKNOWN.0), UNKNOWN.1).retryable()
        }
    }
}

/// The error for the caller of a script. The server does not undo what a script wrote before it
/// failed, and a proxy may give any error after it has passed the request on. So the error is
/// ambiguous, unless our script stopped in time, its keys are refused, or a cluster's own server
/// redirects the request.
///
/// A request that must run only `once` can't be withdrawn. Its refusal is trusted to mean that
/// nothing ran, as the request could not be retried during an outage otherwise.
pub(super) fn from_script(error: &ServerError, peer: Peer, once: bool) -> Error {
    let redirect = error.redirect();
    let is_redirect = matches!(redirect, Some(Redirect::Moved { .. } | Redirect::Moving(_)));
    // A redirect is the only sign of a cluster whose node has not reported its kind.
    let may_be_cluster = peer == Peer::Shard || peer == Peer::Unknown && is_redirect;
    if redirect.is_some() && !may_be_cluster {
        let what = format!("the cluster behind the proxy can't serve this lock now: {error}");
        return Error::unavailable(what).maybe_done();
    }
    let is_undone = error.has_any(ERRORS_BEFORE_CHANGES.0, ERRORS_BEFORE_CHANGES.1)
        || error.refuses_keys()
        || peer == Peer::Shard && is_redirect
        || once && error.is_refusal();
    match read(error) {
        read if is_undone => read,
        read if error.is_refusal() => read.refused(),
        read => read.maybe_done(),
    }
}

/// The error of a connection whose login was accepted before. A new connection logs in again.
pub(super) fn expired_login(error: &ServerError) -> Error {
    Error::new(
        ErrorKind::Denied,
        format!("the connection's login has expired: {error}"),
        "try again; if the password or token changes, give credentials or a password_file",
    )
    .retryable()
}

/// Whether [`read`] has made this error from the refusal of a server at its `maxmemory`.
pub(super) fn is_out_of_memory(error: &Error) -> bool {
    error.outage_code() == Some("OOM")
}

/// Whether [`read`] has made this error from the reply to a hash that the server does not know.
pub(super) fn is_unknown_script(error: &Error) -> bool {
    error.what().contains("NOSCRIPT")
}

pub(super) fn unexpected_cluster() -> Error {
    Error::unavailable("the server is one of a cluster").with_redirect(Redirect::InCluster)
}

/// The error for a Unix socket that leads to a Sentinel or a cluster node, which need TCP hosts.
pub(crate) fn unsupported_socket() -> Error {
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
    .with_redirect(Redirect::Nowhere)
}

/// The error for a request that was interrupted by a fail-over, and may have reached only the old
/// primary.
pub(crate) fn taken_over() -> Error {
    broken("another server took over as the primary")
}

/// The error of a Sentinel without TLS that has a password: others could read it on the way.
pub(crate) fn plain_text_sentinel(sentinel: &dyn std::fmt::Display) -> Error {
    Error::new(
        ErrorKind::Denied,
        format!("{sentinel} does not speak TLS, so others could read its password on the way"),
        "name its TLS port, or leave sentinel_password out",
    )
}

/// The error of a Sentinel that does not say where the primary is.
pub(crate) fn from_sentinel(sentinel: &dyn std::fmt::Display, error: &ServerError) -> Error {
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
        "grant it by ACL SETUSER; docs/stores/redis-operations.md lists all under Permissions",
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

const WRONG_TYPE_MESSAGE: &str = "its key is not a lock (WRONGTYPE), so the key was not changed";

/// Whether the server has refused a request because the lock's key holds other data.
pub(crate) fn is_wrong_type_error(error: &Error) -> bool {
    error.kind() == ErrorKind::Backend && error.to_string().contains(WRONG_TYPE_MESSAGE)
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
        for code in UNAVAILABLE {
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
        for (line, redirect) in [
            ("MOVED 3999 10.0.0.5:6381", Redirect::Moved { slot: 3999, to: to("10.0.0.5") }),
            ("ASK 3999 fe80::1:6381", Redirect::Moving(to("fe80::1"))),
            ("MOVED 3999 :6381", Redirect::Moved { slot: 3999, to: to("") }),
            ("TRYAGAIN Multiple keys request", Redirect::Split),
        ] {
            assert_eq!(error(line).elsewhere(), Some(&redirect));
            assert_eq!(kind(line), ErrorKind::Unavailable);
        }
        let wrapped =
            "ERR Error running script (call to f_1): @user_script:1: -OOM command not allowed";
        assert_eq!(kind(wrapped), ErrorKind::Unavailable);
    }

    #[test]
    fn errors_leave_out_the_hash_of_a_script() {
        let hash = "0123456789abcdef0123456789abcdef01234567";
        for (line, kept) in [
            (
                "OOM command not allowed. script: HASH, on @user_script:22.",
                "OOM command not allowed;",
            ),
            ("ERR ACL failure in script: no script: HASH, on @user_script:1.", "in script: no)"),
            ("ERR Error running script (call to f_HASH): @user_script:1: -OOM full", "-OOM full;"),
            ("ERR unknown command 'EVALSHA', with args beginning with: 'HASH' '4' ", "'EVALSHA';"),
            (
                "ERR unknown command `EVALSHA`, with args beginning with: `HASH`, `4`, ",
                "`EVALSHA`;",
            ),
        ] {
            let text = error(&line.replace("HASH", hash)).to_string();
            assert!(text.contains(kept) && !text.contains(hash), "{text}");
        }
        let about_lock = error(&format!("NOPERM no permissions to access the '{hash}' key"));
        assert!(about_lock.to_string().contains(hash));
    }
}
