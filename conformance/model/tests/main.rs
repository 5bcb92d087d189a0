//! A million states without a broken rule, random walks beyond, and each bug on purpose found.

use std::io::Write;

use fencelock_model::{
    Clients, Control, Report, controls, postgres, replay, report_broken_rule, searches, tally,
    walks,
};
use fencelock_testserver::report::seed_or;
use libtest_mimic::{Arguments, Failed, Trial};

/// How many states each setting is searched for, at least, and with one connection for each client. `FENCELOCK_LONG=1` asks for
/// a million in all.
const ENOUGH: usize = 20_000;
const ENOUGH_PORTABLE: usize = 8_000;
const ENOUGH_LONG: usize = 40_000;
/// How many states a bug on purpose may take to be found.
const CONTROL: usize = 400_000;
/// How many random paths each setting has, likewise.
const PATHS: u64 = 200;
const PATHS_PORTABLE: u64 = 100;
const PATHS_LONG: u64 = 300;

fn say(line: &str) {
    let _ = writeln!(std::io::stdout(), "model: {line}");
}

fn clean<'a>(reports: impl IntoIterator<Item = &'a Report>) -> Result<(), Failed> {
    match reports.into_iter().find(|report| report.found.is_some()) {
        Some(report) => Err(report.to_string().into()),
        None => Ok(()),
    }
}

fn tell(report: &Report) {
    say(&report.to_string());
}

fn everything(clients: Clients) -> Result<(), Failed> {
    let (enough, paths) = match clients {
        _ if std::env::var_os("FENCELOCK_LONG").is_some() => (ENOUGH_LONG, PATHS_LONG),
        Clients::Native => (ENOUGH, PATHS),
        Clients::Portable => (ENOUGH_PORTABLE, PATHS_PORTABLE),
    };
    let mut reports = searches(clients, enough, tell);
    let states: u64 = reports.iter().map(|report| report.states).sum();
    let seed = seed_or(1);
    say(&format!("FENCELOCK_SEED={seed}"));
    reports.extend(walks(clients, seed, paths, tell));
    clean(&reports)?;
    say(&format!("{states} states in all, random walks apart"));
    if states < 25 * enough as u64 {
        return Err("fewer states than were asked for".into());
    }
    let counts = tally(&reports);
    say(&format!("{counts:?}"));
    match counts.iter().find(|(what, count)| **count == 0 && clients.show(**what)) {
        Some((what, _)) => Err(format!("never seen with FENCELOCK_SEED={seed}: {what:?}").into()),
        None => Ok(()),
    }
}

fn control(control: Control, clients: Clients) -> Result<(), Failed> {
    let report = control.run(clients, CONTROL);
    let story = report.found.clone().ok_or_else(|| format!("not found: {report}"))?;
    let violation = story.violation.clone().ok_or("it breaks no rule when told again")?;
    say(&format!(
        "{} was caught by {:?} at depth {}, after {} states",
        control.name, violation.rule, report.depth, report.states
    ));
    if control.caught_by.contains(&violation.rule) { Ok(()) } else { Err(story.to_string().into()) }
}

