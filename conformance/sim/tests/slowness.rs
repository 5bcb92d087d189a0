//! Slow clients and a slow leader on `ZooKeeper`, which once broke fencing and exclusion.

use fencelock_sim::Feature;

use crate::directed::{assert_no_rule_is_broken, plans};

#[test]
fn a_slow_waiter_gets_no_smaller_fence_than_its_slots_last_holder() {
    let plans = plans("zookeeper", &[Feature::Slots], &[("slow-network", 5)]);
    assert_no_rule_is_broken(plans.take(30));
}

#[test]
fn a_leader_that_resumes_gives_no_second_holder() {
    let plans = plans("zookeeper", &[Feature::Cancel], &[("stall-leader", 5)]);
    assert_no_rule_is_broken(plans.take(30));
}
