//! A pool of idle drivers for reuse by later scenarios. Without it, most of a scenario's CPU time
//! would go to starting an interpreter or a JVM.

use std::sync::Mutex;

use crate::driver::{Driver, Language};
use crate::support::lock_mutex;

/// The languages whose drivers are pooled. The others start quickly, so every scenario also runs
/// in fresh processes.
const SLOW_TO_START: [&str; 9] =
    ["python-sync", "python-aio", "node", "node-wasm", "go-wasm", "bun", "deno", "jvm", "ruby"];

/// The maximum number of idle drivers per language.
const MAX_IDLE_PER_LANGUAGE: usize = 12;

static POOL: Mutex<Vec<Driver>> = Mutex::new(Vec::new());

/// Takes an idle driver of this language from the pool, and renames it.
pub(crate) fn take(language: &Language, name: &str) -> Option<Driver> {
    let mut pool = lock_mutex(&POOL);
    let found = pool.iter().position(|idle| idle.language() == language.name)?;
    Some(pool.remove(found).reuse_as(name))
}

/// Adds a driver to the pool if it is slow to start and reusable. Otherwise the driver is killed.
pub(crate) fn keep(driver: Driver) {
    let language = driver.language();
    if !SLOW_TO_START.contains(&language) || !driver.close_for_reuse() {
        return;
    }
    let mut pool = lock_mutex(&POOL);
    if pool.iter().filter(|idle| idle.language() == language).count() < MAX_IDLE_PER_LANGUAGE {
        pool.push(driver);
    }
}
