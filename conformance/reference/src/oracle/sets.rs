//! The acquire of several locks in one step.

use super::Oracle;
use crate::locks::{AcquireParams, Notification, Response};
use crate::sets::SetParams;

impl Oracle {
    /// Serves the queue of a free lock, and returns whether this claim of a set can then have it.
    fn admit(&mut self, claim: &AcquireParams, set: &SetParams) -> bool {
        if self.holder.is_none() {
            self.hand_over(&[claim.token]);
        }
        self.holds(claim.token)
            || self.holder.is_none() && self.queue.is_empty()
            || set.fixed.is_some() && self.taken_by(claim.token, false).is_some()
    }

    /// Returns the response and the notifications of each lock of the set.
    pub(crate) fn acquire_set(
        locks: &mut [&mut Self],
        set: &SetParams,
    ) -> Vec<(Response, Vec<Notification>)> {
        let waits = set.waits();
        let taken = set.claims.iter().position(|(lock, claim)| !locks[*lock].admit(claim, set));
        let granted = taken.map_or(set.claims.len(), |index| if waits { index } else { 0 });
        let serve = |(index, (lock, claim)): (usize, &(usize, AcquireParams))| {
            let lock = &mut *locks[*lock];
            let is_taken = taken == Some(index);
            if is_taken {
                lock.cap_remaining();
            }
            let response = match set.fixed {
                Some((value, ttl)) if index < granted => {
                    lock.acquire_fixed(claim.token, value, ttl)
                }
                // Only the first lock's queue is joined.
                None if index < granted || waits && index == 0 => lock.acquire(claim),
                _ if is_taken && !waits => Response::Taken,
                _ => Response::Nothing,
            };
            (response, std::mem::take(&mut lock.notifications))
        };
        set.claims.iter().enumerate().map(serve).collect()
    }
}
