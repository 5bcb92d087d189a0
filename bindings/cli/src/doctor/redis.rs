//! Checks the configuration that a Redis server reports.

use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{Eviction, eviction, eviction_remedy, hazard};

use super::{Finding, Info, Level, error_finding, ok_finding, warning};
use crate::duration::format_setting;

/// The remedy for pub/sub messages that don't arrive.
pub(super) const SUBSCRIBE: &str = "let this user subscribe to channels that begin with fl:c: (ACL \
    SETUSER … &fl:c:*), and connect without a proxy";

/// The recovery pause that the URL chooses: the time after a restart or a fail-over in which no
/// lock is granted, so that holders can restore their leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    Default,
    Off,
    Chosen(Duration),
}

impl Pause {
    /// Reads a client's pause. Don't pass a read-only observer, which never makes the default
    /// pause.
    pub(super) fn of(client: &Client) -> Self {
        match client.recovery_pause() {
            Some(length) => Self::Chosen(length),
            None if client.makes_recovery_pause() => Self::Default,
            None => Self::Off,
        }
    }
}

/// Returns the remedy that changes a setting: a command to paste, or advice if CONFIG is forbidden.
fn config_remedy(info: &Info<'_>, name: &str, value: &str) -> String {
    let (Some("yes"), Some(command)) = (info.get("may_configure"), info.get("redis_cli")) else {
        return format!(
            "this user may not use CONFIG: ask the server's administrator to set {name} to \
             {value}; on a hosted server, set it in the provider's console (parameter group, or \
             the database's settings)"
        );
    };
    if info.get("config_file").is_none_or(str::is_empty) {
        return format!(
            "{command} CONFIG SET {name} {value}\nand start the server with --{name} {value}, as \
             it has no configuration file to keep the setting"
        );
    }
    format!("{command} CONFIG SET {name} {value} && {command} CONFIG REWRITE")
}

/// The finding for a failed `INFO`. Locks don't need it, and some hosted servers lack it.
pub(super) fn unreported(error: &str, is_refused: bool) -> Finding {
    let allow = if is_refused { "allow INFO to this user (+info), or " } else { "" };
    warning(
        format!("the server does not report its configuration: {error}"),
        format!("{allow}make sure that the server's maxmemory-policy is not allkeys-*"),
    )
}

pub(super) fn check_server(server: &str, info: &Info<'_>, pause: Pause) -> Vec<Finding> {
    let mut findings = Vec::new();
    // The other servers also report a version of Redis, which they imitate.
    let (name, version) = [("Valkey", "valkey_version"), ("Kvrocks", "kvrocks_version")]
        .into_iter()
        .find_map(|(name, field)| Some((name, info.get(field)?)))
        .unwrap_or_else(|| ("Redis", info.get("redis_version").unwrap_or("of an unknown version")));
    findings.push(ok_finding(format!("{server} is a {name} {version}")));
    if let Some(hazard) = hazard(info.0) {
        findings.push(Finding {
            level: Level::Error,
            what: format!("the server is {}", hazard.what),
            remedy: hazard.remedy.to_owned(),
        });
    }
    // Locks work without pub/sub, whose absence is reported by the check of `push` below.
    let refused = info.get("refused_commands").unwrap_or_default().split_whitespace();
    for command in refused.filter(|command| !command.contains("pub")) {
        findings.push(match command.strip_prefix('!') {
            Some(command) => error_finding(
                format!("scripts can't run {command} on this server, and locks need it"),
                "don't rename or disable the command, or use another server",
            ),
            None => error_finding(
                format!("this user may not run {command}, and locks need it"),
                &format!("allow it: ACL SETUSER … +{command}"),
            ),
        });
    }
    if info.get("push") == Some("false") {
        findings.push(warning("messages don't arrive, so waiters poll".to_owned(), SUBSCRIBE));
    }
    if info.get("keeps_names") == Some("true") {
        findings.push(warning(
            "each lock's name stays on the server for 7 days, as this may be a proxy for several \
             servers, or the user may not use the watermark's key"
                .to_owned(),
            "if you use many names, set a shorter time in the URL: ?fence_retention=1h",
        ));
    }
    findings.extend(check_writes(info));
    findings.push(check_eviction(info));
    findings.extend(check_restart(info, pause));
    match info.get("connected_slaves").and_then(|count| count.parse::<u32>().ok()) {
        Some(0) | None => {}
        Some(count) => findings.push(ok_finding(format!(
            "{count} {}; with min_replicas=1, a lock outlives the loss of this server",
            if count == 1 { "replica" } else { "replicas" }
        ))),
    }
    findings
}

/// Reports a server that has refused a write. Its memory in use proves nothing, as a cache is always at
/// its limit.
pub(super) fn check_writes(info: &Info<'_>) -> Option<Finding> {
    let code = info.get("refused_write")?;
    let (why, remedy) = match code {
        "OOM" => ("its memory is full", "raise maxmemory, or delete keys"),
        "NOREPLICAS" => ("it has too few replicas", "repair them, or lower min-replicas-to-write"),
        "MISCONF" => ("it can't write to its disk", "see the server's log"),
        "READONLY" => ("it is a replica", "name the primary or the Sentinels in the URL"),
        _ => return None,
    };
    Some(error_finding(format!("the server grants no lock, as {why} ({code})"), remedy))
}

