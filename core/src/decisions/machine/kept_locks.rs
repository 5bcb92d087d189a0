//! Ends the waits for a lock that a database transaction of this process keeps for too long.

use std::sync::Arc;

use super::Machine;
use super::attempts::Caller;
use crate::base::clock::Moment;
use crate::base::ids::LeaseId;
use crate::base::options::LockOptions;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::transactions::{DEFAULT_TIMEOUT, kept_too_long};

impl Machine {
    /// Fails each acquire without a timeout that has waited for the default timeout, if its current
    /// lock `is_kept`.
    pub(crate) fn fail_waits_for_kept_locks(
        &mut self,
        is_kept: impl Fn(&str) -> bool,
        now: Moment,
    ) {
        self.now = now;
        let overdue: Vec<_> = (self.pending_acquires.iter())
            .filter(|(caller, acquire)| {
                let lock = acquire.current_lock();
                matches!(caller, Caller::Call(_))
                    && acquire.wait_limit == acquire.lock.wait_limit(WaitLimit::Forever)
                    && now.since(acquire.since) >= DEFAULT_TIMEOUT
                    && lock.options.has_default_timeout()
                    && is_kept(&lock.name)
            })
            .map(|(caller, _)| *caller)
            .collect();
        for caller in overdue {
            // The cancel of one acquire can hand a lingering lock to another.
            let Some(acquire) = self.cancel_acquire(caller) else { continue };
            self.report_outcome(caller, &acquire, Err(kept_too_long(now.since(acquire.since))));
        }
    }

    /// The options with which a lease was acquired; `None` once its id is invalid.
    pub(crate) fn options_of(&self, lease: LeaseId) -> Option<Arc<LockOptions>> {
        self.leases.lock(lease).map(|lock| lock.options.clone())
    }

    /// Whether a lease is held, even one that the program has forgotten.
    pub(crate) fn has_leases(&self) -> bool {
        self.leases.any_held()
    }
}
