//! The Windows drivers. They run under wine, in place of all others, if
//! `FENCELOCK_CONFORMANCE_WINE` names the folder of their programs. `scripts/test/windows.sh`
//! builds them.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::driver::Language;

const VARIABLE: &str = "FENCELOCK_CONFORMANCE_WINE";

/// Whether the Windows drivers are selected.
pub fn is_enabled() -> bool {
    std::env::var_os(VARIABLE).is_some()
}

/// The Windows drivers. They have the same capabilities as on Linux, except `fork`.
pub const LANGUAGES: &[Language] = &[
    language(
        "rust-async",
        || wine("driver_async.exe"),
        &["apart", "block", "cancel", "drop", "exact_cancel"],
    ),
    language(
        "rust-blocking",
        || wine("driver_blocking.exe"),
        &["apart", "cancel", "drop", "each_loss", "exact_cancel", "read_files", "release_twice"],
    ),
    language(
        "python-sync",
        || script("python/python.exe", &[], "python_sync.py"),
        &["apart", "block", "cancel", "discard", "each_loss", "read_files", "release_twice"],
    ),
    language(
        "python-aio",
        || script("python/python.exe", &[], "python_aio.py"),
        &["block", "cancel", "discard", "each_loss", "exact_cancel", "release_twice"],
    ),
    language(
        "c",
        || wine("c_driver.exe"),
        &["apart", "cancel", "drop", "each_loss", "exact_cancel", "release_twice"],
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
    capabilities: &'static [&'static str],
) -> Language {
    Language {
        name,
        program,
        capabilities,
        setup_hint: "run scripts/test/windows.sh",
        is_wasm: false,
    }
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
