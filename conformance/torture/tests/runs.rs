//! A short torture run on each backend, and negative controls: runs with a planted bug that the
//! checker must find.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]
#![expect(clippy::print_stdout, reason = "the output of a failed test has its seed")]

use std::path::PathBuf;
use std::time::Duration;

use fencelock_conformance::backend::Backend;
use fencelock_testserver::report::seed;
use fencelock_torture::kind::FaultKind;
use fencelock_torture::report;
use fencelock_torture::run::{Config, Outcome, run};
use fencelock_torture::seat::{LANGUAGES, RECKLESS};

fn config(name: &str, backend: Backend, seconds: u64) -> Config {
    let seed = seed();
    println!("FENCELOCK_SEED={seed}");
    // Each process has its own log, so that a later run does not overwrite that of a failure.
    let file = format!("{name}.{}.log", std::process::id());
    let log = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(file);
    let mut config = Config::new(backend, Duration::from_secs(seconds), seed, log);
    config.processes = 1;
    // Go, Java and Ruby use the same library as C, and a JVM's startup would take much of so short
    // a run.
    config.languages = &LANGUAGES[..6];
    // Short pauses, so that every kind of fault fits into the run.
    config.plan.pauses = [20..=200, 800..=2500];
    config
}

#[track_caller]
fn assert_clean(config: &Config, outcome: &Outcome) {
    let (verdict, text) = (&outcome.verdict, report::text(config, outcome));
    assert!(verdict.violations.is_empty(), "log: {}\n{text}", config.log.display());
    assert!(verdict.grants > 50 && verdict.writes > 50, "too few grants or writes:\n{text}");
    assert!(verdict.recoveries > 0, "no recovery was checked:\n{text}");
    assert_eq!((verdict.overlaps_inside, verdict.overlaps_accepted), (0, 0));
    std::fs::remove_file(&config.log).unwrap();
}

/// Asserts that the checker reports all of these violations. Faults hit by chance, so this retries.
#[track_caller]
fn assert_finds(mut config: Config, signs: &[&str]) {
    config.expects_violations = true;
    let mut missing = signs.to_vec();
    let mut texts = String::new();
    for _ in 0..10 {
        let outcome = run(&config).unwrap();
        let found = |sign: &str| outcome.verdict.violations.iter().any(|text| text.contains(sign));
        missing.retain(|sign| !found(sign));
        if missing.is_empty() {
            assert!(outcome.verdict.broken_promise.is_some());
            std::fs::remove_file(&config.log).unwrap();
            return;
        }
        texts += &report::text(&config, &outcome);
        config.seed = config.seed.wrapping_add(1);
    }
    panic!("no {missing:?} in\n{texts}");
}

#[test]
fn redis_keeps_the_invariants_under_every_fault() {
    let mut config = config("server", Backend::Redis, 20);
    config.plan.requires_every_kind = true;
    let outcome = run(&config).unwrap();
    assert_clean(&config, &outcome);
    for kind in &config.plan.kinds {
        assert!(
            outcome.verdict.faults.contains_key(kind.name()),
            "fault never injected: {}",
            kind.name()
        );
    }
}

#[test]
fn a_file_keeps_the_invariants_under_faults() {
    let config = config("file", Backend::File, 10);
    assert_clean(&config, &run(&config).unwrap());
}

#[test]
fn an_ensemble_keeps_the_invariants_under_faults() {
    let mut config = config("ensemble", Backend::ZooKeeper, 20);
    // With shorter pauses, some seeds keep the ensemble from serving for most of the run.
    config.plan.pauses = [500..=1000, 1500..=2500];
    assert_clean(&config, &run(&config).unwrap());
}

/// FIFO order is checked only between faults, and the other short runs have little such time.
#[test]
fn an_ensemble_without_faults_serves_in_order() {
    let mut config = config("order", Backend::ZooKeeper, 8);
    config.plan.kinds.clear();
    let outcome = run(&config).unwrap();
    assert_clean(&config, &outcome);
    assert!(outcome.verdict.order_checks > 0, "no waiter was seen before another");
}

#[test]
fn a_cluster_keeps_the_invariants_under_faults() {
    let mut config = config("cluster", Backend::Cluster, 15);
    config.plan.kinds = vec![FaultKind::MoveSlot, FaultKind::FailOver];
    assert_clean(&config, &run(&config).unwrap());
}

#[test]
fn a_recovery_pause_keeps_holders_apart_when_redis_loses_its_memory() {
    for (backend, fault) in [
        (Backend::Redis, FaultKind::ServerRestartEmpty),
        (Backend::Sentinel, FaultKind::PrimaryKill),
        (Backend::Cluster, FaultKind::PrimaryKill),
    ] {
        let mut config = config("paused", backend, 20);
        config.recovery_pause = 2;
        config.plan.kinds = vec![fault, FaultKind::ClientStop];
        config.plan.pauses = [3000..=4000, 4000..=5000];
        config.plan.requires_every_kind = true;
        let outcome = run(&config).unwrap();
        assert_clean(&config, &outcome);
        assert!(outcome.verdict.faults.contains_key(fault.name()));
    }
}

#[test]
fn a_database_keeps_the_invariants_under_faults() {
    let mut config = config("database", Backend::Postgres, 10);
    config.plan.kinds =
        vec![FaultKind::Crash, FaultKind::Promotion, FaultKind::Disconnect, FaultKind::ClientStop];
    config.plan.pauses = [1500..=2500, 2500..=3500];
    config.plan.requires_every_kind = true;
    let outcome = run(&config).unwrap();
    assert_clean(&config, &outcome);
    assert!(outcome.verdict.checked > 0 && outcome.verdict.checked_refused > 0);
}

#[test]
fn writers_that_do_not_check_their_fence_are_found() {
    let mut config = config("unchecked", Backend::Postgres, 2);
    config.languages = &LANGUAGES[..2];
    config.checks_fences = false;
    config.plan.kinds.clear();
    assert_finds(config, &["I9: "]);
}

#[test]
fn ignored_expiry_and_an_unfenced_store_are_found() {
    let mut config = config("credulous", Backend::Redis, 5);
    config.ignores_expiry = true;
    config.checks_fences = false;
    config.plan.kinds = vec![FaultKind::ClientStopLong];
    assert_finds(config, &["I1: two holders", "I3: "]);
}

#[test]
fn an_unchecked_release_and_a_counter_fence_are_found() {
    let mut config = config("reckless", Backend::Redis, 5);
    config.languages = &RECKLESS;
    config.processes = 4;
    config.plan.kinds = vec![FaultKind::ClientStopLong, FaultKind::ServerRestartEmpty];
    assert_finds(config, &["I1: two holders", "I2: "]);
}
