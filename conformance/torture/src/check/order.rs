//! I6: waiters are served in FIFO order between faults.

use super::claims::{Claim, Claims};
use super::faults::{Faults, QuietPeriod};
use super::{Bounds, Verdict};
use crate::worker::LINGERING_LOCK;

/// How many later grants are searched for a request that waited behind a claim. No queue is longer.
const MAX_QUEUE_LEN: usize = 64;

pub(super) fn check(claims: &Claims, faults: &Faults, bounds: &Bounds, verdict: &mut Verdict) {
    for (lock, claims) in claims.0.iter().filter(|(lock, _)| *lock != LINGERING_LOCK) {
        // Fences give the order of the grants.
        let mut by_fence: Vec<&Claim> = claims.iter().collect();
        by_fence.sort_by_key(|claim| claim.fence);
        for QuietPeriod { begin, end } in faults.quiet_periods() {
            // A waiter that lost its place in a fault needs up to a heartbeat to rejoin the queue.
            let settled = begin + bounds.heartbeat + bounds.slack;
            let within = |claim: &&&Claim| claim.requested > settled && claim.from < end;
            let granted: Vec<&Claim> = by_fence.iter().filter(within).copied().collect();
            check_fifo(lock, &granted, verdict);
        }
    }
}

/// Checks the claims on one lock, which are in the order of their grants.
fn check_fifo(lock: &str, granted: &[&Claim], verdict: &mut Verdict) {
    let mut latest: Option<&Claim> = None;
    for (index, claim) in granted.iter().enumerate() {
        if let Some(queued) = claim.queued {
            if let Some(before) = latest.filter(|before| before.requested > queued) {
                verdict.violation(format!("I6: {lock}: {before:?} was served before {claim:?}"));
            }
            let is_behind =
                |later: &&Claim| later.requested > queued && later.requested < claim.from;
            let mut next = granted.iter().skip(index + 1).take(MAX_QUEUE_LEN);
            verdict.order_checks += u64::from(next.any(is_behind));
        }
        if latest.is_none_or(|latest| latest.requested < claim.requested) {
            latest = Some(claim);
        }
    }
}
