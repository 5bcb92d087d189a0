//! Runs the model checker: searches and random walks must break no rule, and each injected bug must be found.

use std::io::Write;

use fencelock_model::{
    Clients, Control, Report, Walks, controls, replay, report_broken_rule, searches, tally, walks,
};
use fencelock_reference::planted::HAS_MUTATIONS;
use fencelock_testserver::report::seed_or;
use libtest_mimic::{Arguments, Failed, Trial};

/// How many states to search in each setting, for native clients, for portable clients, and with
/// `FENCELOCK_LONG=1`, which makes a million in total.
const STATES: usize = 20_000;
const STATES_PORTABLE: usize = 8_000;
const STATES_LONG: usize = 40_000;
/// The search must find an injected bug within this many states.
const CONTROL_STATES: usize = 400_000;
/// How many random walks to run in each setting, for the same three cases.
const PATHS: u64 = 200;
const PATHS_PORTABLE: u64 = 100;
const PATHS_LONG: u64 = 300;

fn log(line: &str) {
    let _ = writeln!(std::io::stdout(), "model: {line}");
}

fn check_no_violation<'a>(reports: impl IntoIterator<Item = &'a Report>) -> Result<(), Failed> {
    match reports.into_iter().find(|report| report.found.is_some()) {
        Some(report) => Err(report.to_string().into()),
        None => Ok(()),
    }
}

fn log_report(report: &Report) {
    log(&report.to_string());
}

fn search_and_walk(clients: Clients) -> Result<(), Failed> {
    let is_long = std::env::var_os("FENCELOCK_LONG").is_some();
    let (enough, paths) = match clients {
        _ if is_long => (STATES_LONG, PATHS_LONG),
        Clients::Native => (STATES, PATHS),
        Clients::Portable => (STATES_PORTABLE, PATHS_PORTABLE),
    };
    let mut reports = searches(clients, enough, log_report);
    let states: u64 = reports.iter().map(|report| report.states).sum();
    let seed = seed_or(1);
    log(&format!("FENCELOCK_SEED={seed}"));
    let chosen = if is_long { Walks::All } else { Walks::BeyondSimulator };
    reports.extend(walks(clients, chosen, seed, paths, log_report));
    check_no_violation(&reports)?;
    log(&format!("{states} states in total, excluding random walks"));
    if states < 25 * enough as u64 {
        return Err("fewer states than requested".into());
    }
    let counts = tally(&reports);
    log(&format!("{counts:?}"));
    match counts.iter().find(|(what, count)| **count == 0 && clients.show(**what)) {
        Some((what, _)) => Err(format!("never seen with FENCELOCK_SEED={seed}: {what:?}").into()),
        None => Ok(()),
    }
}

fn control(control: Control, clients: Clients) -> Result<(), Failed> {
    let report = control.run(clients, CONTROL_STATES);
    let story = report.found.clone().ok_or_else(|| format!("not found: {report}"))?;
    let violation = story.violation.clone().ok_or("the path breaks no rule when replayed")?;
    log(&format!(
        "{} was caught by {:?} at depth {}, after {} states",
        control.name, violation.rule, report.depth, report.states
    ));
    if !control.caught_by.contains(&violation.rule) {
        return Err(story.to_string().into());
    }
    if let Some(bug) = control.planted_bug() {
        bug.report_found();
    }
    Ok(())
}

