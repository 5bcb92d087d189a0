//! Moves the end of a lease that a database transaction keeps after its release.

use super::{Machine, Moment, Urgency};
use crate::base::ids::LeaseId;
use crate::decisions::transactions::COMMIT_ALLOWANCE;

impl Machine {
    /// Renews a held lease for at least [`COMMIT_ALLOWANCE`] from now, even if its TTL or `max_hold`
    /// would end it sooner. Those limit the program's work under the lock, which is over.
    pub(crate) fn prolong_for_commit(&mut self, id: LeaseId, now: Moment) {
        self.now = now;
        if !self.is_held(id, now) {
            return;
        }
        let Some(lease) = self.leases.all.get_mut(&id) else { return };
        let end = now + COMMIT_ALLOWANCE;
        if end <= if lease.renews { lease.state.ends_at } else { lease.state.valid_until() } {
            return;
        }
        lease.max_hold_at = lease.max_hold_at.max(end);
        if !std::mem::replace(&mut lease.renews, true) {
            let urgency = Urgency::of_lease(lease.state.until, lease.lasts);
            self.leases.schedule.start_renewing(&lease.claim.token);
            self.add_urgency(urgency);
        }
        self.move_end(id, end);
    }

    /// Makes a lease with renewal end at its current expiry while it `is_abandoned`. Until then it is
    /// still renewed on the server, so that a transaction that resumes its work keeps the lock.
    pub(crate) fn set_abandoned(&mut self, id: LeaseId, is_abandoned: bool, now: Moment) {
        self.now = now;
        if self.is_held(id, now)
            && let Some(lease) = self.leases.all.get(&id).filter(|lease| lease.lock.options.renew)
        {
            let expiry = self.leases.state(lease).valid_until();
            self.move_end(id, if is_abandoned { expiry } else { lease.max_hold_at });
        }
    }

    fn move_end(&mut self, id: LeaseId, ends_at: Moment) {
        let Some(lease) = self.leases.all.get_mut(&id) else { return };
        lease.state.ends_at = ends_at;
        if let Some(sublease) = lease.sublease {
            self.update_lingering(sublease.lock, |table, _, effects| {
                table.move_end(sublease.holder, ends_at, effects);
            });
        } else {
            self.leases.schedule.move_end(&lease.claim.token, ends_at);
            self.leases.due = self.now;
        }
    }
}

#[cfg(test)]
mod tests;
