//! Detects that the machine has resumed from suspend. Timers pause during suspend, so without this,
//! the holder of a lease that expired meanwhile would be notified only when its timer has run out.
//!
//! Linux only: on other systems, the holder is notified that late.

use std::io;

use rustix::io::Errno;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::exit::{self, ProcessClient};

/// Makes every client of this process confirm its leases whenever the machine resumes. Runs for as
/// long as the engine does.
pub(crate) async fn watch() {
    if let Err(error) = confirm_leases_on_resume().await {
        tracing::debug!("fencelock may notice late that the machine was suspended: {error}");
    }
}

/// Waits on a timer that the kernel cancels whenever the wall clock jumps, as it does on resume.
#[expect(deprecated, reason = "what replaces `with_interest` is not in Tokio 1.49")]
async fn confirm_leases_on_resume() -> io::Result<()> {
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
            Err(Errno::CANCELED) => {
                exit::for_each_client(ProcessClient::confirm_leases_after_suspend);
            }
            Err(Errno::AGAIN) => ready.clear_ready(),
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}
