//! Detects that time was skipped, by a suspend or by the pause of a virtual machine. Timers stop
//! meanwhile, so without this, the holder of an expired lease would be notified only when its timer
//! has run out.
//!
//! Linux only: on other systems, the holder is notified that late.

use std::io;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::exit::{self, ProcessClient};
use crate::base::clock::{Moment, unix_time};
use crate::base::log::log;

/// The shortest skip after which leases are confirmed. A shorter one ends only a lease that is about
/// to be renewed or to expire anyway.
const MIN_SKIP: Duration = Duration::from_millis(100);

/// Makes every client of this process confirm its leases whenever the machine resumes. Runs for as
/// long as the engine does.
pub(crate) async fn watch() {
    // Unit tests script every request, so the machine's clock must not add any.
    if cfg!(test) {
        return;
    }
    if let Err(error) = confirm_leases_on_resume().await {
        log!(debug, "fencelock may notice late that the machine was suspended: {error}");
    }
}

/// Waits on a timer that the kernel cancels whenever the wall clock is set, as it is on resume.
#[expect(deprecated, reason = "what replaces `with_interest` is not in Tokio 1.49")]
async fn confirm_leases_on_resume() -> io::Result<()> {
    let mut detector = SkipDetector::new(Clocks::read());
    let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
    let timer = timerfd_create(TimerfdClockId::Realtime, flags)?;
    // A time in the year 2255, so the timer never fires. Only its cancellation by a clock change
    // matters.
    let never = Timespec { tv_sec: 9_000_000_000, tv_nsec: 0 };
    let once = Timespec { tv_sec: 0, tv_nsec: 0 };
    let kind = TimerfdTimerFlags::ABSTIME | TimerfdTimerFlags::CANCEL_ON_SET;
    timerfd_settime(&timer, kind, &Itimerspec { it_interval: once, it_value: never })?;
    let timer = AsyncFd::with_interest(timer, Interest::READABLE)?;
    loop {
        let mut ready = timer.readable().await?;
        match rustix::io::read(timer.get_ref(), &mut [0; 8]) {
            Err(Errno::CANCELED) if detector.update(Clocks::read()) => {
                exit::for_each_client(ProcessClient::confirm_leases_after_suspend);
            }
            Err(Errno::AGAIN) => ready.clear_ready(),
            Ok(_) | Err(Errno::INTR | Errno::CANCELED) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// The three clocks at one moment.
#[derive(Clone, Copy, Debug)]
struct Clocks {
    /// The clock of the timers, which counts no skipped time.
    monotonic: Instant,
    /// Counts a suspend, but not the pause of a virtual machine.
    boot: Moment,
    /// Is set forward after either.
    wall: Duration,
}

impl Clocks {
    /// Returns the quickest of three readings, as a preemption within one would look like a skip.
    fn read() -> Self {
        let mut readings = [(); 3].map(|()| {
            let clocks = Self { monotonic: Instant::now(), boot: Moment::now(), wall: unix_time() };
            (clocks.monotonic.elapsed(), clocks)
        });
        readings.sort_unstable_by_key(|(took, _)| *took);
        readings[0].1
    }
}

/// Tells skipped time from the small corrections of a time service.
#[derive(Debug)]
struct SkipDetector {
    last: Clocks,
    /// What the wall clock has gained since the last skip. A skip may be corrected in small steps.
    wall_gain: Duration,
}

impl SkipDetector {
    fn new(now: Clocks) -> Self {
        Self { last: now, wall_gain: Duration::ZERO }
    }

    /// Takes the clocks after a setting, and returns whether time was skipped.
    fn update(&mut self, now: Clocks) -> bool {
        let last = std::mem::replace(&mut self.last, now);
        let elapsed = now.monotonic - last.monotonic;
        // Leases allow for a clock that is 1 % slow, so corrections at that rate don't add up.
        let earlier = self.wall_gain.saturating_sub(elapsed / 100);
        let wall_gain = (now.wall + earlier).saturating_sub(last.wall + elapsed);
        let boot_gain = now.boot.since(last.boot).saturating_sub(elapsed);
        let has_skipped = wall_gain.max(boot_gain) >= MIN_SKIP;
        self.wall_gain = if has_skipped { Duration::ZERO } else { wall_gain };
        has_skipped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    /// Returns the indexes of the settings that count as skips. A setting is the time that timers
    /// have counted before it, the time in suspend, and the wall clock's step, all in ms.
    fn skips(settings: &[(u64, u64, i64)]) -> Vec<usize> {
        let mut now = Clocks { wall: Duration::from_hours(500_000), ..Clocks::read() };
        let mut detector = SkipDetector::new(now);
        let is_skip = |index: &usize| {
            let (elapsed, suspended, step) = settings[*index];
            let wall = u64::try_from(now.wall.as_millis()).unwrap() + elapsed;
            now = Clocks {
                monotonic: now.monotonic + Duration::from_millis(elapsed),
                boot: now.boot + Duration::from_millis(elapsed + suspended),
                wall: Duration::from_millis(wall.saturating_add_signed(step)),
            };
            detector.update(now)
        };
        (0..settings.len()).filter(is_skip).collect()
    }

    #[test]
    fn corrections_of_the_wall_clock_are_no_skips() {
        for steps in [[0, 0], [1, 1], [60, -60], [-HOUR_MS, 0]] {
            let settings = steps.map(|step| (100, 0, step)).repeat(1000);
            assert!(skips(&settings).is_empty(), "{steps:?}");
        }
    }

    #[test]
    fn a_suspend_is_one_skip_whatever_the_wall_clock_shows() {
        for step in [5000, 0, -HOUR_MS] {
            assert_eq!(skips(&[(100, 5000, step), (100, 0, 0)]), [0]);
        }
    }

    #[test]
    fn a_paused_machine_is_one_skip_even_long_after_a_step_back() {
        assert_eq!(skips(&[(100, 0, -HOUR_MS), (86_400_000, 0, 100), (100, 0, 0)]), [1]);
    }

    #[test]
    fn quick_small_steps_add_up_to_a_skip() {
        assert_eq!(skips(&[(100, 0, 40); 4]), [2]);
    }
}
