//! Requests that reach their server after the client has given them up, or has repeated them.

use fencelock_sim::Feature::{Cancel, FixedExpiry, LongHolds, RecoveryPause};
use fencelock_sim::{Plan, ms};

use crate::directed::{assert_no_rule_is_broken, plans};

/// Begins each fault with this name a time later, in ms.
fn with_delayed(name: &str, delay_ms: u64, mut plan: Plan) -> Plan {
    for fault in plan.faults.iter_mut().filter(|fault| fault.name == name) {
        fault.at += ms(delay_ms);
    }
    plan.faults.sort_by_key(|fault| fault.at);
    plan
}

#[test]
fn a_lease_that_a_stalled_server_restores_after_its_end_is_released() {
    let plans = plans(
        "redis",
        &[RecoveryPause],
        &[("restart-empty", 0), ("stall", 5), ("flush-scripts", 3)],
    );
    assert_no_rule_is_broken(plans.map(|plan| with_delayed("stall", 200, plan)).take(8));
}

#[test]
fn the_claim_of_a_fixed_expiry_is_not_repeated_behind_a_locked_row() {
    let plans = plans("postgres", &[FixedExpiry], &[("locked-row", 50)]);
    assert_no_rule_is_broken(plans.take(8));
}

#[test]
fn a_place_that_is_taken_after_its_last_cancel_is_cancelled_at_its_grant() {
    let features = [Cancel, LongHolds];
    let plans = plans("redis", &features, &[("stranded-requests", 50)]);
    assert_no_rule_is_broken(plans.map(|plan| Plan { has_long_queue: true, ..plan }).take(25));
}

#[test]
fn a_connection_that_has_ended_retransmits_nothing() {
    // A fault without a length has the same client as the next one.
    let plans = plans("redis", &[], &[("cut-after-request", 0), ("lost-packets", 8)]);
    assert_no_rule_is_broken(
        plans.map(|plan| with_delayed("cut-after-request", 8_000, plan)).take(8),
    );
}
