//! `fencelock doctor`: checks whether a server can keep the guarantees, and says how to fix it.

mod fail_over;
mod kubernetes;
mod postgres;
mod probe;
mod redis;
mod sentinels;
mod zookeeper;

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Args;
use fencelock::blocking::Client;
use fencelock::{ClientOptions, DEFAULT_TTL, Error, ErrorKind};
use serde_json::json;
use tracing::subscriber::NoSubscriber;

use self::redis::Pause;
use crate::Server;
use crate::conditions::{ConditionWatcher, Info};
use crate::duration::{self, format_duration, format_latency};
use crate::exit::Failure;
use crate::output::{print, print_json};

/// The lock that is inspected, and with `--probe` taken for a moment.
const PROBE_LOCK: &str = "fencelock-doctor";
const ROUNDS: usize = 50;
/// With a shorter TTL, a slow server could cost the probe its lease.
const SHORTEST_TTL: Duration = Duration::from_secs(1);

/// The options of `fencelock doctor`.
#[derive(Args, Debug)]
pub(crate) struct Doctor {
    /// Print JSON, for programs: one line for each finding
    #[arg(long)]
    json: bool,
    /// Also take the lock fencelock-doctor, check that it excludes other clients, and measure it.
    /// This writes to the store as any client does, and creates or migrates it
    #[arg(long)]
    probe: bool,
    /// The TTL of your locks, to compare with the time that Sentinels or a cluster need for a
    /// fail-over, or with the server's limit; by default that of the libraries, 10s
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    ttl: Option<Duration>,
    #[command(flatten)]
    server: Server,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    Ok,
    /// Locks seem to be safe, but something is slow, fragile or hidden.
    Warning,
    /// Locks don't work, or two clients can hold one. The command then exits with 1.
    Error,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

/// The result of one check.
#[derive(Debug)]
struct Finding {
    level: Level,
    what: String,
    /// How to fix the problem; empty if there is nothing to do.
    remedy: String,
}

fn ok_finding(what: String) -> Finding {
    Finding { level: Level::Ok, what, remedy: String::new() }
}

fn warning(what: String, remedy: impl Into<String>) -> Finding {
    Finding { level: Level::Warning, what, remedy: remedy.into() }
}

fn error_finding(what: String, remedy: &str) -> Finding {
    Finding { level: Level::Error, what, remedy: remedy.to_owned() }
}

fn check_pause(ttl: Option<Duration>, pause: Option<Duration>) -> Option<Finding> {
    let what = "--ttl is longer than recovery_pause, so such locks are refused";
    (ttl? > pause?).then(|| error_finding(what.to_owned(), "raise recovery_pause for all clients"))
}

fn check_store_exists(server: &str) -> Option<Finding> {
    let path = crate::store::missing_file(server)?;
    let remedy = "check the URL; the first client creates the file";
    Some(warning(format!("{path} does not exist yet"), remedy))
}

impl Doctor {
    pub(crate) fn execute(self) -> Result<u8, Failure> {
        let begun = Instant::now();
        let client = if self.probe { self.server.connect() } else { self.server.observe() }?;
        let mut findings = vec![ok_finding(format!(
            "connected to {} in {}",
            client.server(),
            format_latency(begun.elapsed())
        ))];
        let is_postgres = client.server().starts_with("postgres:");
        let is_kubernetes = client.server().starts_with("kubernetes");
        let is_zookeeper = client.server().starts_with("zookeeper");
        let user_ttl = self.ttl.unwrap_or(DEFAULT_TTL);
        let pause = client.recovery_pause();
        let pause_kind = self.server.quietly(|| Ok(Pause::of(&self.server.connect_lazily()?)))?;
        let mut ttl = pause.unwrap_or(DEFAULT_TTL).min(DEFAULT_TTL);
        let mut has_store = crate::store::missing_file(&client.server()).is_none();
        findings.extend(check_pause(self.ttl, pause));
        findings.extend(check_store_exists(&client.server()));
        match client.server_info() {
            Ok(reports) => {
                for (server, info) in &reports {
                    let info = Info(info);
                    if let Some(error) = info.get("info_error") {
                        findings.push(redis::unreported(error, true));
                        findings.extend(redis::check_writes(&info));
                        continue;
                    }
                    findings.extend(if is_postgres {
                        postgres::check_server(server, &info)
                    } else if is_kubernetes {
                        kubernetes::check_server(server, &info)
                    } else if is_zookeeper {
                        zookeeper::check_server(server, &info, user_ttl)
                    } else {
                        redis::check_server(server, &info, pause_kind)
                    });
                    findings.extend(check_clock(&info));
                    if is_postgres {
                        let found = ConditionWatcher::thorough().settle(&client);
                        findings.extend(postgres::check_conditions(&found));
                        findings.extend(found.describe_unlisted().map(|what| warning(what, "")));
                    }
                    // A Role with `resourceNames` doesn't let the account read the probe's lock.
                    has_store =
                        info.get("schema_version") != Some("0") && info.get("only_names").is_none();
                    // PostgreSQL's pause after a crash is the longest TTL that it has ever seen.
                    if let Some(pause) = info.get("longest_ms").and_then(|ms| ms.parse().ok()) {
                        ttl = Duration::from_millis(pause).clamp(SHORTEST_TTL, DEFAULT_TTL);
                    }
                }
                let reports: Vec<_> = reports.iter().map(|(_, info)| Info(info)).collect();
                findings.extend(fail_over::check(&reports, user_ttl));
                if reports.iter().any(sentinels::are_used) {
                    findings.push(sentinels::compare(&self.server, &self.server.url()?));
                }
            }
            Err(error) if is_postgres || is_kubernetes || is_zookeeper => {
                findings.push(error_finding(error.to_string(), ""));
            }
            Err(error) => {
                let is_refused = error.kind() != ErrorKind::Unavailable;
                findings.push(redis::unreported(&error.to_string(), is_refused));
            }
        }
        if self.probe {
            let rival = || further_client(&self.server.url()?, self.server.options());
            findings.extend(probe::probe(&client, &rival, ttl));
        } else if has_store {
            let measured = measure("a lock is inspected", || client.inspect(PROBE_LOCK).map(drop));
            findings.push(measured.unwrap_or_else(|error| error_finding(error.to_string(), "")));
        }
        self.report(&findings);
        Ok(u8::from(findings.iter().any(|finding| finding.level == Level::Error)))
    }

