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
use crate::postgres::PostgresFixture;
use crate::redis_group::RedisGroup;
pub use crate::scenario::Scenario;
use crate::selection::{Cast, Selection};
use crate::stage::Stage;
use crate::stall;
use crate::support::boot_nanos;
use crate::zookeeper::ZooKeeperFixture;

/// How many scenarios run at a time: they wait far more than they compute.
const PARALLEL_SCENARIOS: usize = 12;
/// The same on Kubernetes, where each request takes its server milliseconds of processor time.
const PARALLEL_ON_KUBERNETES: usize = 2;

/// Whether this is an exhaustive run (`FENCELOCK_LONG=1`, which `make test-all` sets).
pub fn is_long() -> bool {
    std::env::var_os("FENCELOCK_LONG").is_some_and(|value| value == "1")
}

/// Returns the backends that `FENCELOCK_CONFORMANCE_ON` lists, separated by commas; by default all
/// except Kubernetes. `none` is for a script that runs all tests of the workspace, and the scenarios
/// afterwards.
fn backends() -> Vec<Backend> {
    let all = [&Backend::ALL[..], &[Backend::Memory]].concat();
    let Ok(named) = std::env::var("FENCELOCK_CONFORMANCE_ON") else {
        // `FENCELOCK_CONFORMANCE_VIA` selects a Redis transport, so it means nothing for other
        // backends.
        let via = std::env::var_os("FENCELOCK_CONFORMANCE_VIA").is_some();
        // Kubernetes runs only if it is named, as it bears fewer scenarios at a time.
        let usual = all.into_iter().filter(|backend| *backend != Backend::Kubernetes);
        return if via { vec![Backend::Redis] } else { usual.collect() };
    };
    if named == "none" {
        return Vec::new();
    }
    let find = |name| {
        let found = all.iter().copied().find(|backend| backend.name() == name);
        assert!(
            found.is_some(),
            "FENCELOCK_CONFORMANCE_ON names {name:?}, none of {:?}",
            all.iter().map(|backend| backend.name()).collect::<Vec<_>>()
        );
        found
    };
    named.split(',').filter_map(find).collect()
}

thread_local! {
    static LAST_PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Runs `work`, and returns the panic's message if it panics.
fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|_| LAST_PANIC.with_borrow(Clone::clone))
}

/// Everything that went wrong in one scenario.
#[derive(Debug, Default)]
struct Findings {
    /// Two holders, or a fence that fell.
    broken_promise: Option<String>,
    /// A failure that no delay explains: a driver crashed, or leaked a secret.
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
            Some(took) => format!("{TIMING} the machine stalled for {took:?}\n{panic}"),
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
        let mut stage = catch_panic(|| Stage::open(self.drivers, self.backend))?;
        // The pool resets a driver with one client.
        stage.uses_driver_pool = self.scenario.uses_driver_pool && self.backend != Backend::Memory;
        let panic = catch_panic(|| (self.scenario.body)(&stage)).err();
        let broken_promise = stage.history.check().err();
        let findings = Findings {
            broken_promise: broken_promise.clone(),
            defect: stage.find_crash().or_else(|| stage.find_leaked_secret()),
            panic,
            stall: stall::longest_since(begun),
        };
        let Some(failure) = findings.failure() else {
            if stage.uses_driver_pool {
                stage.return_drivers_to_pool();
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

/// Runs the scenarios that the command line selects, with the same arguments as `cargo test`.
#[expect(clippy::print_stdout, reason = "a run says what it covers")]
pub fn main(scenarios: &[Scenario], languages: &'static [Language]) -> ExitCode {
    let mut arguments = Arguments::from_args();
    let (selection, backends) = (Selection::from_env(languages), backends());
    let is_kubernetes = backends == [Backend::Kubernetes];
    arguments.test_threads.get_or_insert(if is_kubernetes {
        PARALLEL_ON_KUBERNETES
    } else {
        PARALLEL_SCENARIOS
    });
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
        LAST_PANIC.with_borrow_mut(|last| *last = text);
    }));
    stall::watch();
    let conclusion = libtest_mimic::run(&arguments, trials);
    ZooKeeperFixture::stop_shared();
    RedisGroup::stop_shared();
    PostgresFixture::stop_shared();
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