/// Checks whether locks outlast a full memory.
fn check_eviction(info: &Info<'_>) -> Finding {
    match eviction(info.0) {
        Eviction::Never => ok_finding("the server never evicts locks".to_owned()),
        Eviction::Volatile(policy) => ok_finding(format!(
            "leases and done markers outlast eviction by {policy}; only a drop-in's lock with a \
             fixed expiry needs noeviction"
        )),
        Eviction::By(policy) => error_finding(
            format!(
                "the server evicts any key when its memory is full ({policy}), so two clients \
                 could hold one lock; by default, clients refuse to acquire there"
            ),
            &if policy.starts_with("allkeys-") {
                config_remedy(info, "maxmemory-policy", "noeviction")
                    + "\nor choose a volatile-* policy, or use another Redis for locks"
            } else {
                eviction_remedy(policy).to_owned()
            },
        ),
        Eviction::Untold => warning(
            "the server does not report its eviction policy: if that is allkeys-*, two clients can \
             hold one lock"
                .to_owned(),
            "make sure that the policy is noeviction or volatile-*, in the provider's console",
        ),
    }
}

/// Checks whether locks outlast a restart.
fn check_restart(info: &Info<'_>, pause: Pause) -> Vec<Finding> {
    let aof = info.get("aof_enabled");
    let turn_aof_on = config_remedy(info, "appendonly", "yes");
    let restore_pause = "remove recovery_pause=0 from the URL of all clients";
    let of_pause = match pause {
        Pause::Default => ok_finding(
            "after a restart or a fail-over, holders get a short head start to restore their leases"
                .to_owned(),
        ),
        Pause::Chosen(length) => ok_finding(format!(
            "leases outlast a restart or a fail-over if all clients set recovery_pause; no lock is \
             granted for {} after each",
            format_setting(length)
        )),
        Pause::Off if aof == Some("0") => {
            let what = "the recovery pause is off, and the server forgets locks when it restarts: \
                        two clients can then hold one lock";
            return vec![error_finding(what.to_owned(), &format!("{restore_pause}, or\n{turn_aof_on}"))];
        }
        Pause::Off => warning(
            "the recovery pause is off: if a restart or a fail-over loses the last writes, two \
             clients can hold one lock"
                .to_owned(),
            restore_pause,
        ),
    };
    let of_persistence = match aof {
        Some("1") => ok_finding("the server keeps locks when it restarts (AOF)".to_owned()),
        Some(_) => warning(
            "when it restarts, the server forgets what no running client restores, such as a \
             drop-in's lock with a fixed expiry, or the done marker of a process that has exited"
                .to_owned(),
            turn_aof_on,
        ),
        None => warning(
            "the server does not report whether it keeps locks when it restarts".to_owned(),
            "check the database's persistence in the provider's console",
        ),
    };
    vec![of_pause, of_persistence]
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAFE: &str =
        "redis_version:7.0.15\r\nmaxmemory:9\r\nmaxmemory_policy:noeviction\r\naof_enabled:1\r\n";

    /// The levels of the findings that are not `Ok`, each of which must have a remedy.
    fn problems(info: &str, pause: Pause) -> Vec<Level> {
        let mut findings = check_server("x", &Info(info), pause);
        findings.retain(|found| found.level != Level::Ok);
        assert!(findings.iter().all(|found| !found.remedy.is_empty()), "{findings:?}");
        findings.iter().map(|found| found.level).collect()
    }

    #[test]
    fn only_unsafe_settings_are_errors() {
        for (safe, other, expected) in [
            ("noeviction", "volatile-lru", None),
            ("noeviction", "allkeys-lru", Some(Level::Error)),
            ("9\r\nmaxmemory_policy:noeviction", "0\r\nmaxmemory_policy:allkeys-lru", None),
            ("noeviction", "other", Some(Level::Error)),
            ("maxmemory", "hidden", Some(Level::Warning)),
            ("aof_enabled:1", "aof_enabled:0", Some(Level::Warning)),
            ("redis_version", "keeps_names:true\r\nredis_version", Some(Level::Warning)),
            ("redis_version", "garnet_version", Some(Level::Error)),
        ] {
            let found = problems(&SAFE.replace(safe, other), Pause::Default);
            assert_eq!(found, Vec::from_iter(expected), "{other}");
        }
    }

    #[test]
    fn a_server_needs_the_pause_or_persistence() {
        let pause_of =
            |url| Pause::of(&Client::lazy(url, fencelock::ClientOptions::new()).unwrap());
        assert_eq!(pause_of("redis://h?db=1"), Pause::Default);
        let off = pause_of("redis://h?db=1&recoveryPause=0");
        assert_eq!(problems(SAFE, off), [Level::Warning]);
        assert_eq!(problems(&SAFE.replace("aof_enabled:1", "aof_enabled:0"), off), [Level::Error]);
    }

    #[test]
    fn kvrocks_is_not_called_redis() {
        let info = Info("kvrocks_version:2.14.0\r\nredis_version:4.0.0\r\n");
        let findings = check_server("x", &info, Pause::Default);
        assert_eq!(findings[0].what, "x is a Kvrocks 2.14.0");
    }
}
