//! Checks the configuration that a Redis server reports.

use std::time::Duration;

use fencelock::{Eviction, eviction, hazard};

use super::{Finding, Info, Level, error_finding, ok_finding, warning};
use crate::duration::format_setting;

/// The remedy for pub/sub messages that don't arrive.
pub(super) const SUBSCRIBE: &str = "let this user subscribe to channels that begin with fl:c: (ACL \
    SETUSER … &fl:c:*), and connect without a proxy";

/// The other remedy for a server without persistence, with its price.
const RECOVERY_PAUSE: &str = "\nor, for leaders and long jobs, add ?recovery_pause=30s (your longest \
    TTL) to the URL of all clients: holders then keep their leases, but no lock is granted for that \
    time after each restart or fail-over";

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
        format!("{allow}make sure that the server's maxmemory-policy is noeviction"),
    )
}

/// `pause` is the URL's `recovery_pause`.
pub(super) fn check_server(server: &str, info: &Info<'_>, pause: Option<Duration>) -> Vec<Finding> {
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
    findings.extend(check_durability(info, pause));
    findings
}

/// Checks whether locks outlast a full memory, a restart and the loss of the server.
fn check_durability(info: &Info<'_>, pause: Option<Duration>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let config = |name: &str, value: &str| config_remedy(info, name, value);
    findings.push(match eviction(info.0) {
        Eviction::Never => ok_finding("the server never evicts locks".to_owned()),
        Eviction::Untold => warning(
            "the server does not report whether it evicts keys when its memory is full: two \
             clients could then hold one lock"
                .to_owned(),
            "set the database's eviction policy to noeviction, in the provider's console",
        ),
        Eviction::By(policy) => warning(
            format!(
                "the server evicts keys when its memory is full ({policy}), also locks: two \
                 clients can then hold one lock"
            ),
            config("maxmemory-policy", "noeviction") + "\nor use another Redis for locks",
        ),
    });
    if let Some(pause) = pause {
        findings.push(ok_finding(format!(
            "leases outlast a restart or a fail-over if all clients set recovery_pause; no lock is \
             granted for {} after each",
            format_setting(pause)
        )));
    } else if info.get("aof_enabled") == Some("1") {
        findings.push(ok_finding("the server keeps locks when it restarts (AOF)".to_owned()));
    } else if info.get("aof_enabled").is_none() {
        findings.push(warning(
            "the server does not report whether it keeps locks when it restarts".to_owned(),
            "check the database's persistence in the provider's console".to_owned()
                + RECOVERY_PAUSE,
        ));
    } else {
        findings.push(warning(
            "the server forgets locks when it restarts: holders are then notified, and only the \
             fencing token rejects their late writes"
                .to_owned(),
            config("appendonly", "yes") + RECOVERY_PAUSE,
        ));
    }
    match info.get("connected_slaves").and_then(|count| count.parse::<u32>().ok()) {
        Some(0) | None => {}
        Some(count) => findings.push(ok_finding(format!(
            "{count} {}; with min_replicas=1, a lock outlives the loss of this server",
            if count == 1 { "replica" } else { "replicas" }
        ))),
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_may_lose_locks_get_a_warning_with_a_remedy() {
        let warned = |info: &str| {
            let findings = check_server("x", &Info(info), None);
            findings
                .iter()
                .filter(|found| found.level == Level::Warning && !found.remedy.is_empty())
                .count()
        };
        let safe = "redis_version:7.0.15\r\nmaxmemory:9\r\nmaxmemory_policy:noeviction\r\naof_enabled:1\r\n";
        assert_eq!(warned(safe), 0);
        assert_eq!(warned(&safe.replace("noeviction", "allkeys-lru")), 1);
        assert_eq!(warned(&format!("{safe}keeps_names:true\r\n")), 1);
        assert_eq!(warned(&safe.replace("maxmemory", "hidden")), 1);
        assert_eq!(warned(&safe.replace("aof_enabled:1", "aof_enabled:0")), 1);
    }

    #[test]
    fn kvrocks_is_not_called_redis() {
        let findings =
            check_server("x", &Info("kvrocks_version:2.14.0\r\nredis_version:4.0.0\r\n"), None);
        assert_eq!(findings[0].what, "x is a Kvrocks 2.14.0");
    }
}
