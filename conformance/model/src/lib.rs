//! A model checker for fencelock: runs the shipped scripts and client logic under injected faults.
//! [`searches`] explores every path of a few clients to some depth, [`walks`] explores much longer
//! random paths, and [`controls`] shows that the checker finds planted bugs.
//!
//! The scripts run on the fake Redis of `fencelock-reference`. The clients are the shipped portable
//! clients, whose decision logic all clients share.

mod clients;
mod context;
mod controls;
mod drain;
mod event;
mod faults;
mod fingerprint;
mod fixed_expiry_controls;
mod holders;
mod host;
mod ledger;
mod migration;
mod rules;
mod search;
mod server;
mod sets;
mod setting;
mod sharer_controls;
mod suite;
mod tokens;
mod trace;
mod user;
mod walk;
mod wire;
mod world;

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use fencelock_testserver::report;
use setting::Setting;

pub use clients::Clients;
pub use context::{Rule, Seen, Tally, Violation};
pub use controls::{Control, controls};
pub use search::Report;
pub use trace::Story;

impl Report {
    fn none(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            states: 0,
            transitions: 0,
            depth: 0,
            budget: 0,
            time: std::time::Duration::ZERO,
            tally: Tally::new(),
            found: None,
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, states, transitions, depth, budget, time, found, .. } = self;
        let time = time.as_secs_f64();
        write!(
            f,
            "{states:>9} states, {transitions:>9} transitions, depth {depth:>3}, \
             {budget} faults, {time:6.1} s  {name}"
        )?;
        match found {
            Some(story) => write!(f, "\n{story}"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.lines {
            writeln!(f, "{line}")?;
        }
        write!(f, "to replay it: {}", self.words)
    }
}

/// Saves the path to a broken rule, and reports it at once. Not for bugs that were planted.
///
/// `seed` is that of the random walks; a search has none.
pub fn report_broken_rule(setting: &str, path: &dyn fmt::Display, seed: Option<u64>) {
    let log = report::save_log(&format!("model-{setting}"), &path.to_string());
    let replay = seed.map_or_else(|| "no seed".to_owned(), |seed| format!("FENCELOCK_SEED={seed}"));
    report::broken_promise(&format!("the model breaks a rule in \"{setting}\""), &replay, &log);
}

/// Searches every setting, each to the depth at which it has `enough` states, on two threads. Calls
/// `on_report` with each report as its search ends.
pub fn searches(
    clients: Clients,
    enough: usize,
    on_report: impl Fn(&Report) + Sync,
) -> Vec<Report> {
    in_parallel(supported_settings(clients, suite::searched()), |setting| {
        let report = clients.search(&setting, None, None, enough);
        if report.found.is_some() {
            report_broken_rule(&report.name, &report, None);
        }
        on_report(&report);
        report
    })
}

/// Which random walks to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Walks {
    /// The walks of all settings.
    All,
    /// Only the walks that the simulator does not cover.
    BeyondSimulator,
}

/// Walks `paths` random paths in each of the chosen settings, on two threads.
pub fn walks(
    clients: Clients,
    chosen: Walks,
    seed: u64,
    paths: u64,
    on_report: impl Fn(&Report) + Sync,
) -> Vec<Report> {
    let mut settings = supported_settings(clients, suite::walked());
    settings.retain(|one| chosen == Walks::All || suite::BEYOND_SIMULATOR.contains(&one.name));
    in_parallel(settings, |setting| {
        let report = clients.walk(&setting, seed, paths);
        if report.found.is_some() {
            report_broken_rule(&report.name, &report, Some(seed));
        }
        on_report(&report);
        report
    })
}

/// Replays a recorded path in the setting of this name.
///
/// # Errors
///
/// If there is no such setting, or a step can't be taken.
pub fn replay(clients: Clients, setting: &str, words: &str) -> Result<Story, String> {
    let found = suite::named(setting).ok_or_else(|| format!("there is no setting {setting:?}"))?;
    clients.replay(&found, words)
}

fn supported_settings(clients: Clients, mut settings: Vec<Arc<Setting>>) -> Vec<Arc<Setting>> {
    settings.retain(|setting| clients.supports(setting));
    settings
}

/// Sums the observations of all reports.
pub fn tally<'a>(reports: impl IntoIterator<Item = &'a Report>) -> Tally {
    let mut all: Tally = Seen::ALL.into_iter().map(|what| (what, 0)).collect();
    for (&what, count) in reports.into_iter().flat_map(|report| &report.tally) {
        *all.entry(what).or_default() += count;
    }
    all
}

fn in_parallel<T: Send, R: Send>(work: Vec<T>, run: impl Fn(T) -> R + Sync) -> Vec<R> {
    let (work, done) = (Mutex::new(VecDeque::from(work)), Mutex::new(Vec::new()));
    let next = || work.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while let Some(one) = next() {
                    let result = run(one);
                    done.lock().unwrap_or_else(PoisonError::into_inner).push(result);
                }
            });
        }
    });
    done.into_inner().unwrap_or_else(PoisonError::into_inner)
}
