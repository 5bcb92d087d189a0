//! `make torture`: runs the torture test, and prints its results.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "it is a command-line tool")]

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use fencelock_conformance::backend::Backend;
use fencelock_testserver::report::seed_or;
use fencelock_torture::check::check;
use fencelock_torture::kind::FaultKind;
use fencelock_torture::run::{Config, bounds, run};
use fencelock_torture::{log, report};

const USAGE: &str = "\
torture [--seconds N] [--seed N] [--backend redis|file|zookeeper|sentinel|cluster|postgres|kubernetes]
        [--processes N] [--languages N] [--faults KIND,KIND] [--report FILE] [--log FILE]
        [--recovery-pause SECONDS]
    60 seconds, FENCELOCK_SEED or a random seed, redis, 2 processes of each language, every kind of fault.
    --languages 2 takes only the first two languages, which are Rust's.
torture --check LOG [SECONDS]
    checks a saved log again, of a run with this recovery pause.
    FENCELOCK_REDIS_SERVER names another server than redis-server,
    FENCELOCK_POSTGRES_BIN the directory of another PostgreSQL than Debian's.";

struct Arguments {
    config: Config,
    report: Option<PathBuf>,
    keep: bool,
}

fn parse_arguments(words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut words = words;
    let (mut seconds, mut seed, mut processes) = (60, seed_or(fastrand::u64(..1_000_000_000)), 2);
    let (mut backend, mut report, mut log) = (Backend::Redis, None, None);
    let (mut kinds, mut languages, mut recovery_pause) = (None, usize::MAX, 0);
    while let Some(word) = words.next() {
        let value = words.next().ok_or_else(|| format!("{word} needs a value"))?;
        let number = || value.parse().map_err(|_| format!("{word} {value}: not a whole number"));
        match word.as_str() {
            "--seconds" => seconds = number()?,
            "--seed" => seed = number()?,
            "--recovery-pause" => recovery_pause = number()?,
            "--processes" => processes = value.parse().map_err(|_| format!("{word} {value}"))?,
            "--languages" => languages = value.parse().map_err(|_| format!("{word} {value}"))?,
            "--backend" => {
                let found = Backend::ALL.into_iter().find(|backend| backend.name() == value);
                backend = found.ok_or_else(|| format!("no backend {value}"))?;
            }
            "--faults" => {
                kinds =
                    Some(value.split(',').map(FaultKind::named).collect::<Result<Vec<_>, _>>()?);
            }
            "--report" => report = Some(PathBuf::from(value)),
            "--log" => log = Some(PathBuf::from(value)),
            _ => return Err(format!("unknown: {word}")),
        }
    }
    let keep = log.is_some();
    let of_this_run = || std::env::temp_dir().join(format!("fencelock-torture-{seed}.log"));
    let log = log.unwrap_or_else(of_this_run);
    let mut config = Config::new(backend, Duration::from_secs(seconds), seed, log);
    config.processes = processes;
    config.recovery_pause = recovery_pause;
    config.languages = config.languages.get(..languages).unwrap_or(config.languages);
    config.plan.kinds = kinds.unwrap_or(config.plan.kinds);
    Ok(Arguments { config, report, keep })
}

/// Checks a saved log again.
fn check_log(log: &Path, recovery_pause: u64) -> ExitCode {
    match log::read(log) {
        Ok(events) => {
            let verdict = check(events, &bounds(recovery_pause));
            print!("{}", report::verdict(&verdict));
            ExitCode::from(u8::from(!verdict.violations.is_empty()))
        }
        Err(problem) => {
            eprintln!("{problem}");
            ExitCode::from(2)
        }
    }
}

fn main() -> ExitCode {
    let mut words = std::env::args().skip(1);
    if let (Some("--check"), Some(log)) = (words.next().as_deref(), words.next()) {
        let pause = words.next().and_then(|seconds| seconds.parse().ok());
        return check_log(Path::new(&log), pause.unwrap_or(0));
    }
    let Arguments { config, report, keep } = match parse_arguments(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(problem) => {
            eprintln!("{problem}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    println!(
        "torture: seed {}, {} s on {}; log: {}",
        config.seed,
        config.time.as_secs(),
        config.backend.name(),
        config.log.display()
    );
    let outcome = match run(&config) {
        Ok(outcome) => outcome,
        Err(why) => {
            eprintln!("torture: {why}");
            return ExitCode::from(2);
        }
    };
    print!("{}", report::text(&config, &outcome));
    if let Some(file) = report {
        let written = std::fs::write(&file, format!("{:#}\n", report::json(&config, &outcome)));
        if let Err(error) = written {
            eprintln!("torture: {}: {error}", file.display());
            return ExitCode::from(2);
        }
    }
    if outcome.verdict.violations.is_empty() {
        if !keep {
            let _ = std::fs::remove_file(&config.log);
        }
        return ExitCode::SUCCESS;
    }
    println!("the log is kept: {}", config.log.display());
    ExitCode::FAILURE
}
