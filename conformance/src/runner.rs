//! Runs the selected scenarios, and classifies their failures for the test runner.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::time::Duration;

use fencelock_testserver::report::{self, BROKEN_PROMISE, TIMING};
use libtest_mimic::{Arguments, Failed, Trial};

use crate::backend::Backend;
use crate::coverage::Coverage;
use crate::driver::Language;
use crate::groups::Group;
use crate::kit::boot_nanos;
use crate::nodes::Nodes;
pub use crate::scenario::Scenario;
use crate::selection::{Cast, Selection};
use crate::stage::Stage;
use crate::stall;
use crate::tables::Tables;

/// How many scenarios run at a time: they wait far more than they compute.
const AT_ONCE: usize = 12;

/// Whether there is time for more (`make test-all`).
pub fn is_long() -> bool {
    std::env::var_os("FENCELOCK_LONG").is_some_and(|value| value == "1")
}

/// The backends to play on, by `FENCELOCK_CONFORMANCE_ON`, with commas between them; all unless it is set. `none` is for
/// a script that runs all tests of the workspace, and the scenarios afterwards.
fn backends() -> Vec<Backend> {
    let Ok(named) = std::env::var("FENCELOCK_CONFORMANCE_ON") else {
        // How drivers reach a server says nothing about a file.
        let via = std::env::var_os("FENCELOCK_CONFORMANCE_VIA").is_some();
        return if via { vec![Backend::Redis] } else { Backend::ALL.to_vec() };
    };
    if named == "none" {
        return Vec::new();
    }
    let find = |name| {
        let found = Backend::ALL.into_iter().find(|backend| backend.name() == name);
        assert!(
            found.is_some(),
            "FENCELOCK_CONFORMANCE_ON names {name:?}, none of {:?}",
            Backend::ALL.map(Backend::name)
        );
        found
    };
    named.split(',').filter_map(find).collect()
}

thread_local! {
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Runs something that may panic; gives the panic's text then.
fn guarded<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|_| PANIC.with_borrow(Clone::clone))
}

/// What is known when a scenario has ended.
#[derive(Debug, Default)]
struct Findings {
    /// Two holders, or a fence that fell.
    broken_promise: Option<String>,
    /// A failure that no delay explains: a driver crashed, or showed a secret.
    defect: Option<String>,
    panic: Option<String>,
    stall: Option<Duration>,
}

impl Findings {
    /// The failure's message, if the scenario failed. Only a mere delay keeps the timing marker.
    fn failure(self) -> Option<String> {
        let broken = self.broken_promise.map(|text| format!("{BROKEN_PROMISE} {text}"));
        let mut lines: Vec<_> = broken.into_iter().chain(self.defect).collect();
        if !lines.is_empty() {
            lines.extend(self.panic.map(|text| text.replace(TIMING, "timeout:")));
            return Some(lines.join("\n"));
        }
        let panic = self.panic?;
        Some(match self.stall {
            Some(took) => format!("{TIMING} the machine stood still for {took:?}\n{panic}"),
            None => panic,
        })
    }
}

/// One scenario with one cast on one backend.
struct Case {
    scenario: Scenario,
    /// The roles, followed by the scenario's foreign driver.
    drivers: Cast,
    backend: Backend,
    name: String,
    rotation: u64,
}

impl Case {
    fn new(scenario: Scenario, mut cast: Cast, backend: Backend, rotation: u64) -> Self {
        let names: Vec<&str> = cast.iter().map(|language| language.name).collect();
        let name = format!("{}::{}", scenario.name, names.join("+"));
        let name = match backend {
            Backend::Redis => name,
            _ => format!("{name}@{}", backend.name()),
        };
        cast.extend(scenario.foreign);
        Self { scenario, drivers: cast, backend, name, rotation }
    }

    /// Runs the scenario, and checks what must hold after every scenario, even one that panicked.
    fn run(self) -> Result<(), Failed> {
        let begun = boot_nanos();
        let mut stage = guarded(|| Stage::open(self.drivers, self.backend))?;
        stage.takes_spares = self.scenario.takes_spares;
        let panic = guarded(|| (self.scenario.body)(&stage)).err();
        let broken_promise = stage.history.check().err();
        let findings = Findings {
            broken_promise: broken_promise.clone(),
            defect: stage.crash().or_else(|| stage.shown_secret()),
            panic,
            stall: stall::since(begun),
        };
        let Some(failure) = findings.failure() else {
            if self.scenario.takes_spares {
                stage.leave_spares();
            }
            return Ok(());
        };
        let message = format!("{failure}\n{}", stage.transcripts());
        if let Some(broken) = broken_promise {
            let log = report::save_log(&self.name, &message);
            let replay = format!("FENCELOCK_ROTATION={}", self.rotation);
            report::broken_promise(&format!("{}: {broken}", self.name), &replay, &log);
        }
        Err(message.into())
    }
}

/// Runs all scenarios that the command line asks for, as `cargo test` does.
#[expect(clippy::print_stdout, reason = "a run says what it covers")]
pub fn main(scenarios: &[Scenario], languages: &'static [Language]) -> ExitCode {
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(AT_ONCE);
    let (selection, backends) = (Selection::from_env(languages), backends());
    let mut coverage = Coverage::new(&backends);
    let mut trials = Vec::new();
    for &backend in &backends {
        for scenario in scenarios {
            for cast in selection.casts(scenario, backend) {
                let case = Case::new(*scenario, cast, backend, selection.rotation);
                coverage.add(scenario.name, backend, &case.drivers);
                trials.push(Trial::test(case.name.clone(), move || case.run()));
            }
        }
    }
    // The table describes the whole selection, so it would mislead beside a filter.
    if !arguments.list && arguments.filter.is_none() && !backends.is_empty() {
        println!("FENCELOCK_ROTATION={}\n{coverage}", selection.rotation);
    }
    std::panic::set_hook(Box::new(|info| {
        let text = info.to_string();
        PANIC.with_borrow_mut(|last| *last = text);
    }));
    stall::watch();
    let conclusion = libtest_mimic::run(&arguments, trials);
    Nodes::stop_shared();
    Group::stop_shared();
    Tables::stop_shared();
    conclusion.exit_code()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the failure has the timing marker, and whether it has that of a broken promise.
    fn markers(findings: Findings) -> Option<[bool; 2]> {
        findings.failure().map(|text| [TIMING, BROKEN_PROMISE].map(|marker| text.contains(marker)))
    }

    #[test]
    fn only_a_mere_delay_is_marked_as_timing() {
        let text = |text: &str| Some(text.to_owned());
        let stalled = || Findings { stall: Some(Duration::from_secs(1)), ..Findings::default() };
        let late = || Findings { panic: text(TIMING), ..stalled() };
        assert_eq!(markers(stalled()), None);
        assert_eq!(markers(Findings { stall: None, ..late() }), Some([true, false]));
        assert_eq!(markers(Findings { panic: text("wrong"), ..stalled() }), Some([true, false]));
        let wrong = Findings { panic: text("wrong"), ..Findings::default() };
        assert_eq!(markers(wrong), Some([false, false]));
        assert_eq!(markers(Findings { defect: text("crash"), ..late() }), Some([false, false]));
        assert_eq!(
            markers(Findings { broken_promise: text("two"), ..late() }),
            Some([false, true])
        );
    }
}
