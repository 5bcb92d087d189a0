//! The state of a lease from its grant to its end, and the transitions that are allowed.

use std::time::Duration;

use crate::base::clock::Moment;
use crate::base::error::LossReason;

/// The stage of a lease's life cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LeasePhase {
    /// The lease is held, unless its deadline has passed.
    Held,
    /// The lease is lost. This is final.
    Lost(LossReason),
    /// The release is in flight.
    Releasing,
    /// The server has confirmed the release, or the client has stopped retrying it.
    Released,
    /// The holder abandoned the lease without a release. The server keeps it until it expires.
    LeftToLapse,
}

/// An event that changes a lease's phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LeaseEvent {
    /// The lease was found to be lost.
    Lost(LossReason),
    /// The holder began to release the lease.
    ReleaseBegun,
    /// The release has finished.
    Released,
    /// The holder abandoned the lease without a release.
    LeftToLapse,
}

impl LeasePhase {
    /// The phase after an event; `None` if the event comes too late to change anything.
    pub(crate) const fn after(self, event: LeaseEvent) -> Option<Self> {
        match (self, event) {
            (Self::Held, LeaseEvent::Lost(reason)) => Some(Self::Lost(reason)),
            (Self::Held, LeaseEvent::ReleaseBegun) => Some(Self::Releasing),
            (Self::Held, LeaseEvent::LeftToLapse) => Some(Self::LeftToLapse),
            // Only a release in flight can finish: a lost lease stays lost, with its reason.
            (Self::Releasing, LeaseEvent::Released) => Some(Self::Released),
            _ => None,
        }
    }

    /// The reason for the loss, if the lease was lost.
    pub(crate) const fn loss(self) -> Option<LossReason> {
        match self {
            Self::Lost(reason) => Some(reason),
            _ => None,
        }
    }

    /// How long to wait, after a lease has ended in this phase, before withdrawing a token that a
    /// request in flight may still carry (protocol, "The client's part", 6).
    pub(crate) fn withdrawal_delay(self, ttl: Duration) -> Duration {
        match self {
            Self::Released => Duration::ZERO,
            // The client releases this lease, so only that release has to arrive first.
            Self::Lost(LossReason::MaxHold) => ttl.min(Duration::from_secs(1)),
            // The server may still hold a lease that was lost, so delay the withdrawal by a TTL,
            // until that lease has expired.
            _ => ttl,
        }
    }
}

/// A lease's phase and deadlines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LeaseState {
    pub phase: LeasePhase,
    /// When the lease expires on the server.
    pub until: Moment,
    /// When `max_hold` ends the lease.
    pub ends_at: Moment,
}

impl LeaseState {
    /// When the lease ends without a further renewal, taking `max_hold` into account.
    pub(crate) fn valid_until(&self) -> Moment {
        self.until.min(self.ends_at)
    }

    /// The loss reason if the lease is still marked as held but its deadline has passed.
    pub(crate) fn overdue(&self, now: Moment) -> Option<LossReason> {
        if self.phase != LeasePhase::Held || now < self.valid_until() {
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
    /// The state of a lease that was just granted.
    pub(crate) fn new(until: Moment, ends_at: Moment) -> Self {
        Self { phase: LeasePhase::Held, until, ends_at }
    }

    /// Applies an event. Returns false if it came too late to change the phase.
    pub(crate) fn step(&mut self, event: LeaseEvent) -> bool {
        let next = self.phase.after(event);
        self.phase = next.unwrap_or(self.phase);
        next.is_some()
    }

    /// Applies a successful renewal, which never shortens the lease.
    pub(crate) fn prolong(&mut self, until: Moment) {
        self.until = self.until.max(until);
    }

    /// When to withdraw the token of a lease that ends now, if a request with that token may still
    /// be in flight.
    pub(crate) fn withdrawal_due(&self, ttl: Duration, now: Moment) -> Moment {
        now + self.phase.withdrawal_delay(ttl)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PHASES: [LeasePhase; 5] = [
        LeasePhase::Held,
        LeasePhase::Lost(LossReason::Refused),
        LeasePhase::Releasing,
        LeasePhase::Released,
        LeasePhase::LeftToLapse,
    ];

    #[test]
    fn only_a_held_lease_can_be_lost_released_or_abandoned() {
        for phase in PHASES {
            for event in [
                LeaseEvent::Lost(LossReason::Expired),
                LeaseEvent::ReleaseBegun,
                LeaseEvent::LeftToLapse,
            ] {
                assert_eq!(phase.after(event).is_some(), phase == LeasePhase::Held, "{phase:?}");
            }
            let released = phase.after(LeaseEvent::Released);
            assert_eq!(released.is_some(), phase == LeasePhase::Releasing, "{phase:?}");
        }
    }

    #[test]
    fn a_lease_is_overdue_from_its_deadline_on() {
        let at = Moment::from_nanos;
        let state =
            |phase, until, ends_at| LeaseState { phase, until: at(until), ends_at: at(ends_at) };
        assert_eq!(state(LeasePhase::Held, 5, 9).overdue(at(4)), None);
        assert_eq!(state(LeasePhase::Held, 5, 9).overdue(at(5)), Some(LossReason::Expired));
        assert_eq!(state(LeasePhase::Held, 9, 5).overdue(at(5)), Some(LossReason::MaxHold));
        assert_eq!(state(LeasePhase::Releasing, 5, 9).overdue(at(6)), None);
    }

    #[test]
    fn a_late_request_is_withdrawn_soon_after_max_hold() {
        let ttl = Duration::from_secs(30);
        let delay = |reason| LeasePhase::Lost(reason).withdrawal_delay(ttl);
        assert_eq!(delay(LossReason::MaxHold), Duration::from_secs(1));
        assert_eq!(delay(LossReason::Expired), ttl);
    }
}
