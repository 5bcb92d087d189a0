//! The times at which a command is ended, before its lease runs out.

use std::time::Duration;

use fencelock::blocking::Lease;

/// The grace time without `--grace`, if the lease is long enough.
const DEFAULT_GRACE: Duration = Duration::from_secs(5);

/// The time limits of a run.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// The time between SIGTERM and SIGKILL.
    pub(super) grace: Duration,
    /// How long the lease lasts after each renewal.
    pub(super) term: Duration,
    pub(super) max_hold: Option<Duration>,
}

impl Limits {
    /// A lease is renewed after a third of its term. The grace time gets another third at most, so
    /// that the renewal has the rest.
    pub(super) fn new(term: Duration, grace: Option<Duration>, max_hold: Option<Duration>) -> Self {
        Self { grace: grace.unwrap_or(DEFAULT_GRACE).min(term / 3), term, max_hold }
    }

    /// Returns the safety margin between SIGKILL and the end of the lease.
    fn safety_margin(self) -> Duration {
        (self.term / 10).min(Duration::from_secs(1))
    }

    /// Returns how much longer the parent lets the command run. Its deadline is later than the
    /// supervisor's, so it acts only if this process stalls.
    pub(super) fn time_for_parent(self, lease: &Lease) -> Duration {
        lease.remaining().saturating_sub(self.safety_margin() / 2)
    }

    /// Returns how long before the end of the lease the command gets SIGTERM.
    pub(super) fn termination_lead(self) -> Duration {
        self.grace + self.safety_margin()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_has_a_fifth_of_any_term_before_the_command_is_ended() {
        for term in (500..=3_600_000).step_by(500).map(Duration::from_millis) {
            for grace in [None, Some(Duration::ZERO), Some(term / 3), Some(term * 2 / 3)] {
                let lead = Limits::new(term, grace, None).termination_lead();
                assert!(lead + term / 5 < term * 2 / 3, "{term:?}, {grace:?}");
            }
        }
    }
}