/// Paths that once broke a rule: the bug, the name of the setting, and the steps.
const REGRESSIONS: [(&str, &str, &str); 8] = [
    (
        "a late renewal keeps the lock after its release has expired unsent",
        "late renewals",
        "acquire:A1 execute:A.4 receive:A.4 advance slow-requests:A.2 advance advance \
         execute:A.6 release:A1 stall:A advance advance execute:A.2 acquire:B1 execute:B.4 resume:A \
         execute:A.8 receive:A.8 receive:B.4 advance",
    ),
    (
        "a resumed attempt overtakes the release of its own lease",
        "another library with the same token",
        "try:A1 execute:A.4 receive:A.4 advance accept:A1 execute:A.4 receive:A.4",
    ),
    (
        "the first request of a try_acquire arrives after the second got 'busy'",
        "two clients that cancel or drop their calls",
        "try:A1 execute:A.4 receive:A.4 release:A1 try:B1 reset:B.4 execute:B.2 execute:A.4 \
         receive:A.4 execute:B.4 receive:B.2",
    ),
    (
        "a slow request of a try_acquire arrives after its withdrawal",
        "two callers in one client, and a client that connects late",
        "try:B1 execute:B.2 receive:B.2 slow-requests:B.2 advance try:A1 execute:A.4 receive:A.4 \
         execute:B.4 receive:B.4 execute:B.4 release:A1 execute:A.4 execute:B.2 receive:A.4 \
         receive:B.4",
    ),
    (
        "a withdrawal on a new connection overtakes the engine's own request on the old one",
        "a cancel during a reconnect",
        "acquire:A1 execute:A.6 acquire:B1 execute:B.2 receive:B.2 execute:B.4 receive:B.4 \
         reset:B.2 giveup:B1 execute:B.6 receive:B.6 execute:B.8 receive:B.8 execute:B.6 \
         execute:B.6 receive:A.6 execute:B.2 receive:B.6 receive:B.6",
    ),
    (
        "the last cancel of a delayed request is lost with its connection",
        "a cancel during a reconnect",
        "acquire:A1 reset:A.6 execute:A.2 receive:A.2 release:A1 execute:A.2 receive:A.2 \
         execute:A.2 receive:A.2 execute:A.8 receive:A.8 execute:A.6 advance advance reset:A.2 \
         notice:A.2",
    ),
    (
        "the first request of a try_acquire arrives after its second was given up",
        "two clients, all faults within the guarantee",
        "try:A1 execute:A.4 receive:A.4 try:B1 reset:B.4 giveup:B1 execute:B.2 receive:B.2 \
         execute:B.2 receive:B.2 execute:B.2 receive:B.2 release:A1 execute:A.4 receive:A.4 \
         execute:B.4",
    ),
    (
        "a late message has a lease withdrawn whose release is under way",
        "two clients on a bad network",
        "acquire:A1 execute:A.4 receive:A.4 advance release:A1 acquire:B1 execute:B.4 execute:A.4 \
         receive:A.4 twice-replies:B.2 receive:B.2 receive:B.4 release:B1 execute:A.2 receive:A.2 \
         receive:B.2 execute:B.4 receive:B.4",
    ),
];

/// Paths that once broke a rule with portable clients, which have one connection each.
const REGRESSIONS_PORTABLE: [(&str, &str, &str); 2] = [
    (
        "a slow server keeps a lease longer than its holder and never gets the release",
        "leases that are not renewed",
        "acquire:A1 slow-requests:A.2 stall:A advance advance execute:A.2 receive:A.2 release:A1",
    ),
    (
        "a renewal is answered after the lease has ended and no loss is reported",
        "late renewals",
        "acquire:A1 execute:A.2 stall:A advance receive:A.2 execute:A.2 slow-replies:A.2 advance \
         receive:A.2 resume:A",
    ),
];

fn replay_regression(clients: Clients, setting: &str, words: &str) -> Result<(), Failed> {
    let story = replay(clients, setting, words)?;
    if story.violation.is_none() {
        return Ok(());
    }
    report_broken_rule(setting, &story, None);
    Err(story.to_string().into())
}

fn main() {
    let mut trials = Vec::new();
    for clients in Clients::ALL {
        let of = format!("{clients:?}").to_lowercase();
        let name = format!("{of}::every_path_and_random_walks");
        trials.push(Trial::test(name, move || search_and_walk(clients)));
        for one in controls().into_iter().filter(|one| one.can_be_in(clients)) {
            let kind = match one.planted_bug() {
                None => "control",
                Some(_) if HAS_MUTATIONS => "planted",
                // scripts/test/planted_bugs.py runs this control.
                Some(_) => continue,
            };
            let name = one.name.replace([' ', ','], "_");
            let run = move || control(one, clients);
            trials.push(Trial::test(format!("{of}::{kind}::{name}"), run));
        }
        let paths = match clients {
            Clients::Native => &REGRESSIONS[..],
            Clients::Portable => &REGRESSIONS_PORTABLE,
        };
        for &(what, setting, words) in paths {
            let name = what.replace([' ', ','], "_");
            let run = move || replay_regression(clients, setting, words);
            trials.push(Trial::test(format!("{of}::once_broken::{name}"), run));
        }
    }
    libtest_mimic::run(&Arguments::from_args(), trials).exit();
}
