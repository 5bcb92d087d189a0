//! `fencelock doctor`: whether this server can keep the promise, what is missing, and what mends it.

mod postgres;
mod probe;
mod redis;

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Args;
use fencelock::{DEFAULT_TTL, Error};
use serde_json::json;

use crate::Server;
use crate::conditions::{Info, Watch};
use crate::duration::{measured, shown};
use crate::exit::Failure;
use crate::output::{print, print_json};

/// The lock that is inspected, and with `--probe` taken for a moment.
const PROBE: &str = "fencelock-doctor";
const ROUNDS: usize = 50;
/// With a shorter TTL, a slow server could cost the probe its lease.
const SHORTEST_TTL: Duration = Duration::from_secs(1);

/// The options of `fencelock doctor`.
#[derive(Args, Debug)]
pub(crate) struct Doctor {
    /// Print JSON, for programs: one line for each finding
    #[arg(long)]
    json: bool,
    /// Also take the lock fencelock-doctor, and measure it. This writes to the store as any client
    /// does, and creates or migrates it
    #[arg(long)]
    probe: bool,
    #[command(flatten)]
    server: Server,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    Good,
    Warning,
    Wrong,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Self::Good => "ok",
            Self::Warning => "warning",
            Self::Wrong => "error",
        }
    }
}

/// One thing that was looked at.
#[derive(Debug)]
struct Finding {
    level: Level,
    what: String,
    /// What to do; empty if that is nothing.
    remedy: String,
}

fn good(what: String) -> Finding {
    Finding { level: Level::Good, what, remedy: String::new() }
}

fn warning(what: String, remedy: impl Into<String>) -> Finding {
    Finding { level: Level::Warning, what, remedy: remedy.into() }
}

fn wrong(what: String, remedy: &str) -> Finding {
    Finding { level: Level::Wrong, what, remedy: remedy.to_owned() }
}

impl Doctor {
    pub(crate) fn carry_out(self) -> Result<u8, Failure> {
        let begun = Instant::now();
        let client = if self.probe { self.server.connect() } else { self.server.observe() }?;
        let mut findings = vec![good(format!(
            "connected to {} in {}",
            client.server(),
            measured(begun.elapsed())
        ))];
        let is_postgres = client.server().starts_with("postgres:");
        let (mut ttl, mut has_store) = (DEFAULT_TTL, true);
        if let Some(path) = client.server().strip_prefix("file:")
            && matches!(std::fs::exists(path), Ok(false))
        {
            let remedy = "check the URL; the first client creates the file";
            findings.push(warning(format!("{path} does not exist yet"), remedy));
            has_store = false;
        }
        match client.server_info() {
            Ok(said) => {
                for (server, info) in said {
                    let judge = if is_postgres { postgres::judge } else { redis::judge };
                    let info = Info(&info);
                    findings.extend(judge(&server, &info));
                    findings.extend(judge_clock(&info));
                    if is_postgres {
                        let conditions = Watch::thorough().settle(&client);
                        findings.extend(postgres::judge_conditions(&conditions));
                    }
                    has_store = info.get("schema_version") != Some("0");
                    // PostgreSQL's pause after a crash is the longest TTL that it has ever seen.
                    if let Some(pause) = info.get("longest_ms").and_then(|ms| ms.parse().ok()) {
                        ttl = Duration::from_millis(pause).clamp(SHORTEST_TTL, DEFAULT_TTL);
                    }
                }
            }
            Err(error) if is_postgres => findings.push(wrong(error.to_string(), "")),
            // Locks need no INFO, and some hosted servers lack it.
            Err(error) => findings.push(warning(
                format!("the server does not report its configuration: {error}"),
                "allow INFO to this user (+info), or make sure that the server's maxmemory-policy \
                 is noeviction",
            )),
        }
        let measurements = if self.probe {
            probe::probe(&client, ttl, is_postgres)
        } else if !has_store {
            Ok(Vec::new())
        } else {
            timed("a lock is inspected", || client.inspect(PROBE).map(drop)).map(|one| vec![one])
        };
        match measurements {
            Ok(found) => findings.extend(found),
            Err(error) => findings.push(wrong(error.to_string(), "")),
        }
        for Finding { level, what, remedy } in &findings {
            if self.json {
                print_json(&json!({"level": level.name(), "what": what, "remedy": remedy}));
            } else {
                // Each on a line of its own: a command is to be copied whole.
                print(&format!("{:<8} {what}", level.name()));
                remedy.lines().for_each(|line| print(&format!("         → {line}")));
            }
        }
        Ok(u8::from(findings.iter().any(|finding| finding.level == Level::Wrong)))
    }
}

/// Measures an operation several times.
fn timed(what: &str, operation: impl Fn() -> Result<(), Error>) -> Result<Finding, Error> {
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        let begun = Instant::now();
        operation()?;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    let (median, slowest) = (measured(times[ROUNDS / 2]), measured(times[ROUNDS - 1]));
    Ok(good(format!("{what} in {median} (the slowest of {ROUNDS}: {slowest})")))
}

/// Compares the clock of a server, which has just reported it, with ours.
fn judge_clock(info: &Info<'_>) -> Option<Finding> {
    let theirs = Duration::from_micros(info.get("server_time_usec")?.parse().ok()?);
    let apart = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.abs_diff(theirs);
    Some(if apart < Duration::from_secs(5) {
        good("the server's clock agrees with this machine's".to_owned())
    } else {
        warning(
            format!(
                "the server's clock differs from this machine's by {}; leases don't depend on that",
                shown(apart)
            ),
            "synchronise both clocks by NTP",
        )
    })
}
