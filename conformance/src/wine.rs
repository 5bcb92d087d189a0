//! The drivers for Windows, which play under wine in place of all others if
//! `FENCELOCK_CONFORMANCE_WINE` names the folder of their programs. `scripts/test/windows.sh` builds them.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::driver::Language;

const VARIABLE: &str = "FENCELOCK_CONFORMANCE_WINE";

/// Whether these drivers play.
pub fn is_on() -> bool {
    std::env::var_os(VARIABLE).is_some()
}

/// They can do what they can on Linux, but for forks.
pub const LANGUAGES: &[Language] = &[
    language(
        "rust-async",
        || wine("driver_async.exe"),
        &["apart", "block", "cancel", "drop", "exact_cancel"],
    ),
    language(
        "rust-blocking",
        || wine("driver_blocking.exe"),
        &["apart", "cancel", "drop", "exact_cancel", "read_files", "release_twice"],
    ),
    language(
        "python-sync",
        || script("python/python.exe", &[], "python_sync.py"),
        &["apart", "block", "cancel", "discard", "read_files", "release_twice"],
    ),
    language(
        "python-aio",
        || script("python/python.exe", &[], "python_aio.py"),
        &["block", "cancel", "discard", "exact_cancel", "release_twice"],
    ),
    language(
        "c",
        || wine("c_driver.exe"),
        &["apart", "cancel", "drop", "exact_cancel", "release_twice"],
    ),
    language(
        "node",
        || script("node/node.exe", &["--expose-gc"], "node.mjs"),
        &["block", "cancel", "discard", "exact_cancel", "release_twice"],
    ),
];

const fn language(
    name: &'static str,
    program: fn() -> Command,
    can: &'static [&'static str],
) -> Language {
    Language { name, program, can, setup: "run scripts/test/windows.sh", turns: None }
}

fn wine(program: &str) -> Command {
    let mut wine = Command::new("wine");
    wine.arg(PathBuf::from(std::env::var_os(VARIABLE).unwrap_or_default()).join(program));
    wine
}

fn script(interpreter: &str, options: &[&str], driver: &str) -> Command {
    let mut command = wine(interpreter);
    command.args(options).arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("drivers").join(driver));
    command
}
