//! Runs the selected scenarios, and checks what must hold after each.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;

use fencelock_testserver::report::{self, BROKEN_PROMISE};
use libtest_mimic::{Arguments, Failed, Trial};

use crate::backend::Backend;
use crate::driver::Language;
use crate::postgres::PostgresFixture;
use crate::redis_group::RedisGroup;
pub use crate::scenario::Scenario;
use crate::selection::{Cast, Selection, named_scenarios};
use crate::stage::Stage;
use crate::wine;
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

/// One scenario with one cast on one backend.
struct Case {
    scenario: Scenario,
    /// The roles, followed by the scenario's foreign driver.
    drivers: Cast,
    backend: Backend,
    name: String,
}

impl Case {
    fn new(name: String, scenario: Scenario, mut cast: Cast, backend: Backend) -> Self {
        let name = match backend {
            Backend::Redis => name,
            _ => format!("{name}@{}", backend.name()),
        };
        cast.extend(scenario.foreign);
        Self { scenario, drivers: cast, backend, name }
    }

    /// Runs the scenario, and checks what must hold after every scenario, even one that panicked.
    fn run(self) -> Result<(), Failed> {
        let mut stage = catch_panic(|| Stage::open(self.drivers, self.backend))?;
        // The pool resets a driver with one client.
        stage.uses_driver_pool = self.scenario.uses_driver_pool && self.backend != Backend::Memory;
        let panic = catch_panic(|| (self.scenario.body)(&stage)).err();
        let broken_promise = stage.history.check().err();
        let marked = broken_promise.as_ref().map(|text| format!("{BROKEN_PROMISE} {text}"));
        let failures = [marked, stage.find_crash(), stage.find_leaked_secret(), panic];
        let failures: Vec<_> = failures.into_iter().flatten().collect();
        if failures.is_empty() {
            if stage.uses_driver_pool {
                stage.return_drivers_to_pool();
            }
            return Ok(());
        }
        let message = format!("{}\n{}", failures.join("\n"), stage.transcripts());
        if let Some(broken) = broken_promise {
            let log = report::save_log(&self.name, &message);
            let replay = format!("FENCELOCK_SEED={}", report::seed());
            report::broken_promise(&format!("{}: {broken}", self.name), &replay, &log);
        }
        Err(message.into())
    }
}

/// Runs the scenarios that the command line selects, with the same arguments as `cargo test`.
/// `joint` runs once on each backend, with a role for each language.
pub fn main(scenarios: &[Scenario], joint: Scenario, languages: &'static [Language]) -> ExitCode {
    let mut arguments = Arguments::from_args();
    let (selection, backends) = (Selection::from_env(languages), backends());
    let is_kubernetes = backends == [Backend::Kubernetes];
    arguments.test_threads.get_or_insert(if is_kubernetes {
        PARALLEL_ON_KUBERNETES
    } else {
        PARALLEL_SCENARIOS
    });
    for scenario in scenarios {
        // The drivers for Windows can't fork.
        assert!(
            wine::is_enabled() || selection.is_run_by_ci(scenario),
            "CI would never run {}: it needs a Rust driver, or any driver on Redis",
            scenario.name
        );
    }
    let scenarios = named_scenarios(scenarios);
    let mut cases = Vec::new();
    for backend in backends {
        for scenario in &scenarios {
            for cast in selection.casts(scenario, backend) {
                let mut names: Vec<_> = cast.iter().map(|language| language.name).collect();
                names.dedup();
                let name = format!("{}::{}", scenario.name, names.join("+"));
                cases.push(Case::new(name, *scenario, cast, backend));
            }
        }
        let cast = selection.joint_cast(&joint, backend);
        cases.extend(cast.map(|cast| Case::new(joint.name.to_owned(), joint, cast, backend)));
    }
    let trials =
        cases.into_iter().map(|case| Trial::test(case.name.clone(), move || case.run())).collect();
    std::panic::set_hook(Box::new(|info| {
        let text = info.to_string();
        LAST_PANIC.with_borrow_mut(|last| *last = text);
    }));
    let conclusion = libtest_mimic::run(&arguments, trials);
    ZooKeeperFixture::stop_shared();
    RedisGroup::stop_shared();
    PostgresFixture::stop_shared();
    conclusion.exit_code()
}