/// Paths that broke a rule once, with the bug that they showed.
const ONCE_BROKEN: [(&str, &str, &str); 6] = [
    (
        "the first request of a try_acquire arrives after the second was told 'busy'",
        "two who change their minds",
        "try:A1 execute:A.4 receive:A.4 release:A1 try:B1 reset:B.4 execute:B.6 receive:B.6 \
         execute:B.6 execute:A.4 receive:A.4 execute:B.4 receive:B.6",
    ),
    (
        "a slow request of a try_acquire arrives after its withdrawal",
        "two of one process, and one who connects late",
        "try:B1 execute:B.2 receive:B.2 slow-requests:B.2 advance try:A1 execute:A.4 receive:A.4 \
         execute:B.4 receive:B.4 execute:B.4 release:A1 execute:A.4 execute:B.2 receive:A.4 \
         receive:B.4",
    ),
    (
        "a withdrawal on a new connection overtakes the engine's own request on the old one",
        "one who gives up while its connection is replaced",
        "acquire:A1 execute:A.4 acquire:B1 execute:B.2 receive:B.2 execute:B.2 receive:B.2 \
         execute:B.4 receive:B.4 execute:B.6 receive:B.6 reset:B.4 giveup:B1 execute:B.8 \
         receive:B.8 execute:B.10 receive:B.10 execute:B.8 execute:B.8 receive:A.4 execute:B.4 \
         receive:B.8 receive:B.8",
    ),
    (
        "the last look for a straggler is lost with its connection",
        "one who gives up while its connection is replaced",
        "acquire:A1 reset:A.4 execute:A.2 receive:A.2 release:A1 execute:A.8 receive:A.8 \
         execute:A.8 receive:A.8 execute:A.2 receive:A.2 execute:A.4 advance advance reset:A.2 \
         notice:A.2",
    ),
    (
        "the first request of a try_acquire arrives after its second was given up",
        "two clients, anything inside the promise",
        "try:A1 execute:A.4 receive:A.4 try:B1 reset:B.4 execute:B.6 receive:B.6 giveup:B1 \
         execute:B.6 receive:B.6 execute:B.6 receive:B.6 execute:B.2 receive:B.2 release:A1 \
         execute:A.4 receive:A.4 execute:B.4",
    ),
    (
        "a late message has a lease withdrawn whose release is under way",
        "two clients on a bad network",
        "acquire:A1 execute:A.4 receive:A.4 advance release:A1 acquire:B1 execute:B.4 execute:A.4 \
         receive:A.4 twice-replies:B.2 receive:B.2 receive:B.4 release:B1 execute:A.2 receive:A.2 \
         receive:B.2 execute:B.4 receive:B.4",
    ),
];

/// The same where each client has one connection.
const ONCE_BROKEN_PORTABLE: [(&str, &str, &str); 2] = [
    (
        "a slow server has a lease for longer than its holder, and does not hear of the release",
        "leases that are not renewed",
        "acquire:A1 slow-requests:A.2 stall:A advance advance execute:A.2 receive:A.2 release:A1",
    ),
    (
        "a renewal is answered when the lease is over, and nobody is told",
        "extensions that are late",
        "acquire:A1 execute:A.2 stall:A advance receive:A.2 execute:A.2 slow-replies:A.2 advance \
         receive:A.2 resume:A",
    ),
];

fn once_broken(clients: Clients, setting: &str, words: &str) -> Result<(), Failed> {
    let story = replay(clients, setting, words)?;
    if story.violation.is_none() {
        return Ok(());
    }
    report_broken_rule(setting, &story, None);
    Err(story.to_string().into())
}

/// Judges a search of the Postgres model, which has to find a broken rule or must not.
fn postgres_search(report: &postgres::Report, must_find: bool) -> Result<(), Failed> {
    say(&report.to_string());
    if report.found.is_some() && !must_find {
        report_broken_rule("PostgreSQL", report, None);
    }
    if report.found.is_some() == must_find { Ok(()) } else { Err(report.to_string().into()) }
}

fn postgres_trials() -> Vec<Trial> {
    let every_state =
        || postgres::short().iter().try_for_each(|one| postgres_search(&one.search(), false));
    let mut trials = vec![Trial::test("postgres::every_state", every_state)];
    for (kind, controls) in [("control", postgres::bugs()), ("limit", postgres::limits())] {
        for one in controls {
            let name = format!("postgres::{kind}::{}", one.name());
            trials.push(Trial::test(name, move || postgres_search(&one.search(), true)));
        }
    }
    trials
}

fn main() {
    let mut trials = postgres_trials();
    for clients in Clients::ALL {
        let of = format!("{clients:?}").to_lowercase();
        let name = format!("{of}::every_path_and_random_walks");
        trials.push(Trial::test(name, move || everything(clients)));
        for one in controls().into_iter().filter(|one| one.can_be_in(clients)) {
            let name = one.name.replace([' ', ','], "_");
            let run = move || control(one, clients);
            trials.push(Trial::test(format!("{of}::control::{name}"), run));
        }
        let paths = match clients {
            Clients::Native => &ONCE_BROKEN[..],
            Clients::Portable => &ONCE_BROKEN_PORTABLE,
        };
        for &(what, setting, words) in paths {
            let name = what.replace([' ', ','], "_");
            let run = move || once_broken(clients, setting, words);
            trials.push(Trial::test(format!("{of}::once_broken::{name}"), run));
        }
    }
    libtest_mimic::run(&Arguments::from_args(), trials).exit();
}
