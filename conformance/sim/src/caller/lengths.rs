//! Checks that a lease lasts as long as its options and its holder's extensions say.

use std::time::Duration;

use fencelock::portable::Event;
use fencelock::{Expiry, TokenAction};

use super::{Caller, Handle};
use crate::deployment::Handover;
use crate::history::Holding;
use crate::host::Process;
use crate::ms;
use crate::rules::end_on_server;
use crate::violation::Rule;
use crate::workload::Task;
use crate::world::Context;

/// Servers round the end of a lease to a ms, and a chosen token's expiry is 1 ms shorter.
const ROUNDING: Duration = ms(5);

/// An extension of a lease by its holder.
#[derive(Debug)]
pub(super) struct Extension {
    /// What the call does, if it names the lock by its token.
    pub(super) action: TokenAction,
    /// When the servers had the lease end before the call.
    pub(super) old_end: Option<Duration>,
}

impl Caller {
    /// Checks that an extension has changed the lease as it says, and only once.
    pub(super) fn check_extension(&self, result: &Event, process: &Process, cx: &mut Context<'_>) {
        let (Some((task, _)), Some(extension), Some(lease), Event::Done { found, .. }) =
            (&self.task, &self.extension, self.leases.first(), result)
        else {
            return;
        };
        let Some(holding) = cx.history.holding(self.id, &lease.lock) else { return };
        let (full, now) = (self.called + task.ttl, cx.io.now);
        let mut faults = cx.io.disturbances.affecting(holding.subject(), holding.began, now);
        // PostgreSQL's claim of a lock is a renewal, of which a delayed copy can arrive only now.
        let has_late_claim = cx.deployment.claims_by_renewal()
            && faults.clone().any(|one| {
                one.delays_requests && one.from <= holding.returned && self.called <= one.until
            });
        let is_unclear = has_late_claim
            || faults.any(|one| one.breaks_exclusion || one.undoes_writes || one.steps_clock_back);
        drop(faults);
        let (end, expected) = match (&lease.handle, extension.old_end) {
            // Only a part of a session's timeout counts, and `max_hold` cuts a lease short.
            _ if cx.profile.handover == Handover::Session || task.settings.max_hold.is_some() => {
                return;
            }
            (Handle::Lease(id), _) => {
                let end = process.client.lease(*id).map(|held| process.true_time(held.until));
                (end, self.called + task.ttl * 96 / 100..Duration::MAX)
            }
            (Handle::Token(_), Some(old)) if *found && !is_unclear => {
                let expected = match extension.action {
                    TokenAction::Set(Expiry::After(_)) => full..now + task.ttl,
                    TokenAction::Add(_) => old + super::ADDITION..old + super::ADDITION,
                    _ => old..old,
                };
                // A client may have to read the expiry first, and then ask for a new one.
                let delay = now.saturating_sub(self.called) + ROUNDING;
                (
                    end_on_server(holding, cx),
                    expected.start.saturating_sub(delay)..expected.end + delay,
                )
            }
            _ => return,
        };
        if end.is_some_and(|end| !expected.contains(&end)) {
            let message =
                format!("{} has extended its lease to {end:.3?}, not {expected:.3?}", self.id);
            cx.io.fail(Rule::LeaseIsBacked, Some(&lease.lock), message);
        }
    }

    /// Checks that `max_hold` limits a lease, and that only its holder extends one without renewal.
    pub(super) fn check_length(&self, holding: &Holding, task: &Task) -> Result<(), String> {
        let is_fixed = !task.is_renewed() && self.extension.is_none() && !holding.lingers;
        let limits = [task.settings.max_hold, is_fixed.then_some(task.ttl)];
        match limits.into_iter().flatten().min() {
            // The client's clock may be 1 % slow.
            Some(limit) if holding.returned + limit * 101 / 100 < holding.until => {
                Err(format!("{} holds {} for more than {limit:?}", self.id, holding.lock))
            }
            _ => Ok(()),
        }
    }
}
