//! The seed of random tests, the limit for hangs, and the report of a broken promise.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a test waits for an event before it reports a hang. This is the only upper bound on
/// time in tests with real servers.
pub const HANG_LIMIT: Duration = Duration::from_secs(60);

/// Marks two holders, a falling fencing token, a lost update or a failed model check.
pub const BROKEN_PROMISE: &str = "[broken promise]";

/// Reads a decimal number from the environment. An empty variable counts as unset.
pub fn number_from_env(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|error| panic!("{variable}={text}: {error}")))
}

/// The seed of a random test: `FENCELOCK_SEED`, or 1.
pub fn seed() -> u64 {
    seed_or(1)
}

/// The seed of a random test: `FENCELOCK_SEED`, or `default`.
pub fn seed_or(default: u64) -> u64 {
    number_from_env("FENCELOCK_SEED").unwrap_or(default)
}

/// Writes `text` to a file in the temporary directory that outlives the test, and returns its path.
pub fn save_log(name: &str, text: &str) -> PathBuf {
    let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    let path = std::env::temp_dir().join(format!("fencelock-{name}-{}.log", std::process::id()));
    if std::fs::write(&path, text).is_err() {
        // The evidence must not be lost with a full disk.
        print_uncaptured(text);
    }
    path
}

/// Reports a broken promise at once. The log must be complete, as the runner may kill this process.
///
/// `replay` is the setting that repeats the test, such as `FENCELOCK_SEED=7`.
pub fn broken_promise(summary: &str, replay: &str, log: &Path) {
    print_uncaptured(&format!("{BROKEN_PROMISE} {summary} ({replay}; log: {})", log.display()));
}

/// The test harness holds back `eprintln!` until all tests have ended, but not a direct write.
fn print_uncaptured(line: &str) {
    let _ = io::stderr().write_all(format!("\n{line}\n").as_bytes());
}
