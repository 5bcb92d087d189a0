//! `make model`: millions of states, and random walks. `model [STATES-PER-SETTING [SEED [PATHS]]]`.

use std::io::Write;
use std::process::ExitCode;

use fencelock_model::{Clients, Report, Walks, searches, tally, walks};
use fencelock_testserver::report::seed_or;

fn print_line(line: &str) {
    // If stdout is closed, there is nowhere to report that.
    let _ = writeln!(std::io::stdout(), "model: {line}");
}

fn main() -> ExitCode {
    let mut numbers = std::env::args().skip(1).filter_map(|word| word.parse::<u64>().ok());
    let enough = numbers.next().and_then(|number| usize::try_from(number).ok()).unwrap_or(400_000);
    let seed = numbers.next().unwrap_or_else(|| seed_or(1_000_000));
    let paths = numbers.next().unwrap_or(20_000);
    let mut broken = false;
    for clients in Clients::ALL {
        print_line(&format!("{clients:?} clients"));
        broken |= search(clients, enough, seed, paths);
    }
    ExitCode::from(u8::from(broken))
}

/// Runs all searches and walks. Returns whether a rule was broken.
fn search(clients: Clients, enough: usize, seed: u64, paths: u64) -> bool {
    let print_report = |report: &Report| print_line(&report.to_string());
    let mut reports = searches(clients, enough, print_report);
    let states: u64 = reports.iter().map(|report| report.states).sum();
    let transitions: u64 = reports.iter().map(|report| report.transitions).sum();
    reports.extend(walks(clients, Walks::All, seed, paths, print_report));
    print_line(&format!(
        "{states} states and {transitions} transitions in total, excluding random walks"
    ));
    for (what, count) in tally(&reports) {
        print_line(&format!("{count:>10} {what:?}"));
    }
    reports.iter().any(|report| report.found.is_some())
}
