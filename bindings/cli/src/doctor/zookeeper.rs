//! Checks the version of a `ZooKeeper` server, and the longest TTL that it grants.

use std::time::Duration;

use super::{Finding, Info, error_finding, ok_finding, warning};
use crate::duration::format_exact;

/// The first version with the fixes for ZOOKEEPER-4394 and ZOOKEEPER-4925.
const FIRST_SAFE_VERSION: [u32; 3] = [3, 9, 4];

pub(super) fn check_server(server: &str, info: &Info<'_>, ttl: Duration) -> Vec<Finding> {
    let mut findings = Vec::new();
    let version = info.get("zookeeper_version");
    if let Some(error) = info.get("error") {
        findings.push(warning(format!("{server} can't be checked: {error}"), ""));
        if version.is_none() {
            return findings;
        }
    }
    findings.push(check_version(server, version));
    let longest = info.get("max_session_ms").and_then(|ms| ms.parse().ok());
    findings.extend(longest.map(|ms| check_ttl(server, ttl, Duration::from_millis(ms))));
    findings
}

fn check_version(server: &str, version: Option<&str>) -> Finding {
    let parse = |text: &str| text.split('.').map(|part| part.parse().ok()).collect();
    let numbers: Option<Vec<u32>> = version.and_then(parse);
    match version.zip(numbers) {
        Some((version, numbers)) if numbers[..] >= FIRST_SAFE_VERSION[..] => {
            ok_finding(format!("{server} has version {version}"))
        }
        Some((version, _)) => error_finding(
            format!(
                "{server} has version {version}, which is unsafe: after a crash, the servers can \
                 disagree about their nodes, and two clients can hold one lock"
            ),
            "upgrade to ZooKeeper 3.9.4 or later",
        ),
        None => warning(
            format!("{server} does not report its version, and those before 3.9.4 are unsafe"),
            "add srvr to the server's 4lw.commands.whitelist, or check the version yourself",
        ),
    }
}

/// Checks whether the server would shorten the TTL. That is only a warning, as a client relies on
/// the TTL that the server grants.
fn check_ttl(server: &str, ttl: Duration, longest: Duration) -> Finding {
    let shown_ttl = format_exact(ttl);
    if ttl <= longest {
        return ok_finding(format!("{server} does not cut a TTL of {shown_ttl}"));
    }
    warning(
        format!(
            "{server} cuts a TTL of {shown_ttl} to {}, so leases survive only shorter outages",
            format_exact(longest)
        ),
        format!("set maxSessionTimeout={} on every server", ttl.as_millis()),
    )
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;

    fn levels(report: &str) -> Vec<Level> {
        let findings = check_server("x", &Info(report), Duration::from_secs(40));
        findings.iter().map(|found| found.level).collect()
    }

    #[test]
    fn versions_are_compared_by_their_numbers() {
        for (version, level) in [
            ("3.8.10", Level::Error),
            ("3.9.3", Level::Error),
            ("3.9.4", Level::Ok),
            ("3.10.0", Level::Ok),
            ("4.0", Level::Ok),
            ("unknown", Level::Warning),
        ] {
            assert_eq!(levels(&format!("zookeeper_version:{version}")), [level], "{version}");
        }
    }

    #[test]
    fn a_hidden_version_and_a_cut_ttl_are_warnings() {
        assert_eq!(levels("max_session_ms:40000"), [Level::Warning, Level::Ok]);
        assert_eq!(levels("max_session_ms:39999"), [Level::Warning, Level::Warning]);
    }

    #[test]
    fn a_server_that_fails_is_judged_by_what_it_has_reported() {
        assert_eq!(levels("error:down"), [Level::Warning]);
        assert_eq!(levels("zookeeper_version:3.8.0\nerror:down"), [Level::Warning, Level::Error]);
    }
}
