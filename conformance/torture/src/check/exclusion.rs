//! I1: no two claims on one lock overlap, except readers and holders of different slots. A slot is
//! below its request's count, so a semaphore has no more holders than slots.

use std::collections::HashMap;

use super::Verdict;
use super::claims::{Claim, Claims};
use super::faults::Faults;
use crate::event::{Event, EventKind};

/// The accesses to the fenced store by lock and fencing token: their times, and whether they
/// passed.
type StoreAccesses<'a> = HashMap<(&'a str, u64), Vec<(u64, bool)>>;

pub(super) fn check(claims: &Claims, faults: &Faults, events: &[Event], verdict: &mut Verdict) {
    for event in events {
        if let EventKind::Slot { lease, slot, count } = &event.kind
            && slot >= count
        {
            verdict.safety_violation(format!("I1: {lease} got the slot {slot} of {count}"));
        }
    }
    let accesses = collect_accesses(events);
    for (lock, claims) in &claims.0 {
        let mut open: Vec<&Claim> = Vec::new();
        for claim in claims.iter().filter(|claim| claim.was_valid()) {
            open.retain(|earlier| earlier.until > claim.from);
            for earlier in
                open.iter().filter(|other| !other.sharing.is_compatible_with(claim.sharing))
            {
                if faults.explains_overlap(lock, earlier, claim) {
                    verdict.overlaps_outside += 1;
                    check_store(&accesses, lock, earlier, claim, verdict);
                } else {
                    verdict.overlaps_inside += 1;
                    verdict.safety_violation(format!(
                        "I1: two holders of {lock}: {earlier:?} and {claim:?}"
                    ));
                }
            }
            open.push(claim);
        }
    }
}

fn collect_accesses(events: &[Event]) -> StoreAccesses<'_> {
    let mut accesses = StoreAccesses::new();
    for event in events {
        if let EventKind::Read { lock, fence, accepted }
        | EventKind::Write { lock, fence, accepted, .. } = &event.kind
        {
            accesses.entry((lock, *fence)).or_default().push((event.at, *accepted));
        }
    }
    accesses
}

/// Checks that the store refused the older of two holders after it had accepted the newer one.
fn check_store(
    accesses: &StoreAccesses<'_>,
    lock: &str,
    one: &Claim,
    other: &Claim,
    verdict: &mut Verdict,
) {
    let (older, newer) = if one.fence < other.fence { (one, other) } else { (other, one) };
    let of = |claim: &Claim| accesses.get(&(lock, claim.fence)).map_or(&[][..], Vec::as_slice);
    let accepted_newer = of(newer).iter().find(|(_, accepted)| *accepted);
    let Some(&(since, _)) = accepted_newer else { return };
    let late = of(older).iter().filter(|(at, _)| *at > since);
    let (mut refused, mut accepted) = (false, false);
    for (_, was_accepted) in late {
        refused |= !was_accepted;
        accepted |= was_accepted;
    }
    verdict.overlaps_refused += u64::from(refused && !accepted);
    verdict.overlaps_accepted += u64::from(accepted);
    if accepted {
        verdict.safety_violation(format!("I3: the store did not reject {older:?} after {newer:?}"));
    }
}
