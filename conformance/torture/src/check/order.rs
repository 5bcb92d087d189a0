//! I6: first come, first served, where there were no faults.

use super::claims::{Claim, Claims};
use super::faults::{Faults, Quiet};
use super::{Bounds, Verdict};
use crate::worker::LINGERED;

/// How many later grants are searched for a request that waited behind a claim. No queue is longer.
const NEIGHBOURS: usize = 64;

pub(super) fn check(claims: &Claims, faults: &Faults, bounds: &Bounds, verdict: &mut Verdict) {
    for (lock, claims) in claims.0.iter().filter(|(lock, _)| *lock != LINGERED) {
        // The order of the grants.
        let mut by_fence: Vec<&Claim> = claims.iter().collect();
        by_fence.sort_by_key(|claim| claim.fence);
        for Quiet { begin, end } in faults.quiet() {
            // Whoever lost its place in the queue by a fault joins again.
            let settled = begin + bounds.heartbeat + bounds.slack;
            let within = |claim: &&&Claim| claim.asked > settled && claim.from < end;
            let granted: Vec<&Claim> = by_fence.iter().filter(within).copied().collect();
            judge(lock, &granted, bounds, verdict);
        }
    }
}

/// Judges the claims on one lock, in the order of their grants.
fn judge(lock: &str, granted: &[&Claim], bounds: &Bounds, verdict: &mut Verdict) {
    let mut latest: Option<&Claim> = None;
    for (index, claim) in granted.iter().enumerate() {
        if let Some(queued) = claim.queued {
            if let Some(before) = latest.filter(|before| before.asked > queued) {
                let text = format!("I6: {lock}: {before:?} was served before {claim:?}");
                // A waiter whose process gets no processor for a whole TTL loses its place.
                if before.from > queued + claim.ttl && before.asked < queued + bounds.slack {
                    verdict.timing_violation(text);
                } else {
                    verdict.violation(text);
                }
            }
            let is_behind = |later: &&Claim| later.asked > queued && later.asked < claim.from;
            let mut next = granted.iter().skip(index + 1).take(NEIGHBOURS);
            verdict.orders += u64::from(next.any(is_behind));
        }
        if latest.is_none_or(|latest| latest.asked < claim.asked) {
            latest = Some(claim);
        }
    }
}
