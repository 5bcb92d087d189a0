//! I2: fences are unique, and grow in the order of the grants.

use std::collections::HashSet;

use super::Verdict;
use super::claims::{Claim, Claims};
use super::faults::Faults;

pub(super) fn check(claims: &Claims, faults: &Faults, verdict: &mut Verdict) {
    for (lock, claims) in &claims.0 {
        let mut known = HashSet::new();
        for claim in claims {
            if !known.insert(claim.fence) {
                verdict.safety_violation(format!(
                    "I2: a fence of {lock} was granted twice: {claim:?}"
                ));
            }
        }
        check_request_order(lock, claims, verdict);
        check_holding_order(lock, claims, faults, verdict);
    }
}

/// A request sent after another client's acquire returned gets a greater fence, despite any fault.
fn check_request_order(lock: &str, claims: &[Claim], verdict: &mut Verdict) {
    let mut by_request: Vec<&Claim> = claims.iter().collect();
    by_request.sort_by_key(|claim| claim.requested);
    let mut acquired = claims.iter().peekable();
    let mut greatest: Option<&Claim> = None;
    for claim in by_request {
        while let Some(earlier) = acquired.next_if(|earlier| earlier.from < claim.requested) {
            if greatest.is_none_or(|greatest| greatest.fence < earlier.fence) {
                greatest = Some(earlier);
            }
        }
        if let Some(greatest) = greatest.filter(|greatest| greatest.fence > claim.fence) {
            verdict
                .safety_violation(format!("I2: the fence of {lock} fell: {greatest:?}, {claim:?}"));
        }
    }
}

/// Holders held the lock in the order of their fences. A lease that had expired before its acquire
/// returned is skipped, as it says nothing about the order of the grants.
fn check_holding_order(lock: &str, claims: &[Claim], faults: &Faults, verdict: &mut Verdict) {
    let real: Vec<&Claim> = claims.iter().filter(|claim| claim.was_valid()).collect();
    let mut greatest = 0;
    for (index, claim) in real.iter().enumerate() {
        if claim.fence < greatest {
            let wrong = real[..index].iter().rev().find(|earlier| {
                earlier.fence > claim.fence
                    && !earlier.sharing.is_compatible_with(claim.sharing)
                    && !faults.explains_overlap(lock, earlier, claim)
            });
            if let Some(earlier) = wrong {
                verdict.safety_violation(format!(
                    "I2: the fence of {lock} fell: {earlier:?}, {claim:?}"
                ));
            }
        }
        greatest = greatest.max(claim.fence);
    }
}