    fn report(&self, findings: &[Finding]) {
        for Finding { level, what, remedy } in findings {
            if self.json {
                print_json(&json!({"level": level.name(), "what": what, "remedy": remedy}));
            } else {
                // Each remedy gets its own line, so that a command can be copied whole.
                print(&format!("{:<8} {what}", level.name()));
                remedy.lines().for_each(|line| print(&format!("         → {line}")));
            }
        }
    }
}

/// Creates a client that connects at its first use, without repeating the warnings about its URL.
fn further_client(url: &str, options: ClientOptions) -> Result<Client, Error> {
    tracing::subscriber::with_default(NoSubscriber::new(), || Client::lazy(url, options))
}

/// Runs an operation [`ROUNDS`] times, and reports the median and the slowest time.
fn measure(what: &str, operation: impl Fn() -> Result<(), Error>) -> Result<Finding, Error> {
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        let begun = Instant::now();
        operation()?;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    let (median, slowest) = (format_latency(times[ROUNDS / 2]), format_latency(times[ROUNDS - 1]));
    Ok(ok_finding(format!("{what} in {median} (the slowest of {ROUNDS}: {slowest})")))
}

/// Compares the clock of a server, which has just reported it, with ours.
fn check_clock(info: &Info<'_>) -> Option<Finding> {
    let theirs = Duration::from_micros(info.get("server_time_usec")?.parse().ok()?);
    let apart = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.abs_diff(theirs);
    Some(if apart < Duration::from_secs(5) {
        ok_finding("the server's clock agrees with this machine's".to_owned())
    } else {
        warning(
            format!(
                "the server's clock differs from this machine's by {}; leases don't depend on that",
                format_duration(apart)
            ),
            "synchronise both clocks by NTP",
        )
    })
}
