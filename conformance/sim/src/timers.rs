//! The timers that call the periodic job, which a third of the seeds have.

use std::time::Duration;

use crate::ms;
use crate::plan::{Feature, Plan};
use crate::rng::Rng;
use crate::workload::Role;

/// The name of the periodic job, and that of its done marker.
pub(crate) const JOB: &str = "sweep";
pub(crate) const MARKER: &str = "sweep:every:done";

/// The random stream that decides which seeds have the job. It gives none to the tests' older
/// seeds, which so keep the runs that once found a bug.
const STREAM: u64 = 39_810;

/// One host's timer. It fires by the true time, as a clock that NTP keeps in step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timer {
    pub(crate) period: Duration,
    /// How long after each multiple of the period the timer is due.
    phase: Duration,
    /// How late it may fire, in ms. That is less than half a period.
    jitter: u64,
}

impl Timer {
    /// When the timer next fires. It leaves out the ticks during which its caller was at work.
    pub(crate) fn next(self, rng: &mut Rng, now: Duration) -> Duration {
        let ticks = now.saturating_sub(self.phase).as_nanos() / self.period.as_nanos() + 1;
        let tick = self.period * u32::try_from(ticks).unwrap_or(u32::MAX) + self.phase;
        tick + rng.millis(0..self.jitter)
    }
}

impl Plan {
    /// Adds the periodic job to a third of the plans, unless it is `unsupported`.
    pub(crate) fn with_periodic_job(mut self, unsupported: &[Feature]) -> Self {
        if Rng::new(self.seed, STREAM).one_in(3) && !unsupported.contains(&Feature::Periodic) {
            self.features.push(Feature::Periodic);
        }
        self
    }

    /// The callers of the job in a client. The first client has two, so that one can fire while the
    /// other runs the job. In half of the plans all timers are aligned.
    pub(crate) fn timer_roles(&self, client: usize) -> Vec<Role> {
        if !self.has(Feature::Periodic) {
            return Vec::new();
        }
        let mut rng = Rng::new(self.seed, 9);
        let shortest = if self.backend.name == "kubernetes" { 5_000 } else { 1_000 };
        let period = shortest + rng.pick(&[0, 0, 1_000, 3_000]);
        let (is_aligned, jitter) = (rng.one_in(2), rng.pick(&[2, period / 10, period * 45 / 100]));
        let mut phases = Rng::new(self.seed, 200 + client as u64);
        let timer = |_| {
            let phase = if is_aligned { Duration::ZERO } else { phases.millis(0..period) };
            Role::Timer(Timer { period: ms(period), phase, jitter })
        };
        (0..=u8::from(client == 0)).map(timer).collect()
    }
}
