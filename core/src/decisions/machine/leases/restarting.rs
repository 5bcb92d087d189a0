//! Restarts the time limits of a lease, for a further call that shares it.

use super::{Duration, LeaseId, Machine, Moment};
use crate::base::impossible::impossible;

impl Machine {
    /// Makes `max_hold` count from now, with the longer of the lease's own and the given one. The
    /// limit never moves closer, and a lease that has ended stays so.
    ///
    /// This sends no request, as the client alone enforces `max_hold`. In a session it also enforces
    /// the TTL of a lease without renewal, so that restarts, too.
    pub(crate) fn restart_limits(&mut self, id: LeaseId, max_hold: Option<Duration>, now: Moment) {
        if !self.is_held(id, now) {
            return;
        }
        let Some(lease) = self.leases.all.get_mut(&id) else {
            return impossible!("a held lease has no entry");
        };
        let options = &lease.lock.options;
        let end_after = |time: Option<Duration>| time.map_or(Moment::NEVER, |time| now + time);
        let hold_end = end_after(options.max_hold).max(end_after(max_hold));
        let enforces_ttl = lease.grant.lasts.is_some() && !options.renew;
        let ttl_end = end_after(enforces_ttl.then(|| lease.claim.ttl()));
        let ends_at = hold_end.min(ttl_end);
        if ends_at <= lease.state.ends_at {
            return;
        }
        (lease.state.ends_at, lease.ends_by_ttl) = (ends_at, ttl_end < hold_end);
        match lease.sublease {
            Some(sublease) => self.update_lingering(sublease.lock, |table, _, _| {
                table.postpone_end(sublease.holder, ends_at);
            }),
            None => self.leases.schedule.postpone_end(&lease.claim.token, ends_at),
        }
    }
}
