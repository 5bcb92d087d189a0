//! The acquire, the release and the extension of several locks in one step.

use super::Oracle;
use crate::locks::{AcquireParams, Change, LockBackend, Notification, Op, Response};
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

    /// Releases each lock that its token holds. The result is as for `acquire_set`.
    pub(crate) fn release_set(
        locks: &mut [&mut Self],
        set: &SetParams,
    ) -> Vec<(Response, Vec<Notification>)> {
        set.claims
            .iter()
            .map(|(lock, claim)| locks[*lock].step(&Op::Release(claim.token)))
            .collect()
    }

    /// Applies a change to each lock that has its value. A new expiry needs all of them.
    pub(crate) fn expire_set(
        locks: &mut [&mut Self],
        set: &SetParams,
        change: Change,
    ) -> Vec<(Response, Vec<Notification>)> {
        let is_held = |(lock, claim): &(usize, AcquireParams)| {
            locks[*lock].owner() == Some(set.value_of(claim))
        };
        if matches!(change, Change::Set(..)) && !set.claims.iter().all(is_held) {
            return vec![(Response::Remaining(-2), Vec::new()); set.claims.len()];
        }
        let expire = |(lock, claim): &(usize, AcquireParams)| {
            locks[*lock].step(&Op::Expire(set.value_of(claim), change))
        };
        set.claims.iter().map(expire).collect()
    }
}
