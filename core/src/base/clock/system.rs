//! Reads the boot clock.

use std::time::Duration;

use super::Moment;

impl Moment {
    pub(crate) fn now() -> Self {
        #[cfg(test)]
        return Self(boot_nanos() + testing::skew());
        #[cfg(not(test))]
        Self(boot_nanos())
    }

    /// Converts this moment for Tokio's timers. Those pause during system suspend, which is harmless:
    /// they only wake the engine, which then reads the boot clock again.
    pub(crate) fn to_tokio_instant(self) -> tokio::time::Instant {
        let ahead = self.since(Self::now()).min(Duration::from_hours(24));
        tokio::time::Instant::now() + ahead
    }
}

/// The time since 1970.
pub(crate) fn unix_time() -> Duration {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default()
}

#[cfg(any(target_os = "linux", target_os = "android"))]
const BOOT_CLOCK: rustix::time::ClockId = rustix::time::ClockId::Boottime;
// On macOS, CLOCK_MONOTONIC counts time in suspend; CLOCK_UPTIME_RAW, which std uses, does not.
#[cfg(not(any(target_os = "linux", target_os = "android", windows)))]
const BOOT_CLOCK: rustix::time::ClockId = rustix::time::ClockId::Monotonic;

#[cfg(unix)]
fn boot_nanos() -> u64 {
    let time = rustix::time::clock_gettime(BOOT_CLOCK);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    seconds * 1_000_000_000 + nanos
}

/// Reads the performance counter, which counts standby and hibernation and is system-wide.
#[cfg(windows)]
#[expect(unsafe_code, reason = "`Instant` does not expose its raw value")]
fn boot_nanos() -> u64 {
    use windows_sys::Win32::System::Performance::{
        QueryPerformanceCounter, QueryPerformanceFrequency,
    };
    let (mut ticks, mut per_second) = (0, 1);
    // SAFETY: the pointers are valid for writes. Neither call can fail.
    unsafe {
        QueryPerformanceCounter(&raw mut ticks);
        QueryPerformanceFrequency(&raw mut per_second);
    }
    let (ticks, per_second) = (ticks.unsigned_abs(), per_second.unsigned_abs());
    ticks / per_second * 1_000_000_000 + ticks % per_second * 1_000_000_000 / per_second
}

/// Lets a test simulate a system suspend, for its own thread only.
#[cfg(test)]
pub(crate) mod testing {
    use std::cell::Cell;
    use std::time::Duration;

    thread_local! {
        static SKEW: Cell<u64> = const { Cell::new(0) };
    }

    /// How far the test's clock runs ahead, in ns.
    pub(super) fn skew() -> u64 {
        SKEW.get()
    }

    /// Advances the clock by `time`, as if the machine had been suspended for that long.
    pub(crate) fn sleep(time: Duration) {
        SKEW.set(SKEW.get() + u64::try_from(time.as_nanos()).unwrap());
    }
}
