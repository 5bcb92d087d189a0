//! Time conversions, and a clock for hosts whose monotonic clock stops while the machine sleeps.

use fencelock::portable::Moment;

/// The maximum drift between the two clocks, as a fraction of the elapsed time.
const MAX_DRIFT: f64 = 0.001;
/// The maximum delay between reading one clock and the other, in ms.
const MAX_READ_SKEW_MS: f64 = 10.0;

/// Detects sleep by comparing the host's monotonic clock with the wall clock.
#[derive(Debug)]
pub(crate) struct Clocks {
    /// The last readings of the monotonic clock and the wall clock.
    last: Option<(f64, f64)>,
    /// The estimated total time that the machine has slept, in ms.
    slept: f64,
    now: f64,
}

impl Clocks {
    pub(crate) const fn new() -> Self {
        Self { last: None, slept: 0.0, now: 0.0 }
    }

    /// Returns the current time in ms. If the wall clock has jumped ahead, the machine may have
    /// slept, so the jump counts as elapsed time.
    pub(crate) fn now(&mut self, clock: f64, wall: f64) -> f64 {
        if let Some((last_clock, last_wall)) = self.last.replace((clock, wall)) {
            let passed = (clock - last_clock).max(0.0);
            let ahead = wall - last_wall - passed;
            if ahead > MAX_READ_SKEW_MS + passed * MAX_DRIFT {
                self.slept += ahead;
            }
        }
        self.now = self.now.max(clock + self.slept);
        self.now
    }
}

/// Converts the host's time in ms to a moment.
pub(crate) fn moment(ms: f64) -> Moment {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "`as` saturates")]
    Moment::from_nanos((ms * 1e6) as u64)
}

/// Converts a moment to the host's time in ms; infinity for [`Moment::NEVER`].
pub(crate) fn ms(moment: Moment) -> f64 {
    if moment == Moment::NEVER {
        return f64::INFINITY;
    }
    #[expect(
        clippy::cast_precision_loss,
        reason = "it is exact for a hundred days, and good enough then"
    )]
    let nanos = moment.nanos() as f64;
    // Round up: if the host woke us too early, we would have to request another wake-up.
    (nanos / 1e6).next_up()
}
