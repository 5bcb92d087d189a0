//! I7: a loss is reported by the lease's deadline. `claims` checks that a lost lease never returns.

use super::claims::Claims;
use super::faults::Faults;
use super::{Bounds, Verdict};

pub(super) fn check(claims: &Claims, faults: &Faults, bounds: &Bounds, verdict: &mut Verdict) {
    // The exact deadline is known only for unrenewed leases.
    let unrenewed = claims.0.values().flatten().filter(|claim| !claim.renewed && claim.was_valid());
    for claim in unrenewed {
        let deadline = claim.deadline;
        if claim.until > claim.from + claim.ttl {
            verdict.safety_violation(format!("I7: reported as held after its deadline: {claim:?}"));
        }
        let Some((at, was_notified)) = claim.closed else { continue };
        if at < deadline {
            continue;
        }
        if faults.may_have_delayed(&claim.driver, deadline.saturating_sub(bounds.slack), at) {
            continue;
        }
        verdict.expiry_checks += 1;
        let late = at - deadline;
        if was_notified {
            verdict.worst_loss_delay = verdict.worst_loss_delay.max(late);
        }
        if late > bounds.slack {
            verdict.violation(format!("I7: loss reported {late} ns after the deadline: {claim:?}"));
        }
    }
}
