//! Detects stalls of the whole machine. During a stall a holder can't renew, so its lease rightly
//! expires, and a torture run that fails for that reason shows no bug.

use std::sync::{Mutex, Once, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::boot_nanos;

/// A short sleep that takes longer than this counts as a stall. Mere load stays far below it.
const STALL_THRESHOLD: Duration = Duration::from_millis(300);

/// When each stall ended, in ns on the boot clock, and how long it was.
static STALLS: Mutex<Vec<(u64, Duration)>> = Mutex::new(Vec::new());

/// Starts the watchdog thread, unless it is already running.
pub fn watch() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| drop(thread::spawn(watchdog)));
}

fn watchdog() -> ! {
    loop {
        let begun = Instant::now();
        thread::sleep(Duration::from_millis(10));
        let took = begun.elapsed();
        if took > STALL_THRESHOLD {
            let mut stalls = STALLS.lock().unwrap_or_else(PoisonError::into_inner);
            stalls.push((boot_nanos(), took));
        }
    }
}

/// Returns the end (in ns on the boot clock) and the duration of each stall since `begun`.
pub fn all_since(begun: u64) -> Vec<(u64, Duration)> {
    let stalls = STALLS.lock().unwrap_or_else(PoisonError::into_inner);
    stalls.iter().filter(|(at, _)| *at > begun).copied().collect()
}
