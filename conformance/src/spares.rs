//! Drivers that have played a scenario, and wait for the next. Most of a scenario's processor time
//! would otherwise go on the start of an interpreter or a JVM.

use std::sync::Mutex;

use crate::driver::{Driver, Language};
use crate::kit::open;

/// The drivers of the other languages start in no time. So each scenario is still played by new
/// processes, too.
const SLOW_TO_START: [&str; 8] =
    ["python-sync", "python-aio", "node", "node-wasm", "bun", "deno", "jvm", "ruby"];

/// How many of one language wait at most.
const MOST: usize = 8;

static SPARES: Mutex<Vec<Driver>> = Mutex::new(Vec::new());

/// A driver of this language that waits, under a new name.
pub(crate) fn take(language: &Language, name: &str) -> Option<Driver> {
    let mut spares = open(&SPARES);
    let found = spares.iter().position(|spare| spare.language() == language.name)?;
    Some(spares.remove(found).renamed(name))
}

/// Keeps a driver for another scenario if that pays and it is fit, and otherwise ends it.
pub(crate) fn keep(driver: Driver) {
    let language = driver.language();
    if !SLOW_TO_START.contains(&language) || !driver.closes_cleanly() {
        return;
    }
    let mut spares = open(&SPARES);
    if spares.iter().filter(|spare| spare.language() == language).count() < MOST {
        spares.push(driver);
    }
}
