//! Renewals that must come in time despite a fault. On real servers, a stall could take that time.

use fencelock_sim::Feature;
use fencelock_sim::passwords::ROTATION;

use crate::directed::{assert_no_rule_is_broken, plans};

#[test]
fn a_hung_leader_costs_no_lease() {
    let plans = plans("zookeeper", &[Feature::LongHolds], &[("stall-leader", 8)]);
    assert_no_rule_is_broken(plans.take(10));
}

#[test]
fn leases_survive_a_reset_of_a_slow_link() {
    // A fault without a length begins with the next one, and has the same client as its victim.
    let plans = plans("redis", &[Feature::LongHolds], &[("reset", 0), ("slow-network", 2)]);
    assert_no_rule_is_broken(plans.take(6));
}

#[test]
fn a_renewal_does_not_wait_for_a_slot_map_while_its_connection_is_open() {
    let round = &[("close-idle-lanes", 2), ("no-new-connections", 5)];
    let plans = plans("cluster", &[Feature::Lanes, Feature::LongHolds], round);
    assert_no_rule_is_broken(plans.take(12));
}

#[test]
fn a_lease_whose_slot_has_moved_depends_on_its_new_shard() {
    let round = &[("move-slot", 0), ("flush-scripts", 1), ("restart-empty", 1)];
    let plans = plans("cluster", &[Feature::Election, Feature::LongHolds], round);
    assert_no_rule_is_broken(plans.take(8));
}

#[test]
fn a_renewal_that_two_rotations_fail_is_retried_in_time() {
    let features = [Feature::Credentials, Feature::LongHolds];
    let plans = plans("cluster", &features, &[(ROTATION, 1), (ROTATION, 1)]);
    let with_replicas = plans.skip(50).filter(|plan| plan.to_string().contains("min_"));
    assert_no_rule_is_broken(with_replicas.take(10));
}
