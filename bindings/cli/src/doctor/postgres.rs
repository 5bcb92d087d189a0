//! Judges what a PostgreSQL says of itself.

use super::{Finding, Info, good, warning, wrong};

/// The remedy for messages that don't arrive.
pub(super) const WITHOUT_POOLER: &str = "connect to the server itself, or give fencelock a pool of its own: renewals need a free session";
const GRANT: &str = "as the database's owner, run: fencelock postgres-schema --grant ROLE | psql -v ON_ERROR_STOP=1 URL";
/// A transaction that is older, in seconds, keeps many dead rows.
const LONG_TRANSACTION: u64 = 600;

pub(super) fn judge(server: &str, info: &Info<'_>) -> Vec<Finding> {
    let text = |name| info.get(name).unwrap_or_default();
    let number = |name| text(name).parse::<u64>().unwrap_or(0);
    let has_schema = text("schema_version") != "0";
    let schema = if has_schema {
        format!("with version {} of the schema", text("schema_version"))
    } else {
        "without the schema".to_owned()
    };
    let mut findings = vec![good(format!(
        "{server} is a PostgreSQL {} {schema}, reached {} TLS",
        text("postgres_version"),
        if text("encrypted") == "true" { "by" } else { "without" }
    ))];
    if !has_schema && text("may_install") == "true" {
        findings.push(good("the first client installs the schema".to_owned()));
    } else if !has_schema {
        findings.push(wrong("this role may not install the schema".to_owned(), GRANT));
    } else if text("may_lock") == "false" {
        findings.push(wrong("this role lacks permissions to take locks".to_owned(), GRANT));
    }
    let (open, most) = (number("connections"), number("max_connections"));
    let (oldest, pause) = (number("oldest_transaction_s"), number("pause_ms"));
    let warnings = [
        (
            text("push") != "true",
            "a pooler passes no messages on: waiters ask each 100 ms, and a holder notices a forced \
             release at its next renewal"
                .to_owned(),
            WITHOUT_POOLER,
        ),
        (
            text("fsync") == "off",
            "fsync is off: after a power cut, two clients can hold one lock".to_owned(),
            "ALTER SYSTEM SET fsync = on; SELECT pg_reload_conf();",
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
            oldest > LONG_TRANSACTION,
            format!("a transaction has been open for {oldest} s: the tables of locks grow until it ends"),
            "find it in pg_stat_activity, and end it",
        ),
        (
            text("published") == "true",
            "a publication has the tables of locks: a subscriber without them stops".to_owned(),
            "publish your own schemas only (FOR TABLES IN SCHEMA), or install this one on each subscriber",
        ),
        (
            pause > 0,
            format!("the server has recovered from a crash or a fail-over, and grants no lock for {pause} ms"),
            "wait so long: holders claim their leases back meanwhile",
        ),
    ];
    let applying = warnings.into_iter().filter(|(applies, ..)| *applies);
    findings.extend(applying.map(|(_, what, remedy)| warning(what, remedy)));
    findings.push(good(format!(
        "after a crash or a fail-over, no lock is granted for {} ms, the longest TTL so far",
        number("longest_ms")
    )));
    findings
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;

    #[test]
    fn each_risk_is_one_warning() {
        let fine = "push:true\nfsync:on\nautovacuum:on\nmax_connections:100\nconnections:9\n\
            oldest_transaction_s:1\npublished:false\npause_ms:0";
        let warned = |info: &str| {
            judge("x", &Info(info)).iter().filter(|found| found.level == Level::Warning).count()
        };
        assert_eq!(warned(fine), 0);
        for (good, bad) in [
            ("push:true", "push:false"),
            ("fsync:on", "fsync:off"),
            ("vacuum:on", "vacuum:off"),
            (":9", ":95"),
            ("_s:1", "_s:999"),
            ("published:false", "published:true"),
            ("_ms:0", "_ms:5"),
        ] {
            assert_eq!(warned(&fine.replace(good, bad)), 1, "{bad}");
        }
    }
}
