//! The state of a lease from its grant to its end, and which changes are possible. It is given the
//! time.

use std::time::Duration;

use crate::base::clock::Moment;
use crate::base::error::LossReason;

/// What has become of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Phase {
    /// Held, unless its time is over.
    Held,
    /// Lost; it never comes back.
    Lost(LossReason),
    /// Its release is under way.
    Releasing,
    /// Released, as far as the server could be reached.
    Released,
    /// Given up without a release; the server has it until it lapses.
    LeftToLapse,
}

/// What happens to a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LeaseEvent {
    /// It is found to be lost.
    Lost(LossReason),
    /// Its holder begins to release it.
    ReleaseBegun,
    /// That release is over.
    Released,
    /// Its holder gives it up without a release.
    LeftToLapse,
}

impl Phase {
    /// The phase after an event; `None` if the event comes too late to change anything.
    pub(crate) const fn after(self, event: LeaseEvent) -> Option<Self> {
        match (self, event) {
            (Self::Held, LeaseEvent::Lost(reason)) => Some(Self::Lost(reason)),
            (Self::Held, LeaseEvent::ReleaseBegun) => Some(Self::Releasing),
            (Self::Held, LeaseEvent::LeftToLapse) => Some(Self::LeftToLapse),
            // What was lost stays lost, with its reason.
            (Self::Releasing, LeaseEvent::Released) => Some(Self::Released),
            _ => None,
        }
    }

    /// Why it was lost, if it was.
    pub(crate) const fn loss(self) -> Option<LossReason> {
        match self {
            Self::Lost(reason) => Some(reason),
            _ => None,
        }
    }

    /// If a request with the lease's token may still be on its way, the token is withdrawn so long
    /// after the lease has ended in this phase (protocol, "The client's part", 6).
    pub(crate) fn straggler_after(self, ttl: Duration) -> Duration {
        match self {
            Self::Released => Duration::ZERO,
            // The server may still have a lease that was lost: let it run out first.
            _ => ttl,
        }
    }
}

/// A lease's phase and its times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LeaseState {
    /// What has become of it.
    pub phase: Phase,
    /// The end of the lease that the server gave.
    pub until: Moment,
    /// Where `max_hold` ends it.
    pub ends_at: Moment,
}

impl LeaseState {
    /// The last moment of the lease as it stands, `max_hold` considered.
    pub(crate) fn valid_until(&self) -> Moment {
        self.until.min(self.ends_at)
    }

    /// Why it must be marked lost now: it counts as held, but its time is over. `None` if all is
    /// well.
    pub(crate) fn overdue(&self, now: Moment) -> Option<LossReason> {
        if self.phase != Phase::Held || now < self.valid_until() {
            return None;
        }
        Some(if self.valid_until() == self.ends_at {
            LossReason::MaxHold
        } else {
            LossReason::Expired
        })
    }
}

impl LeaseState {
    /// Held from its grant on.
    pub(crate) fn new(until: Moment, ends_at: Moment) -> Self {
        Self { phase: Phase::Held, until, ends_at }
    }

    /// Changes the phase after an event; false if that came too late.
    pub(crate) fn step(&mut self, event: LeaseEvent) -> bool {
        let next = self.phase.after(event);
        self.phase = next.unwrap_or(self.phase);
        next.is_some()
    }

    /// A renewal was granted; it never makes the lease shorter.
    pub(crate) fn prolong(&mut self, until: Moment) {
        self.until = self.until.max(until);
    }

    /// When the token of a lease that has ended now is withdrawn, for the sake of a request on its
    /// way.
    pub(crate) fn straggler_due(&self, ttl: Duration, now: Moment) -> Moment {
        now + self.phase.straggler_after(ttl)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PHASES: [Phase; 5] = [
        Phase::Held,
        Phase::Lost(LossReason::Refused),
        Phase::Releasing,
        Phase::Released,
        Phase::LeftToLapse,
    ];

    #[test]
    fn only_what_is_held_can_be_lost_released_or_abandoned() {
        for phase in PHASES {
            for event in [
                LeaseEvent::Lost(LossReason::Expired),
                LeaseEvent::ReleaseBegun,
                LeaseEvent::LeftToLapse,
            ] {
                assert_eq!(phase.after(event).is_some(), phase == Phase::Held, "{phase:?}");
            }
            let released = phase.after(LeaseEvent::Released);
            assert_eq!(released.is_some(), phase == Phase::Releasing, "{phase:?}");
        }
    }

    #[test]
    fn a_lease_is_over_at_its_last_moment() {
        let at = Moment::from_nanos;
        let state =
            |phase, until, ends_at| LeaseState { phase, until: at(until), ends_at: at(ends_at) };
        assert_eq!(state(Phase::Held, 5, 9).overdue(at(4)), None);
        assert_eq!(state(Phase::Held, 5, 9).overdue(at(5)), Some(LossReason::Expired));
        assert_eq!(state(Phase::Held, 9, 5).overdue(at(5)), Some(LossReason::MaxHold));
        assert_eq!(state(Phase::Releasing, 5, 9).overdue(at(6)), None);
    }
}
