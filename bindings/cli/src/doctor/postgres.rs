//! Checks the configuration that a PostgreSQL server reports.

use super::{Finding, Info, error_finding, ok_finding, warning};
use crate::conditions::Conditions;
use crate::output::escape_controls;

/// The remedy for notifications that don't arrive.
pub(super) const WITHOUT_POOLER: &str = "connect to the server itself, or give fencelock a pool of its own: renewals need a free session";
const GRANT: &str = "as the owner of the schema or the database, run: fencelock postgres-schema --grant ROLE | psql -v ON_ERROR_STOP=1 URL";
const PREPARE_SUBSCRIBERS: &str = "publish only your own tables, or prepare each subscriber (docs/stores/postgres-operations.md) and then run: fencelock postgres-schema | psql -v ON_ERROR_STOP=1 URL";
/// How full the NOTIFY queue must be for a warning. The server itself warns from this level, too.
const FULL_QUEUE_PERCENT: u64 = 50;

pub(super) fn check_server(server: &str, info: &Info<'_>) -> Vec<Finding> {
    let text = |name| info.get(name).unwrap_or_default();
    let number = |name| text(name).parse::<u64>().unwrap_or(0);
    let has_schema = text("schema_version") != "0";
    let schema = if has_schema {
        format!("with version {} of the schema", text("schema_version"))
    } else {
        "without the schema".to_owned()
    };
    let mut findings = vec![ok_finding(format!(
        "{server} is a PostgreSQL {} {schema}, reached {} TLS",
        text("postgres_version"),
        if text("encrypted") == "true" { "by" } else { "without" }
    ))];
    findings.extend(check_schema(info));
    if text("fsync") == "off" {
        findings.push(error_finding(
            "fsync is off: after a power cut, two clients can hold one lock".to_owned(),
            "ALTER SYSTEM SET fsync = on; SELECT pg_reload_conf();",
        ));
    }
    let (open, most) = (number("connections"), number("max_connections"));
    let queue = number("notify_queue_percent");
    let warnings = [
        (
            text("push") != "true",
            "a pooler passes no messages on: waiters ask each 100 ms, and a holder notices a forced \
             release at its next renewal"
                .to_owned(),
            WITHOUT_POOLER,
        ),
        (
            text("autovacuum") == "off",
            "autovacuum is off: the tables of locks grow with every acquire".to_owned(),
            "ALTER SYSTEM SET autovacuum = on; SELECT pg_reload_conf();",
        ),
        (
            open * 10 >= most * 9,
            format!("{open} of {most} connections are in use, and each client needs one"),
            "raise max_connections, or connect through a pooler",
        ),
        (
            queue >= FULL_QUEUE_PERCENT,
            format!("the server's NOTIFY queue is {queue} % full: from 90 % on, waiters have to poll"),
            "end the transaction of the session that listens and does not read; the server's log names it",
        ),
        (
            text("published") == "true",
            "a publication has the tables of locks: a subscriber without them stops".to_owned(),
            "publish your own schemas only (FOR TABLES IN SCHEMA), or install this one on each subscriber",
        ),
    ];
    let applying = warnings.into_iter().filter(|(applies, ..)| *applies);
    findings.extend(applying.map(|(_, what, remedy)| warning(what, remedy)));
    findings.push(ok_finding(format!(
        "after a crash or a fail-over, no lock is granted for {} ms, the longest TTL so far",
        number("longest_ms")
    )));
    findings
}

/// Checks that the schema is installed, complete, current, and accessible to this role.
fn check_schema(info: &Info<'_>) -> Vec<Finding> {
    let text = |name| info.get(name).unwrap_or_default();
    let [version, newest] =
        ["schema_version", "client_schema_version"].map(|name| text(name).parse::<u32>().ok());
    if version == Some(0) {
        return vec![if text("published") == "true" {
            let what = "no client installs the schema, as its tables would be published";
            error_finding(what.to_owned(), PREPARE_SUBSCRIBERS)
        } else if text("may_install") == "true" {
            ok_finding("the first client installs the schema".to_owned())
        } else {
            error_finding("this role may not install the schema".to_owned(), GRANT)
        }];
    }
    let mut findings = Vec::new();
    if text("may_lock") == "false" {
        findings.push(error_finding("this role lacks permissions to take locks".to_owned(), GRANT));
    }
    let install = format!(
        "as the role {}, run: fencelock postgres-schema | psql -v ON_ERROR_STOP=1 URL",
        text("owner")
    );
    if version < newest {
        let cost = if version < Some(4) {
            "a long transaction slows locks down"
        } else {
            "locks cost the server more"
        };
        findings.push(warning(format!("the schema is older than this program's: {cost}"), install));
    } else if version == newest && !text("missing").is_empty() {
        findings.push(error_finding(format!("the schema lacks {}", text("missing")), &install));
    }
    findings
}

/// A warning for the pause, for each lock that a transaction keeps, and for each long transaction.
pub(super) fn check_conditions(conditions: &Conditions) -> Vec<Finding> {
    let wait = "wait so long: holders claim their leases back meanwhile";
    let pause = conditions.pause.iter().map(|pause| warning(pause.to_string(), wait));
    let kept = conditions.kept.iter().map(|(name, keeper)| {
        warning(
            format!("{}: {}", escape_controls(name), keeper.describe_blocking()),
            keeper.remedy(),
        )
    });
    let long = conditions.long.iter().map(|long| warning(long.to_string(), long.remedy()));
    pause.chain(kept).chain(long).collect()
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;

    #[test]
    fn each_risk_is_one_warning() {
        let fine = "push:true\nfsync:on\nautovacuum:on\nmax_connections:100\nconnections:9\n\
            notify_queue_percent:1\npublished:false\nschema_version:4\nclient_schema_version:4";
        let warned = |info: &str| {
            check_server("x", &Info(info))
                .iter()
                .filter(|found| found.level == Level::Warning)
                .count()
        };
        assert_eq!(warned(fine), 0);
        for (good, bad) in [
            ("push:true", "push:false"),
            ("vacuum:on", "vacuum:off"),
            (":9", ":95"),
            ("percent:1", "percent:60"),
            ("published:false", "published:true"),
            ("\nschema_version:4", "\nschema_version:2"),
        ] {
            assert_eq!(warned(&fine.replace(good, bad)), 1, "{bad}");
        }
    }
}
