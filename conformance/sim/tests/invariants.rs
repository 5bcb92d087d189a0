//! Loads that keep the client's counters and indexes busy, so that a leak breaks `Invariants`.
//! `conformance/rules.toml` has such a leak for each test.

use fencelock_sim::Feature::{Cancel, FixedExpiry, Lanes, Sets, SmallWindow};

use crate::directed::{assert_no_rule_is_broken, plans};

#[test]
fn calls_of_several_requests_leave_no_turn_behind() {
    for backend in ["redis", "postgres"] {
        assert_no_rule_is_broken(plans(backend, &[FixedExpiry, Lanes], &[]).take(4));
    }
}

#[test]
fn attempts_that_are_cancelled_after_a_backlog_leave_no_count_behind() {
    let plans = plans("redis", &[SmallWindow, Cancel], &[("slow-network", 6)]);
    assert_no_rule_is_broken(plans.take(6));
}

#[test]
fn sets_that_leave_a_backlog_leave_no_cost_behind() {
    let plans = plans("redis", &[SmallWindow, Sets], &[("slow-network", 6)]);
    assert_no_rule_is_broken(plans.take(4));
}
