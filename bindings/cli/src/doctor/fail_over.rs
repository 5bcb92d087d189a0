//! Checks whether Sentinels or a cluster replace a failed primary before its leases end.

use std::time::Duration;

use super::{Finding, Info, Level, ok_finding, warning};
use crate::duration::format_exact;

/// The time that a fail-over takes besides detecting the failure: to elect and promote a replica,
/// and for clients to renew there.
const PROMOTION_TIME: Duration = Duration::from_secs(2);

/// The setting that says how long a primary may be silent until it counts as failed.
struct Setting {
    name: &'static str,
    /// The servers that have the setting.
    servers: &'static str,
    /// How many times the setting's value may pass until enough servers agree on the failure.
    detection_factor: u32,
}

const SETTINGS: [Setting; 2] = [
    Setting { name: "down-after-milliseconds", servers: "Sentinel", detection_factor: 1 },
    // A node may wait for half the timeout before its ping, and again before it reports the silence.
    Setting { name: "cluster-node-timeout", servers: "node and replica", detection_factor: 2 },
];

/// Compares the slowest setting in the servers' reports with the TTL. Returns `None` if there are
/// neither Sentinels nor a cluster.
pub(super) fn check(reports: &[Info<'_>], ttl: Duration) -> Option<Finding> {
    SETTINGS.iter().find_map(|setting| {
        let values = reports.iter().filter_map(|info| info.get(setting.name));
        let values: Vec<Option<u64>> = values.map(|ms| ms.parse().ok()).collect();
        Some(match values.into_iter().max()? {
            Some(ms) => {
                let finding = setting.compare(Duration::from_millis(ms), ttl);
                let is_alone = |info: &Info<'_>| info.get("connected_slaves") == Some("0");
                if finding.level == Level::Ok && reports.iter().any(is_alone) {
                    let what = "a primary has no replica, so its leases end if it fails";
                    return Some(warning(what.to_owned(), "add a replica to each primary"));
                }
                finding
            }
            None => setting.unreadable(ttl),
        })
    })
}

impl Setting {
    fn compare(&self, value: Duration, ttl: Duration) -> Finding {
        let fail_over = value * self.detection_factor + PROMOTION_TIME;
        // Just before its renewal, a lease has two thirds of its TTL left.
        let shortest_ttl = fail_over * 3 / 2;
        let facts = format!(
            "{} is {}, so a fail-over takes up to {}",
            self.name,
            format_exact(value),
            format_exact(fail_over)
        );
        let shown_ttl = format_exact(ttl);
        if ttl >= shortest_ttl {
            return ok_finding(format!(
                "{facts}: a lease with a TTL of {shown_ttl} outlasts it, if every {} has that \
                 setting",
                self.servers
            ));
        }
        let outcome = if value >= ttl { "ends" } else { "may end" };
        let longer_ttl = format!(
            "use a TTL of {} or more; doctor --ttl checks yours",
            format_exact(shortest_ttl)
        );
        warning(
            format!("{facts}: a lease with a TTL of {shown_ttl} {outcome} in it"),
            match self.advice(ttl) {
                Some(advice) => format!("{advice}\nor {longer_ttl}"),
                None => longer_ttl,
            },
        )
    }

    fn unreadable(&self, ttl: Duration) -> Finding {
        warning(
            format!(
                "{} can't be read, as the server hides it or refuses CONFIG GET: a lease with a \
                 TTL of {} may end in a fail-over",
                self.name,
                format_exact(ttl)
            ),
            self.advice(ttl).unwrap_or_else(|| "use a longer TTL".to_owned()),
        )
    }

    /// Names the highest value, in whole seconds, that keeps leases with this TTL. Below a second,
    /// a short stall would start a fail-over, so there is no advice.
    fn advice(&self, ttl: Duration) -> Option<String> {
        let detection = (ttl.saturating_mul(2) / 3).saturating_sub(PROMOTION_TIME);
        let seconds = (detection / self.detection_factor).as_secs();
        let Self { name, servers, .. } = self;
        (seconds > 0).then(|| format!("set {name} to {seconds}000 or less on every {servers}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(reports: &[&str], ttl_ms: u64) -> Option<Finding> {
        let reports: Vec<_> = reports.iter().map(|report| Info(report)).collect();
        check(&reports, Duration::from_millis(ttl_ms))
    }

    #[test]
    fn a_fail_over_has_to_fit_into_two_thirds_of_the_ttl() {
        for (report, shortest_ttl_ms) in [
            ("down-after-milliseconds:30000", 48_000),
            ("down-after-milliseconds:4500", 9_750),
            ("cluster-node-timeout:15000", 48_000),
            ("cluster-node-timeout:2000", 9_000),
        ] {
            let level = |ttl_ms| finding(&[report], ttl_ms).unwrap().level;
            assert_eq!(level(shortest_ttl_ms), Level::Ok, "{report}");
            assert_eq!(level(shortest_ttl_ms - 1), Level::Warning, "{report}");
        }
    }

    #[test]
    fn the_slowest_node_counts() {
        let reports = ["cluster-node-timeout:900", "cluster-node-timeout:15000"];
        let found = finding(&reports, 10_000).unwrap();
        assert!(found.what.starts_with("cluster-node-timeout is 15 s,"), "{found:?}");
        assert!(found.remedy.starts_with("set cluster-node-timeout to 2000 "), "{found:?}");
    }

    #[test]
    fn a_very_short_ttl_gets_no_advice_to_lower_the_setting() {
        let found = finding(&["down-after-milliseconds:500"], 2_000).unwrap();
        assert!(found.remedy.starts_with("use a TTL of 3.75 s "), "{found:?}");
    }

    #[test]
    fn a_primary_without_a_replica_gets_a_warning() {
        let found = finding(&["cluster-node-timeout:900\r\nconnected_slaves:0"], 10_000).unwrap();
        assert!(found.level == Level::Warning && found.what.contains("no replica"), "{found:?}");
    }

    #[test]
    fn a_single_server_has_no_finding() {
        assert!(finding(&["redis_version:7.0.15"], 10_000).is_none());
    }
}
